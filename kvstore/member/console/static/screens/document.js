// The document editor: #/document/PREFIX?format=yaml. It edits all keys under a prefix as one file.

import { bytesField, bytesOf, equal, printable, textOf } from "../lib/bytes.js";
import { documentPath, planStored, readStored, rollOutStored, writeStored } from "../lib/documents.js";
import { fill, h } from "../lib/dom.js";
import { withSlash } from "../lib/files/safeguards.js";
import { count } from "../lib/format.js";
import { typeChange } from "../lib/hints.js";
import { ApiError, sleep } from "../lib/http.js";
import { MASK, readPolicies } from "../lib/policies.js";
import { link, navigate } from "../lib/router.js";
import { curl } from "../lib/snippets.js";
import { CodeField } from "../parts/code_field.js";
import { copyAs } from "../parts/copy_as.js";
import { showDialog } from "../parts/dialog.js";
import { messageField } from "../parts/message_field.js";
import { attempt, errorBox, notify, warningBox } from "../parts/notice.js";
import { pagedList } from "../parts/paged_list.js";
import { typedConfirmation } from "../parts/plan_form.js";
import { badge } from "../parts/plan_view.js";
import { canAccessSome, prefixForm, requireReadAccess } from "../parts/prefix.js";
import { mask } from "../parts/secret.js";
import { valueDiff } from "../parts/value_diff.js";
import { confirmWrite } from "../parts/write_dialog.js";
import { conflictView } from "./key_conflict.js";

export const styles = ["parts/rows.css", "screens/bulk.css", "screens/key.css", "screens/document.css"];

const FORMATS = { yaml: "YAML", json: "JSON", properties: "Properties" };
const BADGES = { added: "new", deleted: "deleted" };
const DEBOUNCE_MS = 500;

export async function open({ view, route, signal, title, guard }) {
  const prefix = route.key;
  const format = Object.hasOwn(FORMATS, route.query.get("format")) ? route.query.get("format") : "yaml";
  if (!equal(withSlash(prefix), prefix)) {
    navigate(link("document", withSlash(prefix), { format }), { replace: true });
    return;
  }
  title(`Document ${printable(prefix)}`);
  if (!requireReadAccess(view, route)) return;
  const form = prefixForm(prefix, (other) => link("document", other, { format }));
  if (!prefix.length) {
    fill(view, form, h("p", {}, "Enter a prefix, such as config/shop/."));
    return;
  }
  const tabs = Object.entries(FORMATS).map(([name, label]) => h("a", { href: link("document", prefix, { format: name }), "aria-current": name === format ? "page" : null }, label));
  const content = h("div");
  fill(view, form, h("div.tabs", { role: "navigation", "aria-label": "Formats" }, tabs), content);
  await attempt(content, async () => {
    const editor = new DocumentEditor(prefix, format, await readStored(prefix, format, signal), signal);
    guard(() => editor.hasChanges());
    fill(content, editor.element);
  });
}

class DocumentEditor {
  #status = h("div", { id: "document-status", role: "status" });
  #button = h("button.primary", { type: "button", on: { click: () => this.#save() } }, "Save…");
  #check = null;
  #isSaving = false;

