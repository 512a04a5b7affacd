// Three-way line merge, matching kvstore/cli/keys/merge.py.

import { diffLines } from "./diff.js";

/**
 * Merge two edits of `base`. Overlapping or adjacent changes conflict unless they are identical.
 * @returns {Array<{result: string[]} | {mine: string[], theirs: string[], both?: string[], isAdjacent: boolean}>} the merged
 *     regions in order; conflicts have no `result`. If the changes are only adjacent, `both` applies each to its own lines
 */
export function merge(base, mine, theirs) {
  const lines = base.split("\n");
  const sides = [mine, theirs].map((text) => changesOf(lines, text.split("\n")));
  const parts = [];
  let index = 0;
  for (const { start, end } of regionsOf(sides.flat())) {
    const before = lines.slice(start, end);
    const inside = sides.map((changes) => changes.filter((one) => one.start >= start && one.end <= end));
    const [own, other] = inside.map((changes) => within(lines, changes, start, end));
    parts.push({ result: lines.slice(index, start) });
    if (isSame(other, before) || isSame(other, own)) parts.push({ result: own });
    else if (isSame(own, before)) parts.push({ result: other });
    else {
      const ordered = inside.flat().sort((one, next) => one.start - next.start || one.end - next.end);
      const isAdjacent = areDisjoint(ordered);
      const joined = own.length && other.length ? [...withoutEnd(other, end === lines.length), ...own] : undefined;
      parts.push({ mine: own, theirs: other, both: isAdjacent ? within(lines, ordered, start, end) : joined, isAdjacent });
    }
    index = end;
  }
  return [...parts, { result: lines.slice(index) }];
}

const isSame = (some, others) => some.length === others.length && some.every((line, index) => line === others[index]);

/** Check that no sorted change overlaps the previous one. Two insertions at one place have no order, so they do. */
const areDisjoint = (changes) => changes.slice(1).every(({ start, end }, index) => start >= changes[index].end && end > changes[index].start);

/** An empty last line only represents the trailing newline. */
const withoutEnd = (lines, isLast) => (isLast && lines.at(-1) === "" ? lines.slice(0, -1) : lines);

/** Return one side's changes, each of which replaces the lines in [start, end). */
function changesOf(base, side) {
  const collected = [];
  let index = 0;
  let change = null;
  for (const { kind, text } of diffLines(base, side)) {
    if (kind === "same") change = null;
    else if (!change) collected.push((change = { start: index, end: index, lines: [] }));
    if (kind === "added") change.lines.push(text);
    else index += 1;
    if (kind === "removed") change.end = index;
  }
  return collected;
}

/** Combine overlapping and adjacent changes into regions. */
function regionsOf(changes) {
  const regions = [];
  for (const { start, end } of changes.toSorted((one, other) => one.start - other.start)) {
    const last = regions.at(-1);
    if (last && start <= last.end) last.end = Math.max(last.end, end);
    else regions.push({ start, end });
  }
  return regions;
}

/** Return a region with some of its changes applied. */
function within(lines, changes, start, end) {
  const collected = [];
  let index = start;
  for (const change of changes) {
    collected.push(lines.slice(index, change.start), change.lines);
    index = change.end;
  }
  return [...collected, lines.slice(index, end)].flat();
}
