// One-line summaries of what changed in a value.

import { equal, printable, textOf } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { plural, size } from "../lib/format.js";
import { anyPrivateKey } from "../lib/private_keys.js";
import { commonEnds, diffLines, runsOf } from "./diff.js";
import { mask } from "./secret.js";
import { asLines } from "./value_diff.js";

/** Larger values are described by their size only, since a list compares many values. */
const COMPARED_BYTES_MAX = 64 * 1024;
const EDITS_MAX = 60;
const SHOWN = 2;
const LENGTH_MAX = 60;
const CONTEXT_LENGTH = 20;

/** Flatten the start of a value, so that indentation and line breaks take no room. */
export function oneLine(bytes) {
  const text = textOf(bytes);
  return text === null || text.includes("\0") ? null : printable(text.trim().replace(/\s+/g, " "));
}

/**
 * Summarize a change. `before` is null if there is no previous value, and `after` for a deletion.
 * @param {boolean} isRetyped the caller shows a new type or position, so equal bytes are not the same value
 */
export function shortDiff(before, after, isRetyped = false) {
  return h("span.short-diff", {}, anyPrivateKey(before, after) ? mask() : summary(before, after, isRetyped));
}

function summary(before, after, isRetyped) {
  const values = [before, after].filter(Boolean);
  if (values.length === 2 && equal(before, after)) return isRetyped ? clip(oneLine(after) ?? "") : note("same value");
  const isBinary = values.some((bytes) => bytes.includes(0) || textOf(bytes) === null);
  if (isBinary || values.some(({ length }) => length > COMPARED_BYTES_MAX)) {
    return note(`${isBinary ? "binary, " : ""}${values.map(({ length }) => size(length)).join(" → ")}`);
  }
  if (values.length < 2) {
    const text = clip(oneLine(before ?? after), 0, 2 * LENGTH_MAX);
    return after ? added(text) : removed(text);
  }
  const pairs = changedLines(textOf(before), textOf(after));
  if (!pairs.length) return note("only formatting changed");
  const rest = pairs.length - SHOWN;
  return [pairs.slice(0, SHOWN).map((pair) => [h("span.edit", {}, edit(...pair)), " "]), rest > 0 ? note(`and ${plural(rest, "more line")}`) : null];
}

/** Return the changed lines as [before, after], where either may be undefined. JSON has one value per line. */
function changedLines(before, after) {
  const json = [before, after].map(asLines);
  const lines = json.every(Boolean)
    ? json.map((text) => text.split("\n").map((line) => line.replace(/,$/, "")))
    : [before, after].map((text) => text.replace(/\r?\n$/, "").split(/\r?\n/));
  return runsOf(diffLines(...lines, EDITS_MAX))
    .filter(({ isSame }) => !isSame)
    .flatMap((run) => {
      const [old, now] = ["removed", "added"].map((kind) => run.lines.filter((line) => line.kind === kind).map(({ text }) => text.trim()));
      return Array.from({ length: Math.max(old.length, now.length) }, (_, index) => [old[index], now[index]]);
    });
}

/** Render one changed line, with what both sides share shown once. */
function edit(before, after) {
  if (before === undefined) return added(clip(after));
  if (after === undefined) return removed(clip(before));
  if (before === after) return [clip(after), note(" (whitespace)")];
  const name = /^[^:=]{1,40}[:=]\s*/.exec(before)?.[0] ?? "";
  const shared = after.startsWith(name) ? name : "";
  const sides = [before, after].map((text) => text.slice(shared.length));
  const [common] = commonEnds(...sides);
  const start = sides.some(({ length }) => length > LENGTH_MAX) ? Math.max(0, common - CONTEXT_LENGTH) : 0;
  return [printable(shared), removed(clip(sides[0], start)), " → ", added(clip(sides[1], start))];
}

function clip(text, start = 0, length = LENGTH_MAX) {
  // Drop half of a surrogate pair at either end.
  const part = text.slice(start, start + length).replace(/^[\udc00-\udfff]|[\ud800-\udbff]$/g, "");
  return `${start ? "…" : ""}${printable(part)}${text.length > start + length ? "…" : ""}` || "(empty)";
}

const note = (text) => h("span.quiet", {}, text);
const added = (text) => h("ins", {}, text);
const removed = (text) => h("del", {}, text);