  /** @param {object} stored the result of `readStored`, which saving replaces */
  constructor(prefix, format, stored, signal) {
    Object.assign(this, { prefix, format, stored, signal });
    const mayWrite = canAccessSome("write", prefix);
    this.field = new CodeField({ label: "Document", isReadOnly: !mayWrite, describedBy: this.#status.id, onInput: () => this.#validate() });
    this.field.value = stored.text;
    const keydown = (event) => {
      if (!mayWrite || event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      this.#save();
    };
    const note = mayWrite ? `Comments are not stored; keep them in Git. A secret keeps its value unless you replace its ${MASK}.` : "You have read-only access to these keys.";
    const buttons = [mayWrite ? this.#button : null, h("a.button", { href: link("keys", prefix) }, "Show keys"), copyAs({ curl: () => curl("GET", documentPath(prefix, format)) })];
    this.element = h("div", { on: { keydown } }, this.field.element, h("div.buttons", {}, buttons, h("span.quiet", {}, note)), this.#status);
  }

  hasChanges() {
    return this.field.value !== this.stored.text;
  }

  #show(content, lines = []) {
    fill(this.#status, content);
    this.field.mark(lines);
  }

  /** Show the errors or the changes once the user stops typing. */
  async #validate() {
    this.#check?.abort();
    this.#check = new AbortController();
    const signal = AbortSignal.any([this.signal, this.#check.signal]);
    try {
      await sleep(DEBOUNCE_MS, signal);
      const { changes, warnings } = await this.#plan(signal);
      signal.throwIfAborted();
      this.#show([h("p", {}, changes.length ? `Not saved yet: ${summary(changes)}.` : "No changes."), warningBox(warnings)]);
    } catch (error) {
      if (!signal.aborted) this.#showError(error);
    }
  }

  async #plan(signal) {
    return this.hasChanges() ? planStored(this.stored, this.field.value, signal) : { changes: [], warnings: [] };
  }

  #showError(error) {
    if (error.status === 412) {
      const merge = h("button.small", { type: "button", on: { click: () => this.#merge().catch((failure) => this.#showError(failure)) } }, "Merge…");
      this.#show(h("div.problem.warning", {}, h("strong", {}, "Another client changed this document"), h("p", {}, "Your edits are kept, and nothing has been overwritten. ", merge)));
      return;
    }
    const { line, violations = [] } = error.fields ?? {};
    const describe = (each) => ({ line: each.line, text: [bytesField(each, "key"), each.location, each.message].filter(Boolean).map((part) => printable(part)).join(": ") });
    const problems = line && !violations.length ? [{ line, text: error.serverMessage.replace(/^.*?line \d+: /, "") }] : violations.map(describe);
    const row = (each) => h("p", {}, each.line ? [h("button.small", { type: "button", on: { click: () => this.field.select(each.line) } }, `Line ${each.line}`), " "] : null, each.text);
    const box = problems.length ? h("div.problem", { role: "alert" }, h("strong", {}, "The document cannot be saved"), problems.map(row)) : errorBox(error);
    this.#show(box, problems.map((each) => each.line).filter(Boolean));
  }

  async #save() {
    if (this.#isSaving) return;
    this.#check?.abort();
    // The text must stay the one whose changes the user confirms.
    this.#isSaving = this.field.area.readOnly = true;
    try {
      const plan = await this.#plan(this.signal);
      this.#show(null);
      if (plan.changes.length) await this.#confirmAndWrite(plan);
      else this.#show([h("p", {}, "No changes to save."), warningBox(plan.warnings)]);
    } catch (error) {
      if (this.signal.aborted) return;
      this.#showError(error);
      this.#status.scrollIntoView({ block: "nearest" });
    } finally {
      this.#isSaving = this.field.area.readOnly = false;
    }
  }

  async #confirmAndWrite({ changes, warnings }) {
    const { prefix, stored, signal } = this;
    const text = this.field.value;
    const policies = await readPolicies(prefix, signal);
    const entries = changes.map((change) => ({ key: bytesField(change, "key") }));
    const deletions = changes.filter(({ change }) => change === "deleted").length;
    const list = pagedList(changeRow, "Planned changes");
    list.show(changes);
    const direct = await confirmWrite(entries, {
      title: `Save ${printable(prefix)}?`,
      content: [warningBox(warnings), h("p", {}, `${summary(changes)}, in one revision.`), h("div.document-diff", { tabindex: "0" }, list.element), typedConfirmation(prefix, deletions)],
      label: "Save",
      danger: deletions > 0,
      message: messageField(entries.some(({ key }) => policies.requiresMessage(key))),
      policies,
      signal,
      planned: { prefix, start: (settings, options) => rollOutStored(stored, text, settings, options) },
      onRollout: () => (this.field.value = stored.text),
    });
    if (!direct) return;
    const { revision } = await writeStored(stored, text, { ...direct, signal });
    notify(`Saved as revision ${count(revision)}`);
    this.stored = await readStored(prefix, this.format, signal);
    this.field.value = this.stored.text;
  }

  /** Continue editing on top of another client's change. */
  async #merge() {
    const theirs = await readStored(this.prefix, this.format, this.signal);
    const current = { value: bytesOf(theirs.text), modRevision: theirs.revision };
    const both = conflictView({ base: bytesOf(this.stored.text), mine: bytesOf(this.field.value), theirs: current, heading: `Compared with revision ${count(theirs.revision)}`, decided: () => {} });
    const run = () => {
      if (both.open()) throw new ApiError(400, { title: "Choose a side for each conflict" });
      this.stored = theirs;
      this.field.value = textOf(both.value());
      this.#validate();
    };
    await showDialog("Merge the changes", both.element, [{ text: "Continue editing", run }]);
  }
}

/** Count changes by kind, as in "1 added, 2 changed". */
function summary(changes) {
  return Array.from(Map.groupBy(changes, ({ change }) => change), ([kind, group]) => `${count(group.length)} ${kind}`).join(", ");
}

function changeRow(planned) {
  const { change, masked } = planned;
  const diff = () => (masked ? mask() : valueDiff(bytesField(planned, "old_value"), bytesField(planned, "value")));
  return h(
    "li",
    {},
    h("span", {}, badge(BADGES[change] ?? "changed", change), " ", h("span.mono.name", {}, printable(bytesField(planned, "key")))),
    h("span.warning.aside", {}, change in BADGES ? null : typeChange(planned.old_type, planned.type)),
    change === "retyped" || change === "moved" ? null : h("div.whole", {}, diff()),
  );
}
