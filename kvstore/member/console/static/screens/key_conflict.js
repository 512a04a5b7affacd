// Conflict resolution for concurrent edits of a value.

import { bytesOf, textOf } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { restoreLineEndings, toLf } from "../parts/line_endings.js";
import { escapeInvisible } from "../parts/invisible.js";
import { merge } from "../parts/merge.js";
import { valueDiff } from "../parts/value_diff.js";

const CHOICE_LENGTH_MAX = 2000;

/**
 * @param {object} changes `base`: the value when editing began, or null; `mine`: the edited value; `theirs`: the
 *     current item, or null if it was deleted; `heading` replaces the default; `decided` is called after each choice
 * @returns {{element, open: function(): number, value: function(): ?Uint8Array}} `open` counts the unresolved
 *     conflicts; `value` returns null until there are none
 */
export function conflictView({ base, mine, theirs, heading, decided }) {
  const strings = theirs ? [base ?? new Uint8Array(), mine, theirs.value].map(textOf) : [null];
  const isText = !strings.includes(null);
  const whole = theirs ? { mine, theirs: theirs.value } : { result: mine };
  const parts = isText ? merge(...strings.map(toLf)) : [whole];
  const conflicts = parts.filter(({ result }) => !result);
  const open = () => conflicts.filter(({ result }) => !result).length;
  const value = () => {
    if (open()) return null;
    return isText ? bytesOf(restoreLineEndings(strings[2], parts.flatMap(({ result }) => result).join("\n"))) : parts[0].result;
  };
  const title = theirs ? `Another client changed this key at revision ${count(theirs.modRevision)}` : "Another client deleted this key";
  const column = (name, after) => h("section", {}, h("h3", {}, name), valueDiff(base, after));
  const element = h(
    "section.conflict",
    { "aria-labelledby": "conflict" },
    h("h2", { id: "conflict" }, heading ?? title),
    h("div.sides", {}, column("Their change", theirs?.value ?? null), column("Your change", mine)),
    h("p", {}, advice(theirs, isText, conflicts.length)),
    conflicts.map((conflict, index) => question(conflict, index, decided)),
  );
  return { element, open, value };
}

function advice(theirs, isText, conflicts) {
  if (!theirs) return "The key no longer exists. You can recreate it with your value.";
  if (!isText) return "Binary values cannot be merged. Choose which one to keep.";
  if (!conflicts) return "The changes merge cleanly. Saving keeps both.";
  return `You both changed the same or adjacent lines in ${plural(conflicts, "place")}. All other changes are kept.`;
}

/** Render the choices for one conflict, with none preselected. */
function question(conflict, index, decided) {
  const option = (name, label) => {
    const choose = () => {
      conflict.result = conflict[name];
      decided();
    };
    const radio = h("input", { type: "radio", name: `conflict-${index}`, on: { change: choose } });
    return h("label.inline", {}, radio, h("span", {}, h("strong", {}, label), name === "both" && !conflict.isAdjacent ? null : [" ", linesShown(conflict[name])]));
  };
  const both = conflict.both ? option("both", conflict.isAdjacent ? "Both" : "Both, theirs first") : null;
  return h("fieldset", {}, h("legend", {}, `Conflict ${index + 1}`), option("mine", "Yours"), option("theirs", "Theirs"), both);
}

function linesShown(lines) {
  if (!Array.isArray(lines)) return null;
  const text = lines.join("\n");
  if (!text) return h("span.quiet", {}, lines.length ? "an empty line" : "deleted");
  return h("code", {}, escapeInvisible(text.slice(0, CHOICE_LENGTH_MAX)), text.length > CHOICE_LENGTH_MAX ? " …" : "");
}
