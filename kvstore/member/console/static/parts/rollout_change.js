// One change of a rollout: the stable value against the candidate.

import { equal } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { hintChange } from "../lib/hints.js";
import { revealChange, valuesOf } from "../lib/rollouts.js";
import { lazyDetails } from "./disclosure.js";
import { mask, revealable } from "./secret.js";
import { shortDiff } from "./short_diff.js";
import { showValue } from "./value.js";
import { valueDiff } from "./value_diff.js";

/** Render the diff of a change, behind a mask if it is secret. */
export function changeDiff(rollout, change, signal) {
  const diff = change.masked ? revealable(async () => difference(await revealChange(rollout, change, signal))) : difference(change);
  return h("div", {}, hintNote(change), diff);
}

/** Render a one-line summary of a change that expands to its diff. */
export function changeDetails(rollout, change, signal) {
  const summary = h("span.change-summary", {}, change.masked ? mask() : shortDiff(...valuesOf(change), Boolean(hintNote(change))), hintNote(change));
  return lazyDetails(summary, () => changeDiff(rollout, change, signal));
}

/** Say how a change alters an existing key's type or position; null if it does not. */
export function hintNote(change) {
  const [before, after] = valuesOf(change);
  const note = before && after && change.hint !== undefined && hintChange(change.old_hint ?? "", change.hint, !change.masked && equal(before, after));
  return note ? h("span.warning", {}, ` ${note}`) : null;
}

function difference(change) {
  const [before, after] = valuesOf(change);
  // A diff abbreviates long and binary values, so the exact candidate is always available.
  return h("div", {}, valueDiff(before, after), after && lazyDetails("Whole new value", () => showValue(after, { label: "New value" })));
}
