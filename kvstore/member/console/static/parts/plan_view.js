// A key-by-key preview of a plan, with checkboxes to select keys.

import { equal, printable } from "../lib/bytes.js";
import { kindOf } from "../lib/change.js";
import { fill, h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { hintChange, withType } from "../lib/hints.js";
import { nameOf } from "../lib/listing.js";
import { link } from "../lib/router.js";
import { get } from "../lib/store.js";
import { markedType, subjectOf } from "../lib/type_markers.js";
import { pagedList } from "./paged_list.js";
import { expandButton } from "./disclosure.js";
import { maskIfSecret } from "./secret.js";
import { valueDiff } from "./value_diff.js";

const TONES = { new: "good", changed: "warning", deleted: "bad" };
const WORDS = { new: "new", changed: "overwritten", deleted: "deleted" };

export const badge = (kind, labels = kind) => h(`span.badge.${TONES[kind]}`, {}, labels);

/** Mark a plan's row that overwrites or deletes a secret; null for any other. */
export const secretBadge = ({ key, before }, policies) => (before && policies.isSecret(key, before.value) ? [" ", h("span.badge.bad", {}, "secret")] : null);

/** Summarize a plan, as in "2 new, 1 overwritten". */
export function tally(entries, labels = WORDS) {
  return Object.entries(labels)
    .map(([kind, word]) => [entries.filter((entry) => kindOf(entry) === kind).length, word])
    .filter(([number]) => number)
    .map(([number, word]) => `${count(number)} ${word}`)
    .join(", ");
}

/**
 * Render a plan as a list.
 * @param {Array<object>} entries see lib/change.js
 * @param {object} options `policies`; `chooses`: show checkboxes; `onChoice` is called when the selection changes;
 *     `detail` builds an extra line for an entry
 * @returns {{element: Element, chosen: function(): Array<object>}}
 */
export function planView(entries, { signal, policies, detail, chooses = true, onChoice = () => {} }) {
  const deselected = new Set(entries.filter(({ isOptIn }) => isOptIn));
  const boxes = new WeakMap();
  const list = pagedList((entry) => planRow(entry, { signal, policies, detail, box: chooses ? box(entry) : null }), "Planned changes");
  const number = h("span.quiet", { role: "status" });
  const filter = h("input", { type: "search", "aria-label": "Filter keys", placeholder: "Filter keys", on: { input: () => draw() } });

  function box(entry) {
    const change = (event) => {
      if (event.target.checked) deselected.delete(entry);
      else deselected.add(entry);
      selectionChanged();
    };
    const created = h("input", { type: "checkbox", checked: !deselected.has(entry), "aria-label": `Select ${printable(entry.key)}`, on: { change } });
    boxes.set(entry, created);
    return created;
  }

  function choose(isChosen) {
    for (const entry of list.items.filter(({ isOptIn }) => !(isChosen && isOptIn))) {
      if (isChosen) deselected.delete(entry);
      else deselected.add(entry);
      if (boxes.has(entry)) boxes.get(entry).checked = isChosen;
    }
    selectionChanged();
  }

  const showCount = () => fill(number, `${count(entries.length - deselected.size)} of ${plural(entries.length, "key")} selected`);

  function selectionChanged() {
    showCount();
    onChoice();
  }

  function draw() {
    const text = filter.value.toLowerCase();
    list.show(text ? entries.filter(({ key }) => printable(key).toLowerCase().includes(text)) : entries);
  }

  const button = (text, isChosen) => h("button.small", { type: "button", on: { click: () => choose(isChosen) } }, text);
  const bar = h("div.buttons", {}, filter, chooses ? [button("Select all", true), button("Deselect all", false), number] : null);
  draw();
  showCount();
  return {
    element: h("div", {}, entries.length > 1 ? bar : null, list.element),
    chosen: () => entries.filter((entry) => !deselected.has(entry)),
  };
}

function planRow(entry, { signal, policies, detail, box }) {
  const kind = kindOf(entry);
  const from = entry.source ? [h("span.quiet", {}, " from "), h("span.mono.name", {}, printable(entry.source))] : null;
  const { button, body } = expandButton(kind === "changed" ? "Diff" : "Value", () => difference(entry, policies, signal));
  const name = h("a.mono.name", { href: link("key", entry.key) }, printable(entry.key));
  return h(
    "li",
    {},
    h("span", {}, box, box ? " " : null, badge(kind, WORDS[kind]), " ", name, from, secretBadge(entry, policies)),
    h("span.quiet.aside", {}, hintNote(entry), " ", button),
    detail ? h("div.whole", {}, detail(entry)) : null,
    body,
  );
}

/** Describe how an entry changes its key's type or position; an empty string if it does not. */
export function hintNote({ key, before, after, linked = [] }) {
  if (!before || !after) return "";
  // A type marker overrides the type of a hint.
  const markers = linked.filter((each) => subjectOf(each.key) === nameOf(key));
  const typed = (hint, marker) => (marker ? withType(hint, markedType(marker.key)) : hint);
  const old = before.hint ?? "";
  const hints = [typed(old, markers.find((each) => !each.after)), typed(after.hint ?? old, markers.find((each) => each.after))];
  return hintChange(...hints, equal(before.value, after.value));
}

async function difference({ key, before, after, source = key }, policies, signal) {
  // A deletion lists its keys without their values.
  const old = before && (before.value ?? (await get(key, { signal }))?.value);
  return maskIfSecret(policies, [key, source], valueDiff(old ?? null, after?.value ?? null));
}
