// A live-updating table. On narrow screens each row becomes a card.

import { fill, h } from "../lib/dom.js";

const FOCUSABLE = "a, button, summary, input, select";
const WHOLE_MAX = 40;

/**
 * Create a table, which is hidden until it has rows.
 * @param {string} label the accessible name
 * @param {Array<string>} columns the headings; an empty one marks the actions column
 * @returns {{element: Element, show: function(Array<{id, signature, cells}>)}} `cells` builds a row's cells. A row with
 *     an unchanged `signature` keeps its element, and with it focus and selection.
 */
export function table(label, columns) {
  const body = h("tbody", { role: "rowgroup" });
  // Roles are explicit because browsers drop table semantics when CSS changes `display`.
  const head = columns.map((title) => h("th", { role: "columnheader", scope: "col" }, title || h("span.spoken", {}, "Actions")));
  const element = h(
    "table.cards-when-narrow",
    { role: "table", "aria-label": label, hidden: true },
    h("thead", { role: "rowgroup" }, h("tr", { role: "row" }, head)),
    body,
  );
  let known = new Map();

  const make = (cells) =>
    h(
      "tr",
      { role: "row" },
      cells.map((cell, at) => h(cell === null ? "td.blank" : "td", { role: "cell", data: { title: columns[at] } }, h("div", {}, cell))),
    );

  function show(rows) {
    const focus = focusIn(known);
    element.hidden = !rows.length;
    const before = known;
    known = new Map();
    for (const { id, signature, cells } of rows) {
      const old = before.get(id);
      known.set(id, old?.signature === signature ? old : { signature, element: make(cells()) });
    }
    fill(body, Array.from(known.values(), (row) => row.element));
    if (focus && !focus.element.isConnected) inRow(known, focus.id)[focus.at]?.focus();
  }

  return { element, show };
}

const inRow = (rows, id) => Array.from(rows.get(id)?.element.querySelectorAll(FOCUSABLE) ?? []);

/** Locate the focused control by row and index; null if focus is outside the table. */
function focusIn(rows) {
  const element = document.activeElement;
  for (const [id, row] of rows) {
    if (row.element.contains(element)) return { element, id, at: inRow(rows, id).indexOf(element) };
  }
  return null;
}

/** Keep a string on one line unless it is very long. */
export const noWrap = (text) => h(text.length <= WHOLE_MAX ? "span.one-line" : "span", {}, text);

/** Render the placeholder for an empty table. */
export function emptyState(...label) {
  return h("div.nothing", {}, label);
}

/** Render pagination links. Each is [text, href], and is disabled without an href. */
export function pagination(label, back, next) {
  const turn = ([text, href]) =>
    href ? h("a.button.small", { href }, text) : h("button.small", { type: "button", disabled: true }, text);
  return h("div.turner", { role: "navigation", "aria-label": "Pages" }, turn(back), h("span.quiet", {}, label), turn(next));
}

/** Render a label behind a colored dot. The tone is "good", "warning", "bad" or "quiet". */
export const lamp = (tone, ...label) => h(`span.lamp.${tone}`, {}, h("span", {}, label));
