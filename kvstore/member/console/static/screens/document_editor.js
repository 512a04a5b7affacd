// Edits the text of a document: checks it while the user types, and saves it after a diff.

import { bytesField, bytesOf, printable, toBase64, textOf } from "../lib/bytes.js";
import { commitChange, kindOf, planChange, selecting } from "../lib/change.js";
import { hasComments } from "../lib/comments.js";
import { documentPath, editRequest, readEditable } from "../lib/documents.js";
import { fill, h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { ApiError, sleep } from "../lib/http.js";
import { MASK, Policies } from "../lib/policies.js";
import { link } from "../lib/router.js";
import { curl } from "../lib/snippets.js";
import { CodeField } from "../parts/code_field.js";
import { planNotices, rejectionBox } from "../parts/consequences.js";
import { copyAs } from "../parts/copy_as.js";
import { showDialog } from "../parts/dialog.js";
import { restoreLineEndings, toLf } from "../parts/line_endings.js";
import { messageField } from "../parts/message_field.js";
import { errorBox, notify, warningBox } from "../parts/notice.js";
import { pagedList } from "../parts/paged_list.js";
import { typedConfirmation } from "../parts/plan_form.js";
import { badge, hintNote, secretBadge } from "../parts/plan_view.js";
import { canAccessSome } from "../parts/prefix.js";
import { someOf } from "../parts/rollout_notice.js";
import { mask } from "../parts/secret.js";
import { typeCheck } from "../parts/type_check.js";
import { valueDiff } from "../parts/value_diff.js";
import { confirmWrite } from "../parts/write_dialog.js";
import { conflictView } from "./key_conflict.js";

const DEBOUNCE_MS = 500;
const KEYS_HELP = "Tab indents; Esc and then Tab leaves the editor. Ctrl+F searches, Ctrl+Shift+[ folds, and Ctrl+Enter saves.";
const MAC_KEYS_HELP = "Tab indents; Esc and then Tab leaves the editor. ⌘F searches, ⌘⌥[ folds, and ⌘Enter saves.";

export class DocumentEditor {
  #status = h("div", { id: "document-status", role: "status" });
  #button = h("button.primary", { type: "button", on: { click: () => this.#save() } }, "Save…");
  #note = h("span.quiet");
  #check = null;
  #isSaving = false;

  /**
   * @param {object} stored the result of `readEditable`, which saving replaces
   * @param {Function} reopen shows a new result of `readEditable` in another editor
   */
  constructor(prefix, stored, signal, reopen) {
    Object.assign(this, { prefix, stored, signal, reopen, policies: new Policies(prefix, signal) });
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
    fill(this.#note, mayWrite ? storageNote(stored) : "You have read-only access to these keys.");
    this.element = h("div", {}, this.field.element, help, h("div.buttons", {}, buttons, this.#note), this.#status);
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
      const plan = await this.#plan(editRequest(this.prefix, this.stored, this.#text()), signal);
      await this.policies.refresh();
      signal.throwIfAborted();
      const comments = this.#dropsComments() ? ["Separate keys cannot hold comments. Before saving, you can choose to store the file whole instead."] : [];
      const conflicts = conflictsIn(plan).map(({ key }) => `Another client also changed ${printable(key)}. Before saving, you choose which change to keep.`);
      const state = h("p", {}, plan.entries.length ? `Not saved yet: ${summary(plan.entries)}.` : "No changes.");
      this.#show([state, warningBox([...this.#deletionWarnings(plan.entries), ...comments, ...conflicts]), planNotices(plan), conflicts.length ? null : rejectionBox(plan.rejection)]);
    } catch (error) {
      if (!signal.aborted) this.#showError(error);
    }
  }

  /** Name the deletions that the text does not make obvious. */
  #deletionWarnings(entries) {
    const deleted = entries.filter(({ after }) => !after);
    const secrets = deleted.filter(({ key, before }) => this.policies.isSecret(key, before.value));
    const names = (some) => someOf(some.map(({ key }) => key));
    return [
      secrets.length && `Saving deletes ${plural(secrets.length, "secret")}: ${names(secrets)}. To keep a secret, keep its line with ${MASK}.`,
      this.stored.isWhole && deleted.length && `Saving deletes ${names(deleted)}, which would otherwise override your edit.`,
    ].filter(Boolean);
  }

  async #plan(request, signal) {
    if (!this.hasChanges()) return { entries: [], notices: [] };
    // Only an error has the lines of the text, and only a rejection comes with its plan.
    return planChange({ ...request, returns_rejection: false }, signal).catch((error) => {
      if (error.status !== 409) throw error;
      return planChange(request, signal);
    });
  }

  #showError(error) {
    // After a repeated save, the other change may be that save itself.
    if (error.status === 412) {
      const kept = error.isRepeated ? "Your edits are kept. An earlier attempt to save them got no response, and may have been applied. " : "Your edits are kept, and nothing has been overwritten. ";
      const merge = h("button.small", { type: "button", on: { click: () => this.#merge().catch((failure) => this.#showError(failure)) } }, "Merge…");
      this.#show(h("div.problem.warning", {}, h("strong", {}, "Another client changed this document"), h("p", {}, kept, merge)));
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
      const request = editRequest(this.prefix, this.stored, this.#text(), target.isWhole);
      const plan = await this.#plan(request, this.signal);
      this.#show(null);
      if (plan.entries.length) await this.#confirmAndWrite(request, plan);
      else this.#show([h("p", {}, "No changes to save."), planNotices(plan)]);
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
    const { stored } = this;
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
    return showDialog(title, [problem, whole], [{ text: "Store the file whole", value: { isWhole: true } }, drop]);
  }

  async #confirmAndWrite(unselected, plan) {
    const { prefix, stored, signal } = this;
    const policies = await this.policies.refresh();
    const entries = await resolved(plan, policies);
    if (!entries) return;
    if (entries.length) {
      const request = selecting(unselected, entries);
      const deletions = entries.filter(({ after }) => !after).length;
      const list = pagedList((entry) => changeRow(entry, policies), "Planned changes");
      list.show(entries);
      const direct = await confirmWrite(entries, {
        request,
        plan: conflictsIn(plan).length ? undefined : plan,
        title: `Save ${printable(prefix)}?`,
        content: [warningBox(this.#deletionWarnings(entries)), h("p", {}, `${summary(entries)}, in one revision.`), h("div.document-diff", { tabindex: "0" }, list.element), typedConfirmation(prefix, deletions)],
        label: "Save",
        danger: deletions > 0,
        message: messageField(entries.some(({ key }) => policies.requiresMessage(key))),
        policies,
        signal,
        onRollout: () => (this.field.value = stored.text),
      });
      if (!direct) return;
      await this.#commit(request, direct);
    }
    const saved = await readEditable(prefix, stored.format, signal);
    if (saved.isWhole !== stored.isWhole) {
      this.reopen(saved);
    } else {
      this.stored = saved;
      this.field.value = saved.text;
      fill(this.#note, storageNote(saved));
    }
  }

  /** Write a confirmed change. A retry may find that the attempt whose response was lost has written it. */
  async #commit(request, options) {
    const { prefix, stored, signal } = this;
    const onWait = () => this.#show(h("p.warning", {}, "No response yet; the cluster may be electing a leader. Your edits are kept, and the save is being retried."));
    const { revision, changes } = await commitChange(request, { ...options, signal, onWait }).catch(async (error) => {
      const isSaved = error.isRepeated && error.status === 412 && (await readEditable(prefix, stored.format, signal)).text === this.#text();
      if (!isSaved) throw error;
      return {};
    });
    this.#show(null);
    // Without changes, the revision is only the one that was read.
    notify(changes?.length ? `Saved as revision ${count(Number(revision))}` : "Saved");
  }

  /** Continue editing a whole file on top of another client's change. It has no keys, so it is merged by line. */
  async #merge() {
    const theirs = await readEditable(this.prefix, this.stored.format, this.signal);
    if (!theirs.isWhole) throw new ApiError(409, { title: "Another client split this file into separate keys", detail: "Copy your edits, and reload the page." });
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
  if (!isWhole) return `Each value is its own key. A secret keeps its value while its line has ${MASK}; removing the line deletes it.`;
  const names = overrides.slice(0, 5).map((name) => printable(bytesOf(name))).join(", ") + (overrides.length > 5 ? ", …" : "");
  return `This file is stored whole, with its comments.${overrides.length ? ` Other keys override it: ${names}. Changing such a value here deletes its key, unless that is secret.` : ""}`;
}

function conflictsIn({ entries, notices }) {
  const keys = new Set(notices.filter(({ kind }) => kind === "conflict").map(({ key }) => key));
  return entries.filter(({ key }) => keys.has(toBase64(key)));
}

/** Ask whose change to keep for each key that both sides changed. Return the entries to write; undefined if the user cancels. */
function resolved(plan, policies) {
  const conflicts = conflictsIn(plan);
  if (!conflicts.length) return plan.entries;
  const dropped = new Set();
  const question = (entry, index) => {
    const option = (label, change) => h("label.inline", {}, h("input", { type: "radio", name: `conflict-${index}`, required: true, on: { change } }), label);
    const options = [option("Yours", () => dropped.delete(entry)), option("Theirs", () => dropped.add(entry))];
    return h("fieldset", {}, h("legend.mono", {}, printable(entry.key)), h("p.quiet", {}, entry.before ? "From their value to yours:" : "They deleted it. Your value:"), diffOf(entry, policies), options);
  };
  const content = [h("p", {}, "Another client changed these keys too. All other changes of both sides are kept."), conflicts.map(question)];
  return showDialog("Choose which changes to keep", content, [{ text: "Continue", run: () => plan.entries.filter((entry) => !dropped.has(entry)) }]);
}

/** Count changes by kind, as in "1 added, 2 changed". */
function summary(entries) {
  return Array.from(Map.groupBy(entries, ({ change }) => change), ([kind, group]) => `${count(group.length)} ${kind}`).join(", ");
}

const diffOf = ({ key, before, after }, policies) => (policies.isSecret(key) ? mask() : valueDiff(before?.value ?? null, after?.value ?? null));

function changeRow(entry, policies) {
  const { change, key } = entry;
  return h(
    "li",
    {},
    h("span", {}, badge(kindOf(entry), change), " ", h("span.mono.name", {}, printable(key)), secretBadge(entry, policies)),
    h("span.warning.aside", {}, hintNote(entry)),
    change === "retyped" || change === "moved" ? null : h("div.whole", {}, diffOf(entry, policies)),
  );
}
