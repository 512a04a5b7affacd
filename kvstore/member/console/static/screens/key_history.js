// A key's versions, newest first, with diffs and a Restore button.

import { equal } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count, formatTime, size } from "../lib/format.js";
import { typeChange } from "../lib/hints.js";
import { versionsBefore } from "../lib/history.js";
import { revisions } from "../lib/revisions.js";
import { author } from "../parts/author.js";
import { keepHistoryAdvice } from "../parts/keep_history.js";
import { attempt } from "../parts/notice.js";
import { lazyDetails } from "../parts/disclosure.js";
import { relativeTime } from "../parts/relative_time.js";
import { mask, revealable } from "../parts/secret.js";
import { shortDiff } from "../parts/short_diff.js";
import { showValue } from "../parts/value.js";
import { valueDiff } from "../parts/value_diff.js";

/** Versions include their values, so the history of a larger value loads only on request. */
const AUTOLOAD_BYTES_MAX = 256 * 1024;

export class KeyHistory {
  /**
   * @param {Uint8Array} key
   * @param {object} options `signal`; `current` returns the current item; `isMasked` returns whether to mask the
   *     values; `restore` receives a version and the current one, and is null if the user cannot write
   */
  constructor(key, { signal, current, isMasked, restore }) {
    this.key = key;
    this.signal = signal;
    this.current = current;
    this.isMasked = isMasked;
    this.restore = restore;
    this.versions = [];
    this.list = h("ol.versions");
    this.end = h("div");
    this.problem = h("div");
    this.element = h("section", { "aria-labelledby": "history", hidden: true }, h("h2", { id: "history" }, "History"), this.problem, this.list, this.end);
  }

  /** Load the newest versions. */
  async show({ isAsked = false } = {}) {
    this.isAsked ||= isAsked || (this.current()?.value.length ?? 0) <= AUTOLOAD_BYTES_MAX;
    if (!this.isAsked) {
      const ask = () => this.show({ isAsked: true });
      fill(this.end, h("button", { type: "button", on: { click: ask } }, "Show versions"));
      this.element.hidden = false;
      return;
    }
    await attempt(this.problem, async () => {
      const { current, oldest } = await revisions({ signal: this.signal });
      this.oldest = oldest;
      const newest = this.current()?.modRevision ?? current.revision;
      const { versions, isAll } = await this.#before(newest + 1);
      // Keep older versions that are already loaded, unless that leaves a gap.
      const known = this.versions.findIndex(({ revision }) => revision === versions.at(-1)?.revision);
      this.isAll = known < 0 ? isAll : this.isAll;
      this.versions = known < 0 ? versions : [...versions, ...this.versions.slice(known + 1)];
      this.render();
      this.#renderFooter();
    });
    this.element.hidden = !this.versions.length && !this.problem.firstChild;
  }

  /** Render the loaded versions, keeping expanded ones open. */
  render() {
    const open = new Set(Array.from(this.list.querySelectorAll("details[open]"), ({ dataset }) => Number(dataset.revision)));
    fill(this.list, this.versions.map((version, index) => this.#row(version, index, open.has(version.revision))));
  }

  #before(revision) {
    const item = this.current();
    const [first, last] = [this.versions[0], this.versions.at(-1)];
    let spacing = null;
    if (this.versions.length > 1) spacing = (first.revision - last.revision) / (this.versions.length - 1);
    else if (item?.version > 1) spacing = (item.modRevision - item.createRevision) / (item.version - 1);
    return versionsBefore(this.key, revision, { oldest: this.oldest.revision, spacing, signal: this.signal });
  }

  async #more() {
    const before = this.versions.at(-1).revision;
    await attempt(this.problem, async () => {
      const { versions, isAll } = await this.#before(before);
      const start = this.versions.length;
      this.versions.push(...versions);
      this.isAll = isAll;
      // The previously oldest version now has a predecessor to diff against.
      this.list.lastChild.replaceWith(this.#row(this.versions[start - 1], start - 1, false));
      this.list.append(...versions.map((version, index) => this.#row(version, start + index, false)));
      this.#renderFooter();
    });
  }

  /** Offer older versions, or explain where the history ends. */
  #renderFooter() {
    const more = h("button", { type: "button", on: { click: () => this.#more() } }, "Show older versions");
    if (!this.isAll) {
      fill(this.end, more);
      return;
    }
    const { revision, time } = this.oldest;
    const when = time ? ` (${formatTime(time)})` : "";
    const isCompacted = revision > 1;
    const remains = this.versions.filter((version) => version.revision < revision).length > 1 ? "a policy retains the versions shown" : "only the last value before it remains";
    fill(this.end, isCompacted ? h("p.quiet", {}, `History before revision ${count(revision)}${when} was compacted; ${remains}.`, keepHistoryAdvice()) : null);
  }

  #row(version, index, isOpen) {
    const { revision, time, value } = version;
    const isNow = this.current()?.modRevision === revision;
    const when = relativeTime(time);
    const before = this.versions[index + 1];
    const retyped = value && before?.value && typeChange(before.type, version.type);
    const what = h("span.what", {}, this.#summary(value, before, Boolean(retyped)), " ", retyped ? h("span.warning", {}, retyped) : null, author(version));
    const summary = [h("span.revision", {}, `Revision ${count(revision)}`), when, what, isNow ? h("span.now", {}, "current") : null];
    const details = lazyDetails(summary, async () => this.#opened(version, index));
    details.dataset.revision = revision;
    details.open = isOpen;
    return h("li", {}, details);
  }

  #summary(value, before, isRetyped) {
    if (!value) return h("strong", {}, "Deleted");
    return this.isMasked() ? mask() : shortDiff(before?.value ?? null, value, isRetyped);
  }

  /** Show a version alone, or diff it against the previous or current one. */
  #opened(version, index) {
    const { revision, value } = version;
    const now = this.current();
    const before = this.versions[index + 1];
    const views = { before: ["Diff", () => this.#change(before, value)] };
    if (now?.modRevision !== revision) views.now = ["Compare with current", () => valueDiff(value, now?.value ?? null)];
    if (value) views.value = [this.isMasked(value) ? "Value" : `Value (${size(value.length)})`, () => showValue(value, { label: `Value at revision ${revision}` })];
    const content = h("div");
    const buttons = Object.entries(views).map(([name, [text]]) =>
      h("button.small", { type: "button", data: { view: name }, on: { click: () => choose(name) } }, text),
    );
    const choose = (name) => {
      for (const button of buttons) button.setAttribute("aria-pressed", String(button.dataset.view === name));
      const [, view] = views[name];
      // A diff masks private keys itself, and shows the changes beside them.
      fill(content, this.isMasked(name === "value" ? value : null) ? revealable(view) : view());
    };
    const latest = now && this.versions[0];
    const canRestore = this.restore && value && !(now && equal(now.value, value) && latest.hint === version.hint);
    const restore = canRestore ? h("button.small", { type: "button", on: { click: () => this.restore(version, latest) } }, "Restore…") : null;
    choose("before");
    return h("div.version", {}, h("div.buttons", {}, h("div.choice", { role: "group", "aria-label": "Show" }, buttons), restore), content);
  }

  #change(before, value) {
    if (before || this.isAll) return valueDiff(before?.value ?? null, value);
    return h("p.quiet", {}, "Show older versions to see what changed here.");
  }
}
