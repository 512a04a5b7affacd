// The form to review, confirm and apply a plan.

import { printable } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { kindOf, validatePlan } from "../lib/plan.js";
import { messageField } from "./message_field.js";
import { attempt } from "./notice.js";
import { fitsOneTransaction, runPlan, splitWarning } from "./plan_run.js";
import { planView } from "./plan_view.js";
import { spanningWarning, violationList } from "./violations.js";
import { confirmWrite } from "./write_dialog.js";

const UNCONFIRMED_DELETIONS_MAX = 10;
const ATOMIC = "The changes are applied atomically. If any of these keys has changed since the preview, nothing is written.";
const IN_PARTS = "This takes several transactions, and stops at the first key that has changed since the preview.";
const SKIPPING = "Keys that have changed since the preview are skipped and listed. This can take several transactions.";

/** A field in which the prefix must be typed before many keys are deleted; null for a few. */
export function typedConfirmation(prefix, deletions) {
  if (deletions <= UNCONFIRMED_DELETIONS_MAX) return null;
  const requested = printable(prefix) || "all keys";
  const check = (event) => event.target.setCustomValidity(event.target.value === requested ? "" : `Type ${requested} to confirm`);
  const input = h("input.mono", { name: "again", required: true, autocomplete: "off", spellcheck: "false", autocapitalize: "none", on: { input: check } });
  return h("label", {}, "To confirm, type ", h("span.mono", {}, requested), input);
}

const deletionsIn = (entries) => entries.filter((entry) => kindOf(entry) === "deleted").length;

/** Name an action. Deleted keys never count as imported or restored. */
function labelOf(verb, entries) {
  const deletions = deletionsIn(entries);
  const writes = `${verb} ${plural(entries.length - deletions, "key")}`;
  if (!deletions) return writes;
  return deletions === entries.length ? `Delete ${plural(deletions, "key")}` : `${writes} and delete ${plural(deletions, "key")}`;
}

/**
 * @param {Array<object>} entries at least one; see lib/plan.js
 * @param {object} options `verb` labels the button; `prefix` must be typed to confirm many deletions; `about`
 *     summarizes the selected entries; `refresh` rebuilds the plan; `runAll`, if given, deletes the whole prefix in one
 *     request and receives the element to report into and the result of `confirmWrite`; `policies` covers all keys of the plan; for
 *     `detail`, see `planView`; for `skipsChanged`, see `executePlan`
 * @returns {Array<Element>}
 */
export function planForm(entries, { signal, verb, prefix, about, refresh, runAll, policies, detail, skipsChanged }) {
  const outcome = h("div", { "aria-live": "polite" });
  const warning = h("div");
  const button = h("button", { type: "button", on: { click: () => attempt(outcome, write) } });
  const view = planView(entries, { signal, policies, detail, onChoice: () => showChoice() });
  const isAll = (chosen) => Boolean(runAll) && chosen.length === entries.length;
  const isWhole = (chosen) => isAll(chosen) || fitsOneTransaction(chosen);

  function showChoice() {
    const chosen = view.chosen();
    button.disabled = !chosen.length;
    button.className = deletionsIn(chosen) ? "danger" : "primary";
    fill(button, `${labelOf(verb, chosen)}…`);
    fill(warning, chosen.length && !isWhole(chosen) ? splitWarning(chosen) : null);
  }

  async function write() {
    const chosen = view.chosen();
    const whole = isWhole(chosen);
    button.disabled = true;
    const report = await policies.refresh().then(() => validatePlan(chosen, policies, signal)).finally(showChoice);
    // Editing the form above discards the plan.
    if (!button.isConnected) return;
    button.focus();
    if (report.violations.length) {
      fill(outcome, violationList("Nothing was written: fix or deselect the values that violate a policy", report));
      return;
    }
    const needsMessage = ({ key, removes }) => policies.requiresMessage(key) || (removes && policies.requiresMessage(removes.key));
    const message = messageField(isAll(chosen) ? policies.requiresMessageUnder(prefix) : chosen.some(needsMessage));
    const spanning = report.writes ? spanningWarning(report.writes, policies, signal) : h("p.quiet", {}, "The change is too large to check the rules that span keys.");
    const [label, deletions] = [labelOf(verb, chosen), deletionsIn(chosen)];
    const content = [about(chosen), spanning, typedConfirmation(prefix, deletions), h("p", {}, skipsChanged ? SKIPPING : whole ? ATOMIC : IN_PARTS)];
    const range = isAll(chosen) ? prefix : undefined;
    const direct = await confirmWrite(chosen, { title: `${label}?`, content, label, danger: deletions > 0, message, policies, signal, range });
    if (!direct) return;
    button.disabled = true;
    fill(warning);
    // The button stays disabled: the plan is outdated whether or not it completes.
    await (isAll(chosen) ? runAll(outcome, direct) : runPlan(outcome, chosen, { signal, whole, skipsChanged, ...direct, refresh }));
  }

  showChoice();
  return [h("div.buttons", {}, button), warning, outcome, view.element];
}
