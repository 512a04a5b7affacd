// Bulk deletion of keys under a prefix.

import { bytesField, printable } from "../../lib/bytes.js";
import { fill, h } from "../../lib/dom.js";
import { count, plural } from "../../lib/format.js";
import { call, fetchJson } from "../../lib/http.js";
import { KEYS_MAX, countPrefix, listPrefix } from "../../lib/listing.js";
import { readPolicies } from "../../lib/policies.js";
import { command, curl, program, python } from "../../lib/snippets.js";
import { kvPath } from "../../lib/store.js";
import { copyAs } from "../copy_as.js";
import { messageField } from "../message_field.js";
import { attempt, errorBox } from "../notice.js";
import { planForm, typedConfirmation } from "../plan_form.js";
import { confirmWrite } from "../write_dialog.js";

const SAMPLE = 100;

export async function deleteKeys({ view, prefix, signal }) {
  const { count: number, revision } = await countPrefix(prefix, { signal });
  if (!number) {
    fill(view, h("p", {}, "No keys found."));
    return;
  }
  const refresh = () => attempt(view, () => deleteKeys({ view, prefix, signal }));
  const runAll = (container, direct) => deleteAll(container, { prefix, revision, ...direct, signal, refresh });
  const policies = await readPolicies(prefix, signal);
  const show = number > KEYS_MAX ? showSample : showAll;
  fill(view, copyAs(snippets(prefix, revision)), await show(prefix, { number, revision, policies, signal, refresh, runAll }));
}

async function showAll(prefix, { revision, policies, signal, refresh, runAll }) {
  const { keys } = await listPrefix(prefix, { revision, signal });
  const entries = Array.from(keys.values(), ({ key, revision: changed }) => ({ key, before: { revision: changed }, after: null }));
  const about = (chosen) => deletionSummary(prefix, chosen.length);
  return planForm(entries, { signal, verb: "Delete", prefix, about, refresh, runAll, policies });
}

/** Show a sample of a range that is too large to list, and can only be deleted as a whole. */
async function showSample(prefix, { number, revision, policies, signal, runAll }) {
  const outcome = h("div", { "aria-live": "polite" });
  const first = await fetchJson("GET", kvPath(prefix, { prefix: true, keys_only: true, limit: SAMPLE, revision }), { signal });
  const remove = async () => {
    const message = messageField(policies.requiresMessageUnder(prefix));
    const content = [deletionSummary(prefix, number), typedConfirmation(prefix, number)];
    const label = `Delete ${plural(number, "key")}`;
    const direct = await confirmWrite([], { title: "Delete these keys?", content, label, danger: true, message, policies, signal, range: prefix });
    if (!direct) return;
    button.disabled = true;
    await runAll(outcome, direct);
  };
  const button = h("button.danger", { type: "button", on: { click: remove } }, `Delete all ${count(number)} keys…`);
  return [
    h("div.buttons", {}, button),
    outcome,
    h("p", {}, `Too many keys to select individually. The first ${SAMPLE}:`),
    h("ul.rows", {}, first.kvs.map((item) => h("li.mono", {}, printable(bytesField(item, "key"))))),
  ];
}

function deletionSummary(prefix, number) {
  return h("p", {}, `${plural(number, "key")} under `, h("strong.mono", {}, printable(prefix) || "all prefixes"), ".");
}

/** Delete the whole range atomically, unless a key in it was written since the preview. */
async function deleteAll(container, { prefix, revision, message, emergency, signal, refresh }) {
  fill(container, h("div.buttons", {}, h("progress", { "aria-label": "Deleting" }), "Deleting"));
  try {
    const response = await call("DELETE", kvPath(prefix, { prefix: true }), { headers: { "If-Match": `"${revision}"` }, message, emergency, signal });
    const { deleted, revision: done } = await response.json();
    const title = h("strong", {}, `Deleted ${plural(deleted, "key")} at revision ${done}`);
    fill(container, h("div.problem.done", {}, title, h("p", {}, "You can restore them from the History screen until the next compaction.")));
  } catch (error) {
    if (signal.aborted) return;
    const failure = error.status === 412 ? { message: "Nothing was deleted: a key changed after the preview", detail: error.serverMessage } : error;
    fill(container, errorBox(failure), h("button", { type: "button", on: { click: refresh } }, "Refresh"));
  }
}

function snippets(prefix, revision) {
  const headers = { "If-Match": `"${revision}"` };
  return {
    curl: () => curl("DELETE", kvPath(prefix, { prefix: true }), { headers }),
    kvstore: () => (prefix.length ? command("del", ["--prefix"], prefix) : command("del", ["--all"])),
    Python: () => program(`print(db.delete_prefix(${python(prefix)}${prefix.length ? "" : ", all_keys=True"}))`),
  };
}
