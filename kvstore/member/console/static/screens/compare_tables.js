// The Compare screen's tables, which show the values of two environments side by side.

import { bytesOf, equal, printable, textOf, toBase64 } from "../lib/bytes.js";
import { kindOf } from "../lib/change.js";
import { fill, h } from "../lib/dom.js";
import { count, size } from "../lib/format.js";
import { showMessage } from "../parts/dialog.js";
import { keyLink, propertyValue } from "../parts/origins.js";
import { badge, hintNote } from "../parts/plan_view.js";
import { mask } from "../parts/secret.js";
import { table } from "../parts/table.js";
import { valueDiff } from "../parts/value_diff.js";

/** @import { Entry, Message } from "../lib/change.js" */
/** @import { Environment } from "./compare.js" */

const PAGE_ROWS = 200;
const VALUE_LENGTH_MAX = 120;

const absent = () => h("span.quiet", {}, "not set");

/**
 * Show the changes of a promotion.
 * @param {Entry[]} entries
 * @param {Set<string>} masked keys, in base64
 * @param {Environment} source
 * @param {Environment} target
 */
export function planTable(entries, masked, source, target) {
  const start = bytesOf(target.folder).length;
  /** @param {Entry} entry */
  const row = (entry) => {
    const { key, before, after, change } = entry;
    const name = printable(key.subarray(start)) || "(the whole file)";
    const values = [after?.value, before?.value];
    const isMasked = masked.has(toBase64(key));
    const hasDiff = () => !isMasked && values.some((value) => value && !isShort(textOf(value))) && !(before && after && equal(before.value, after.value));
    const showDiff = () => showMessage(`Change to ${printable(key)}`, valueDiff(before?.value ?? null, after?.value ?? null));
    const cells = () => [
      h("span.mono", {}, name),
      ...values.map((value) => (!value ? absent() : isMasked ? mask() : storedValue(value))),
      [badge(kindOf(entry), change), h("div.quiet", {}, hintNote(/** @type {any} */ (entry))), hasDiff() ? h("button.small", { type: "button", "aria-label": `Diff of ${name}`, on: { click: showDiff } }, "Diff") : null],
    ];
    return { name, cells };
  };
  return sideBySide("Promoted differences", ["Key", "Change"], [source, target], entries.map(row));
}

/** @param {string | null} text */
const isShort = (text) => text !== null && text.length <= VALUE_LENGTH_MAX && !text.includes("\n");

/** @param {Uint8Array} value */
function storedValue(value) {
  const text = textOf(value);
  if (!text) return h("span.quiet", {}, text === null ? `binary, ${size(value.length)}` : "empty");
  return h("span.mono", {}, printable(text.slice(0, VALUE_LENGTH_MAX)), text.length > VALUE_LENGTH_MAX ? "…" : "");
}

/**
 * Show the differences of two merged documents, with the key that provides each value.
 * @param {Message[]} differences
 * @param {Environment} source
 * @param {Environment} target
 */
export function propertyTable(differences, source, target) {
  /** @param {Message | undefined} property */
  const side = (property) => (property ? [propertyValue({ value: property.value, masked: property.masked }), h("div.quiet", {}, keyLink(property.key))] : absent());
  /** @param {Message} difference */
  const row = ({ name, first, against }) => {
    const kind = (first ?? against).masked ? "secret" : first && against && first.type !== against.type ? "type" : "value";
    return { name: printable(name), cells: () => [h("span.mono", {}, printable(name)), side(first), side(against), h("span.quiet", {}, kind)] };
  };
  return sideBySide("Other differences", ["Property", "Difference"], [source, target], differences.map(row));
}

/**
 * Create a table that shows one page at first, with a filter if there are more.
 * @param {string} label
 * @param {string[]} titles those of the first and the last column
 * @param {Environment[]} environments
 * @param {Array<{name: string, cells: () => unknown[]}>} items
 */
function sideBySide(label, [first, last], environments, items) {
  const rows = table(label, [first, ...environments.map(({ name }) => printable(name)), last]);
  const headings = rows.element.querySelectorAll("th");
  environments.forEach(({ name, href }, index) => fill(headings[index + 1], h("a", { href }, printable(name))));
  const filter = h("input", { type: "search", "aria-label": `Filter ${label.toLowerCase()}`, placeholder: "Filter by name", hidden: items.length <= PAGE_ROWS, on: { input: show } });
  const more = h("button.small", { type: "button", on: { click: showMore } });
  let limit = PAGE_ROWS;

  function show() {
    const text = filter.value.toLowerCase();
    const matching = items.filter(({ name }) => name.toLowerCase().includes(text));
    rows.show(matching.slice(0, limit).map((item) => ({ id: item, signature: "", cells: item.cells })));
    more.hidden = matching.length <= limit;
    fill(more, `Show more (${count(matching.length - limit)} left)`);
  }

  function showMore() {
    limit *= 2;
    show();
  }

  show();
  return h("div.side-by-side", {}, filter, rows.element, more);
}
