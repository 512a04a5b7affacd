// The value editor. Input is kept until it is saved or discarded.

import { bytesOf, equal, printable, textOf } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { formatJson } from "../lib/json.js";
import { replace, replacing } from "../lib/guarded_write.js";
import { confirm } from "../parts/dialog.js";
import { restoreLineEndings, toLf } from "../parts/line_endings.js";
import { messageField } from "../parts/message_field.js";
import { errorBox, notify } from "../parts/notice.js";
import { revealable } from "../parts/secret.js";
import { TextField } from "../parts/text_field.js";
import { describeValue, formatOf, fromHex, hexText, showValue } from "../parts/value.js";
import { valueDiff } from "../parts/value_diff.js";
import { confirmWrite } from "../parts/write_dialog.js";
import { conflictView } from "./key_conflict.js";
import { TypeField } from "./key_type.js";
import { Validation } from "./key_validation.js";

const DEBOUNCE_MS = 250;
const HEX_BYTES_MAX = 64 * 1024;

export class Editor {
  /**
   * @param {Uint8Array} key
   * @param {object|null} item the item to edit; null for a new key
   * @param {object} options `signal`; `policies`; `done` receives the current item when the editor closes
   */
  constructor(key, item, { signal, policies, done }) {
    this.key = key;
    /** The item that saving replaces. */
    this.item = item;
    this.newest = item;
    this.signal = signal;
    this.policies = policies;
    this.done = done;
    this.validation = new Validation(key, policies, signal);
    /** A new key has no diff to confirm, so its message is entered here instead of in a dialog. */
    this.message = messageField(policies.requiresMessage(key));
    this.messageSlot = h("div");
    this.isStoring = false;
    this.isJson = Boolean(item) && formatOf(item.value) === "json";
    this.banner = h("div", { role: "status" });
    this.note = h("div");
    this.state = h("span.quiet", { id: "to-be-stored" });
    this.input = h("div");
    this.field = new TextField(() => this.#typed());
    this.field.area.setAttribute("aria-describedby", "validation");
    this.type = new TypeField(item, () => this.#updateStatus());
    this.layOut = this.#button("Format JSON", () => this.#layOut());
    this.save = h("button.primary", { "aria-describedby": "to-be-stored" });
    const file = h("input", { type: "file", "aria-label": "Load the value from a file", on: { change: () => this.#takeFile(file) } });
    const submit = (event) => {
      event.preventDefault();
      this.#save();
    };
    const form = h(
      "form.editor",
      { novalidate: true, on: { submit, keydown: (event) => this.#press(event) } },
      this.input,
      this.type.element,
      this.note,
      this.validation.element,
      h("p", {}, this.state),
      this.messageSlot,
      h(
        "div.buttons",
        {},
        this.save,
        this.#button("Cancel", () => this.#cancel()),
        this.layOut,
        h("label.button.file", {}, "Load file…", file),
        h("span.quiet.hint", {}, "Ctrl+Enter to save"),
      ),
    );
    this.element = h("div", {}, this.banner, form);
    this.#put(this.#stored());
  }

  #button(text, run, kind = "") {
    return h(`button${kind}`, { type: "button", on: { click: run } }, text);
  }

  #stored() {
    return this.item?.value ?? new Uint8Array();
  }

  focus() {
    this.field.focus();
  }

  hasChanges() {
    const value = this.#value();
    return !value || !equal(value, this.#stored()) || this.type.hint() !== undefined;
  }

  /** Handle a change by another client. */
  onRemoteChange(item) {
    this.newest = item;
    // This may be our own write.
    if (this.isStoring) return;
    const what = item ? `changed this key at revision ${count(item.modRevision)}` : "deleted this key";
    const compare = this.#button("Compare now", () => this.#compare(), ".small");
    fill(this.banner, h("div.news", {}, `Another client ${what}. Your edits are kept, and nothing has been overwritten. `, compare));
  }

  // --- The value ----------------------------------------------------------------------------------

  /** Load bytes into the editor as text, as hex, or as a large binary value that cannot be edited. */
  #put(bytes) {
    const text = textOf(bytes);
    this.merging = null;
    this.start = bytes;
    this.kind = "text";
    this.field.value = text ?? "";
    if (text === null || this.field.value !== toLf(text)) {
      this.kind = bytes.length > HEX_BYTES_MAX ? "whole" : "hex";
      this.field.value = hexText(bytes).replace(/^\S+ {2}(.{47}).*$/gm, "$1");
    }
    const label = this.kind === "hex" ? "Value (hex)" : "Value";
    fill(this.field.label, label);
    fill(this.input, this.kind === "whole" ? showValue(bytes) : this.field.element);
    this.began = this.field.value;
    this.#updateStatus();
  }

  /** Return the value to save; null if the input is invalid or a conflict is unresolved. */
  #value() {
    if (this.merging) return this.merging.value();
    if (this.kind === "whole" || this.field.value === this.began) return this.start;
    if (this.kind === "hex") return fromHex(this.field.value);
    return bytesOf(restoreLineEndings(textOf(this.start), this.field.value));
  }

  #typed() {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.#updateStatus(), DEBOUNCE_MS);
  }

  /** Describe the value to be saved, and any problems with it. */
  #updateStatus() {
    const value = this.#value();
    const open = this.merging?.open() ?? 0;
    const isJson = this.kind === "text" && Boolean(value) && (this.isJson || formatOf(value) === "json");
    this.save.disabled = this.isStoring || open > 0;
    fill(this.save, this.item ? "Save" : "Create");
    this.layOut.hidden = !isJson || Boolean(this.merging);
    fill(this.note);
    if (!this.item && !this.message.element.isConnected) fill(this.messageSlot, this.message.element);
    this.messageSlot.hidden = Boolean(this.item);
    // The empty field of a new key is not a mistake yet.
    this.validation.show(this.item || value?.length ? value : null, this.type.hint());
    if (open) {
      fill(this.state, `Resolve all conflicts to save: ${plural(open, "conflict")} left.`);
      return;
    }
    fill(this.state, value ? `New value: ${describeValue(value)}` : "");
    if (!value) {
      fill(this.note, errorBox({ message: "Invalid hex", detail: "Enter two hexadecimal digits per byte, such as 0a ff." }));
    } else if (isJson) {
      try {
        JSON.parse(textOf(value));
      } catch (error) {
        fill(this.note, h("div.problem.warning", {}, h("strong", {}, "Invalid JSON"), h("p", {}, error.message)));
      }
    }
  }

  #layOut() {
    try {
      this.field.value = toLf(formatJson(this.field.value));
      this.#updateStatus();
    } catch (error) {
      fill(this.note, errorBox({ message: "Cannot format as JSON", detail: error.message }));
    }
  }

  async #takeFile(input) {
    const [file] = input.files;
    if (!file) return;
    const bytes = new Uint8Array(await file.arrayBuffer());
    input.value = "";
    this.#put(bytes);
    notify(`Loaded ${file.name}; not saved yet`);
  }

