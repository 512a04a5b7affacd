// Bulk deletion of keys under a prefix.

import { bytesField, printable, toBase64 } from "../../lib/bytes.js";
import { batchOf, commitChange } from "../../lib/change.js";
import { fill, h } from "../../lib/dom.js";
import { count, plural } from "../../lib/format.js";
import { fetchJson } from "../../lib/http.js";
import { KEYS_MAX, countPrefix, listPrefix } from "../../lib/listing.js";
import { readPolicies } from "../../lib/policies.js";
import { link } from "../../lib/router.js";
import { endOf } from "../../lib/session.js";
import { command, curl, program, python } from "../../lib/snippets.js";
import { kvPath } from "../../lib/store.js";
import { copyAs } from "../copy_as.js";
import { messageField } from "../message_field.js";
import { attempt, errorBox } from "../notice.js";
import { conflictBox, planForm, typedConfirmation } from "../plan_form.js";
import { confirmWrite } from "../write_dialog.js";

const SAMPLE = 100;

export async function deleteKeys({ view, prefix, signal, query }) {
  if (!prefix.length && !query.has("all")) {
    const all = h("a", { href: link("bulk", prefix, { do: "delete", all: true }) }, "select all keys");
    fill(view, errorBox({ message: "The prefix is empty", detail: ["Enter a prefix, or ", all, " if you mean the whole store."] }));
    return;
  }
  const { count: number, revision } = await countPrefix(prefix, { signal });
  if (!number) {
    fill(view, h("p", {}, "No keys found."));
    return;
  }
  const refresh = () => attempt(view, () => deleteKeys({ view, prefix, signal, query }));
  const policies = await readPolicies(prefix, signal);
  const show = number > KEYS_MAX ? showSample : showAll;
  fill(view, copyAs(snippets(prefix, revision)), await show(prefix, { number, revision, policies, signal, refresh }));
}

/** Return the request that deletes the whole range, unless a key in it was written after a revision. */
function rangeDeletion(prefix, revision) {
  const range = { key: toBase64(prefix.length ? prefix : Uint8Array.of(0)), range_end: toBase64(endOf(prefix)) };
  const compare = [{ ...range, target: "MOD", result: "LESS", mod_revision: revision + 1 }];
  return { batch: { compare, success: [{ request_delete_range: range }] }, all_keys: !prefix.length };
}

async function showAll(prefix, { revision, policies, signal, refresh }) {
  const { keys } = await listPrefix(prefix, { revision, signal });
  const entries = Array.from(keys.values(), ({ key, revision: changed }) => ({ key, before: { revision: changed }, after: null }));
  const about = (chosen) => deletionSummary(prefix, chosen.length);
  const request = (chosen) => (chosen.length === entries.length ? rangeDeletion(prefix, revision) : { ...batchOf(chosen), prefix: toBase64(prefix) });
  return planForm(entries, { request, signal, verb: "Delete", prefix, about, refresh, policies });
}

/** Show a sample of a range that is too large to list, and can only be deleted as a whole. */
async function showSample(prefix, { number, revision, policies, signal }) {
  const outcome = h("div", { "aria-live": "polite" });
  const first = await fetchJson("GET", kvPath(prefix, { prefix: true, keys_only: true, limit: SAMPLE, revision }), { signal });
  const request = rangeDeletion(prefix, revision);
  const remove = async () => {
    const message = messageField(policies.requiresMessageUnder(prefix));
    const content = [deletionSummary(prefix, number), typedConfirmation(prefix, number, request)];
    const label = `Delete ${plural(number, "key")}`;
    const direct = await confirmWrite([], { request, title: "Delete these keys?", content, label, danger: true, message, policies, signal, range: prefix });
    if (!direct) return;
    button.disabled = true;
    const response = await commitChange(request, { ...direct, signal });
    fill(outcome, conflictBox(response) ?? h("div.problem.done", { role: "status" }, h("strong", {}, `Done: ${plural(number, "key")} deleted at revision ${response.revision}`)));
  };
  const button = h("button.danger", { type: "button", on: { click: () => attempt(outcome, remove) } }, `Delete all ${count(number)} keys…`);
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

function snippets(prefix, revision) {
  const headers = { "If-Match": `"${revision}"` };
  return {
    curl: () => curl("DELETE", kvPath(prefix, { prefix: true }), { headers }),
    kvstore: () => (prefix.length ? command("del", ["--prefix"], prefix) : command("del", ["--all"])),
    Python: () => program(`print(db.delete_prefix(${python(prefix)}${prefix.length ? "" : ", all_keys=True"}))`),
  };
}
