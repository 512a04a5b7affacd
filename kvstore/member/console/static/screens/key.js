// The screen for a single key: #/key/KEY?revision=N. The value is read-only until the user selects Edit.

import { bytesOf, equal, printable, startsWith } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { hintOf, typeChange, typeIn } from "../lib/hints.js";
import { ApiError } from "../lib/http.js";
import { pathTo } from "../lib/level.js";
import { Policies, isReserved } from "../lib/policies.js";
import { link, navigate } from "../lib/router.js";
import { revisions } from "../lib/revisions.js";
import { replace, replacing } from "../lib/guarded_write.js";
import { administered, can, separator, session } from "../lib/session.js";
import { get } from "../lib/store.js";
import { refreshOnChange } from "../lib/long_poll.js";
import { copyAs } from "../parts/copy_as.js";
import { breadcrumbs } from "../parts/breadcrumbs.js";
import { denied, readOnly } from "../parts/denied.js";
import { messageField } from "../parts/message_field.js";
import { attempt, errorBox, notify, warningBox } from "../parts/notice.js";
import { updateCountdowns } from "../parts/countdown.js";
import { updateRelativeTimes } from "../parts/relative_time.js";
import { revisionError } from "../parts/revision_error.js";
import { mask, revealable } from "../parts/secret.js";
import { download, showValue } from "../parts/value.js";
import { valueDiff } from "../parts/value_diff.js";
import { confirmWrite } from "../parts/write_dialog.js";
import { showAccess } from "./key_access.js";
import { Editor } from "./key_editor.js";
import { keyMetadata, snippets } from "./key_metadata.js";
import { KeyHistory } from "./key_history.js";
import { canMarkSecret, markSecret } from "./key_secret.js";

export const styles = ["parts/table.css", "screens/key.css"];

export async function open(context) {
  await new KeyScreen(context).start();
}