  // --- Saving and canceling -----------------------------------------------------------------------

  #press(event) {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) {
      event.preventDefault();
      this.#save();
    } else if (event.key === "Escape" && event.target.type !== "search") {
      event.preventDefault();
      this.#cancel();
    }
  }

  async #cancel() {
    const question = h("p", {}, "Your edits have not been saved.");
    if (this.hasChanges() && !(await confirm("Discard changes?", question, "Discard", { danger: true }))) return;
    this.done(this.newest);
  }

  async #save() {
    const value = this.#value();
    clearTimeout(this.timer);
    this.#updateStatus();
    if (!value || this.isStoring) return;
    if (this.item && !this.hasChanges()) {
      notify("No changes to save");
      this.done(this.newest);
    } else if ((this.newest?.modRevision ?? 0) !== (this.item?.modRevision ?? 0)) {
      this.#compare();
    } else if (await this.validation.check(value, this.type.hint())) {
      const direct = await this.#confirmSave(value);
      if (direct) await this.#store(value, direct);
      else this.#updateStatus();
    }
  }

  /** Show the diff, and ask for a message and confirmation. See `confirmWrite` for the result. */
  #confirmSave(value) {
    const { key, item, message, policies, signal } = this;
    const entries = [replacing(key, value, item, this.type.hint())];
    const options = { title: `Save ${printable(key)}?`, label: "Save", message, policies, signal, onRollout: () => this.done(this.newest) };
    if (!item) return message.input.reportValidity() && confirmWrite(entries, { ...options, content: valueDiff(null, value), onlyIfNeeded: true });
    const lease = item.lease === "0" ? null : h("p.quiet", {}, "The key stays attached to its lease and expires with it.");
    return confirmWrite(entries, { ...options, content: [valueDiff(item.value, value), this.type.note(), lease] });
  }

  async #store(value, direct) {
    if (this.isStoring) return;
    this.isStoring = true;
    this.#updateStatus();
    const onWait = () => fill(this.banner, h("p.warning", {}, "No response yet; the cluster may be electing a leader. Your edits are kept, and the save is being retried."));
    try {
      const { isDone, item } = await replace(replacing(this.key, value, this.item, this.type.hint()), { signal: this.signal, ...direct, onWait });
      // A concurrent write may have followed a new policy.
      await this.policies.refresh();
      fill(this.banner);
      if (isDone) {
        notify(item ? `Saved as revision ${count(item.modRevision)}` : "Saved, then deleted by another client");
        this.done(item);
      } else {
        this.isStoring = false;
        this.newest = item;
        this.#compare();
      }
    } catch (error) {
      if (!this.signal.aborted) fill(this.banner, errorBox(error), h("p.quiet", {}, "Your edits are kept."));
    } finally {
      this.isStoring = false;
      this.#updateStatus();
    }
  }

  // --- Conflicts ------- --------------------------------------------------------------------------

  /** Show both changes. Saving then replaces the current value with the merged one. */
  #compare() {
    const { former: previous, mine } = this.merging ?? { former: this.item, mine: this.#value() };
    if (!mine) return;
    const edit = this.#button("Edit the merged value", () => this.#resumeEditing(this.#value(), this.item));
    const decided = () => {
      edit.disabled = both.open() > 0;
      this.#updateStatus();
    };
    const both = conflictView({ base: previous?.value ?? null, mine, theirs: this.newest, decided });
    const back = () => {
      this.#resumeEditing(mine, previous);
      this.onRemoteChange(this.newest);
    };
    this.merging = { former: previous, mine, ...both };
    this.item = this.newest;
    fill(this.banner);
    // The user asked to create this key, not to reveal another client's secret.
    const isMasked = !previous && this.newest && this.policies.isSecret(this.key, this.newest.value);
    fill(this.input, isMasked ? [h("p", {}, "Another client created this secret. Reveal it to compare."), revealable(() => both.element)] : both.element, h("div.buttons", {}, edit, this.#button("Back to your edits", back)));
    decided();
    (this.input.querySelector("input") ?? this.save).focus();
  }

  /** Resume editing `bytes` as the replacement for `item`. */
  #resumeEditing(bytes, item) {
    this.item = item;
    this.#put(this.#stored());
    const text = textOf(bytes);
    if (this.kind === "text" && text !== null) {
      this.field.value = toLf(text);
      this.#updateStatus();
    } else {
      this.#put(bytes);
    }
    this.focus();
  }
}
