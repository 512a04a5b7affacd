// Edits the text of a document: checks it while the user types, and saves it after a diff.

import { bytesField, bytesOf, printable, textOf } from "../lib/bytes.js";
import { hasComments } from "../lib/comments.js";
import { asWholeFile, documentPath, planStored, readEditable, rollOutStored, writeStored } from "../lib/documents.js";
import { fill, h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { typeChange } from "../lib/hints.js";
import { ApiError, sleep } from "../lib/http.js";
import { MASK, readPolicies } from "../lib/policies.js";
import { link } from "../lib/router.js";
import { curl } from "../lib/snippets.js";
import { CodeField } from "../parts/code_field.js";
import { copyAs } from "../parts/copy_as.js";
import { showDialog } from "../parts/dialog.js";
import { restoreLineEndings, toLf } from "../parts/line_endings.js";
import { messageField } from "../parts/message_field.js";
import { errorBox, notify, warningBox } from "../parts/notice.js";
import { pagedList } from "../parts/paged_list.js";
import { typedConfirmation } from "../parts/plan_form.js";
import { badge } from "../parts/plan_view.js";
import { canAccessSome } from "../parts/prefix.js";
import { mask } from "../parts/secret.js";
import { typeCheck } from "../parts/type_check.js";
import { valueDiff } from "../parts/value_diff.js";
import { confirmWrite } from "../parts/write_dialog.js";
import { conflictView } from "./key_conflict.js";

const BADGES = { added: "new", deleted: "deleted" };
const DEBOUNCE_MS = 500;
const KEYS_HELP = "Tab indents; Esc and then Tab leaves the editor. Ctrl+F searches, Ctrl+Shift+[ folds, and Ctrl+Enter saves.";
const MAC_KEYS_HELP = "Tab indents; Esc and then Tab leaves the editor. ⌘F searches, ⌘⌥[ folds, and ⌘Enter saves.";

export class DocumentEditor {
  #status = h("div", { id: "document-status", role: "status" });
  #button = h("button.primary", { type: "button", on: { click: () => this.#save() } }, "Save…");
  #check = null;
  #isSaving = false;

  /**
   * @param {object} stored the result of `readEditable`, which saving replaces
   * @param {Function} reopen shows a new result of `readEditable` in another editor
   */
  constructor(prefix, stored, signal, reopen) {
    Object.assign(this, { prefix, stored, signal, reopen });
    const mayWrite = canAccessSome("write", prefix);
    const help = h("p.quiet.document-keys", {}, /Mac/.test(navigator.platform) ? MAC_KEYS_HELP : KEYS_HELP);
    this.field = new CodeField({
      text: stored.text,
      language: stored.format,
      label: "Document",
      isReadOnly: !mayWrite,
      describedBy: [this.#status, help],
      onInput: () => this.#validate(),
      onSubmit: () => mayWrite && this.#save(),
    });
    const buttons = [
      mayWrite ? this.#button : null,
      h("a.button", { href: link("keys", prefix) }, "Show keys"),
      h("a.button", { href: stored.isWhole ? link("key", prefix) : link("changes", prefix) }, "History"),
      copyAs({ curl: () => curl("GET", documentPath(prefix, stored.format)) }),
    ];
    const note = mayWrite ? storageNote(stored) : "You have read-only access to these keys.";
    this.element = h("div", {}, this.field.element, help, h("div.buttons", {}, buttons, h("span.quiet", {}, note)), this.#status);
    if (stored.isWhole) this.#show(typeCheck(prefix, bytesOf(stored.text)).element);
  }

  hasChanges() {
    return this.field.value !== toLf(this.stored.text);
  }

  close() {
    this.#check?.abort();
    this.field.destroy();
  }

  /** Return the edited text, with the stored line endings. */
  #text() {
    return restoreLineEndings(this.stored.text, this.field.value);
  }

  #dropsComments() {
    return !this.stored.isWhole && hasComments(this.field.value, this.stored.format);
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
      const { changes, warnings } = await this.#plan(this.stored, signal);
      signal.throwIfAborted();
      const comments = this.#dropsComments() ? ["Separate keys cannot hold comments. Before saving, you can choose to store the file whole instead."] : [];
      this.#show([h("p", {}, changes.length ? `Not saved yet: ${summary(changes)}.` : "No changes."), warningBox([...comments, ...warnings])]);
    } catch (error) {
      if (!signal.aborted) this.#showError(error);
    }
  }

  async #plan(target, signal) {
    return this.hasChanges() ? planStored(target, this.#text(), signal) : { changes: [], warnings: [] };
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
    this.#isSaving = this.field.isReadOnly = true;
    try {
      const target = this.#dropsComments() ? await this.#askAboutComments() : this.stored;
      if (!target) return;
      const plan = await this.#plan(target, this.signal);
      this.#show(null);
      if (plan.changes.length) await this.#confirmAndWrite(target, plan);
      else this.#show([h("p", {}, "No changes to save."), warningBox(plan.warnings)]);
    } catch (error) {
      if (this.signal.aborted) return;
      this.#showError(error);
      this.#status.scrollIntoView({ block: "nearest" });
    } finally {
      this.#isSaving = this.field.isReadOnly = false;
    }
  }

  /** Return how to store the text; undefined if the user cancels. */
  async #askAboutComments() {
    const { prefix, stored } = this;
    const drop = { text: "Drop the comments", value: stored, plain: true };
    const problem = h("p", {}, "Each value is stored in its own key, so saving drops the comments.");
    const title = "Keep the comments?";
    if (stored.format !== "yaml") return showDialog(title, [problem, h("p", {}, "To keep them, write them on the YAML tab, and store that file whole.")], [drop]);
    const whole = h(
      "p",
      {},
      "A file that is stored whole keeps every byte in one key, and services read the same document. ",
      "The separate keys are deleted, so programs that read them, such as Traefik, no longer find them. ",
      "While the file has comments, PATCH requests are rejected, because they would lose them. ",
      'Secret keys stay and override the file, so replace each mask with "".',
    );
    return showDialog(title, [problem, whole], [{ text: "Store the file whole", value: asWholeFile(prefix, stored, { prune: true }) }, drop]);
  }

  async #confirmAndWrite(target, { changes, warnings }) {
    const { prefix, stored, signal } = this;
    const text = this.#text();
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
      planned: { prefix, start: (settings, options) => rollOutStored(target, text, settings, options) },
      onRollout: () => (this.field.value = stored.text),
    });
    if (!direct) return;
    const { revision } = await writeStored(target, text, { ...direct, signal });
    notify(`Saved as revision ${count(revision)}`);
    const saved = await readEditable(prefix, stored.format, signal);
    if (saved.isWhole !== stored.isWhole) {
      this.reopen(saved);
    } else {
      this.stored = saved;
      this.field.value = saved.text;
    }
  }

  /** Continue editing on top of another client's change. */
  async #merge() {
    const theirs = await readEditable(this.prefix, this.stored.format, this.signal);
    if (theirs.isWhole !== this.stored.isWhole) {
      const change = theirs.isWhole ? "stored this document as a whole file" : "split this file into separate keys";
      throw new ApiError(409, { title: `Another client ${change}`, detail: "Copy your edits, and reload the page." });
    }
    const current = { value: bytesOf(theirs.text), modRevision: theirs.revision };
    const both = conflictView({ base: bytesOf(this.stored.text), mine: bytesOf(this.#text()), theirs: current, heading: `Compared with revision ${count(theirs.revision)}`, decided: () => {} });
    const run = () => {
      if (both.open()) throw new ApiError(400, { title: "Choose a side for each conflict" });
      this.stored = theirs;
      this.field.value = textOf(both.value());
      this.#validate();
    };
    await showDialog("Merge the changes", both.element, [{ text: "Continue editing", run }]);
  }
}

function storageNote({ isWhole, overrides }) {
  if (!isWhole) return `Each value is its own key. A secret keeps its value unless you replace its ${MASK}.`;
  const names = overrides.slice(0, 5).map((name) => printable(bytesOf(name))).join(", ") + (overrides.length > 5 ? ", …" : "");
  return `This file is stored whole, with its comments.${overrides.length ? ` Other keys override it: ${names}.` : ""}`;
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