class KeyScreen {
  constructor(context) {
    const { route, signal, title, shortcut, guard } = context;
    this.context = context;
    this.key = route.key;
    this.signal = signal;
    this.revision = Number(route.query.get("revision")) || 0;
    this.item = null;
    this.editor = null;
    this.format = undefined;
    this.policies = new Policies(this.key, signal);
    this.isRevealed = false;
    this.mayWrite = !this.revision && can("write", this.key);
    this.banner = h("div", { role: "status" });
    this.facts = h("div");
    this.buttons = h("div.buttons");
    this.content = h("div");
    this.history = new KeyHistory(this.key, {
      signal,
      current: () => this.item,
      isMasked: (...values) => this.#isMasked(values),
      restore: this.mayWrite ? (version, latest) => this.#restore(version, latest) : null,
    });
    this.below = h("div", {}, this.history.element);
    title(printable(this.key));
    guard(() => this.editor?.hasChanges() ?? false);
    if (this.mayWrite) shortcut("e", "edit the value", () => this.#editUnlessMasked());
    shortcut("Backspace", "go to the parent prefix", () => navigate(link("keys", pathTo(this.key, bytesOf(separator())).at(-1))));
  }

  async start() {
    const { view, route } = this.context;
    fill(
      view,
      breadcrumbs(this.key, bytesOf(separator())),
      this.revision ? this.#pastNotice() : null,
      this.banner,
      this.facts,
      this.buttons,
      this.content,
      this.below,
    );
    if (!(await attempt(this.content, () => this.#read()))) return;
    updateRelativeTimes(view, this.signal);
    this.times = updateCountdowns(this.facts, this.signal);
    this.show();
    if (route.query.has("new")) this.#begin();
    if (route.query.has("edit") && !this.revision) {
      this.context.moved(link("key", this.key));
      this.#editUnlessMasked();
    }
    if (!this.revision) refreshOnChange(this.key, { after: this.item?.revision ?? 0 }, () => this.#refresh(), this.signal);
    await this.history.show();
  }

  /** Load the item, or show why it cannot be read. Return whether it was loaded. */
  async #read() {
    const { key, revision, signal } = this;
    if (!key.length) throw new ApiError(400, { title: "The URL has no key", detail: "Choose a key on the Keys screen." });
    const linkTo = (other) => link("key", key, { revision: other });
    let blocker = revision ? revisionError(revision, await revisions({ signal }), linkTo) : null;
    if (!blocker) {
      try {
        this.item = await get(key, { revision, signal });
        await this.policies.refresh();
      } catch (error) {
        if (error.kind !== "permission_denied") throw error;
        blocker = denied("read", key);
      }
    }
    fill(this.content, blocker);
    return !blocker;
  }

  /** Open the editor for a new key, unless the key already exists. */
  #begin() {
    this.context.moved(link("key", this.key));
    if (this.item) notify("This key already exists");
    else if (this.mayWrite) this.edit();
  }

  /** Open the editor. A link or a stray key press must not reveal a secret. */
  #editUnlessMasked() {
    if (this.item && this.#isMasked()) this.buttons.querySelector("button")?.focus();
    else this.edit();
  }

  // --- Rendering ----------------------------------------------------------------------------------

  show() {
    const { item } = this;
    fill(this.facts, item ? keyMetadata(item, this.policies.match(this.key)) : null);
    if (item && item.lease !== "0") this.times.refresh().catch(() => {});
    fill(this.buttons, item ? this.#actions() : null);
    fill(this.content, item ? this.#value() : this.#missing());
  }

  /** Check whether to mask some of the key's values, by default the current one. */
  #isMasked(values = [this.item?.value]) {
    return !this.isRevealed && this.policies.isSecret(this.key, ...values);
  }

  #toggleSecret() {
    this.isRevealed = !this.isRevealed;
    fill(this.banner);
    this.show();
    this.history.render();
    this.buttons.querySelector(".reveal").focus();
  }

  async #markSecret() {
    if (!(await markSecret(this.key, this.signal))) return;
    await this.policies.refresh();
    this.isRevealed = false;
    this.show();
    this.history.render();
    this.buttons.querySelector(".reveal")?.focus();
    notify("The key is now secret");
  }

  #diff(before, after) {
    return this.#isMasked([]) ? revealable(() => valueDiff(before, after)) : valueDiff(before, after);
  }

  #value() {
    if (this.#isMasked()) return h("div.value", {}, h("p.content", {}, mask()));
    const onFormat = (name) => {
      this.format = name;
    };
    return showValue(this.item.value, { format: this.format, onFormat });
  }

  #actions() {
    const name = printable(this.key).split("/").at(-1) || "value";
    const isMasked = this.#isMasked();
    const button = (text, run, kind = "") => h(`button${kind}`, { type: "button", on: { click: run } }, text);
    const listsAccess = session.current.is_root || administered().some((prefix) => startsWith(this.key, prefix));
    const isMarkable = !this.revision && !isReserved(this.key) && !this.policies.isSecret(this.key) && canMarkSecret(this.key, this.policies);
    return [
      this.mayWrite ? button(isMasked ? "Reveal and edit" : "Edit", () => this.edit(), ".primary") : null,
      this.policies.isSecret(this.key, this.item.value) ? button(isMasked ? "Reveal" : "Hide", () => this.#toggleSecret(), ".reveal") : null,
      copyAs(snippets(this.item, this.revision)),
      isMasked ? null : button("Download", () => download(new Blob([this.item.value]), name)),
      isMarkable ? button("Mark as secret…", () => attempt(this.banner, () => this.#markSecret())) : null,
      listsAccess ? button("Who may read it…", () => attempt(this.banner, () => showAccess(this.key, this.signal))) : null,
      this.mayWrite ? button("Delete", () => this.#remove(), ".danger") : null,
      this.mayWrite || this.revision ? null : session.current.read_only ? readOnly() : h("span.quiet", {}, "You have read-only access to this key."),
    ];
  }

  #missing() {
    const create = h("button.primary", { type: "button", on: { click: () => this.edit() } }, "Create key");
    return h("div", {}, h("p", {}, this.revision ? "The key did not exist at this revision." : "Key not found."), this.mayWrite ? create : null);
  }

  #pastNotice() {
    const now = h("a", { href: link("key", this.key) }, "Show the current value");
    return h("div.problem.warning", {}, h("strong", {}, `Viewing revision ${count(this.revision)}`), h("p", {}, now));
  }

  // --- Remote changes -----------------------------------------------------------------------------

  async #refresh() {
    try {
      const item = await get(this.key, { signal: this.signal });
      await this.policies.refresh();
      // The user's own write may have completed in the meantime.
      if (!item || item.revision >= (this.item?.revision ?? 0)) await this.#onRemoteChange(item);
    } catch (error) {
      if (!this.signal.aborted) fill(this.banner, errorBox(error));
    }
  }

  async #onRemoteChange(item) {
    const before = this.item;
    if ((item?.modRevision ?? 0) === (before?.modRevision ?? 0)) return;
    if (this.editor) {
      this.editor.onRemoteChange(item);
      return;
    }
    this.item = item;
    this.show();
    const what = item ? `${before ? "Changed" : "Created"} at revision ${count(item.modRevision)}` : "The key was deleted";
    const isOther = !before || !item || !equal(before.value, item.value);
    const difference = isOther ? h("details", {}, h("summary", {}, "Show diff"), this.#diff(before?.value ?? null, item?.value ?? null)) : null;
    fill(this.banner, h("div.news", {}, `${what} since you opened this page.`, difference));
    await this.history.show();
  }

  // --- User actions ----- -------------------------------------------------------------------------

  edit() {
    if (this.editor || !this.mayWrite) return;
    this.editor = new Editor(this.key, this.item, { signal: this.signal, policies: this.policies, done: (item) => this.#edited(item) });
    fill(this.banner);
    fill(this.buttons);
    fill(this.content, this.editor.element);
    this.below.hidden = true;
    this.editor.focus();
  }

  /** Close the editor; `item` is the key's current state. */
  #edited(item) {
    this.editor = null;
    this.item = item;
    this.below.hidden = false;
    this.show();
    this.history.show();
    this.buttons.querySelector("button")?.focus();
  }

  async #remove() {
    const { item } = this;
    const { keepVersions, keepSeconds } = this.policies.match(this.key) ?? {};
    const until = keepVersions || keepSeconds ? "for as long as the policy retains it" : "until the next compaction";
    const text = h("p", {}, `You can restore the value from its history ${until}.`);
    await this.#write(replacing(this.key, null, item), { title: `Delete ${printable(this.key)}?`, content: text, label: "Delete" }, "Deleted");
  }

  /** Restore a version with its hint. `latest` is the current version, if the key exists. */
  async #restore(version, latest) {
    const { item } = this;
    const [{ value }, hint] = [version, hintOf(version)];
    // A type marker takes precedence over the restored hint.
    const keepsType = latest && (hint === undefined || (latest.type ?? "") !== typeIn(latest.hint));
    const warning = latest && !keepsType && typeChange(latest.type, version.type);
    const content = [warning ? warningBox([warning]) : null, this.#diff(item?.value ?? null, value)];
    await this.#write(replacing(this.key, value, item, hint), { title: "Restore this value?", content, label: "Restore" }, "Restored");
  }

  /** Ask for confirmation, and write only if the key still matches what the user saw. */
  async #write(entry, question, done) {
    const { key, policies, signal } = this;
    const direct = await confirmWrite([entry], { ...question, danger: !entry.after, message: messageField(policies.requiresMessage(key)), policies, signal });
    if (!direct) return;
    try {
      const { isDone, item } = await replace(entry, { signal, ...direct });
      await this.policies.refresh();
      if (isDone) {
        fill(this.banner);
        this.item = item;
        this.show();
        this.history.show();
        notify(done);
      } else {
        this.#onRemoteChange(item);
        this.banner.prepend(errorBox({ message: "Nothing was written", detail: "Another client changed the key. Review the current value and try again." }));
      }
    } catch (error) {
      if (!this.signal.aborted) fill(this.banner, errorBox(error));
    }
  }
}
