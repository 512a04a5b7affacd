// The form to review, confirm and apply a plan.

import { fromBase64, printable } from "../lib/bytes.js";
import { commitChange, kindOf, planChange, selecting } from "../lib/change.js";
import { fill, h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { keysOf } from "../lib/rollouts.js";
import { link } from "../lib/router.js";
import { skippedList } from "./bulk/preview.js";
import { messageField } from "./message_field.js";
import { attempt, errorBox } from "./notice.js";
import { planView, tally } from "./plan_view.js";
import { confirmWrite } from "./write_dialog.js";

const UNCONFIRMED_DELETIONS_MAX = 10;
const ATOMIC = "The changes are applied atomically. If any of these keys has changed since the preview, nothing is written.";

/** A field in which the prefix must be typed before many keys are deleted, or "all keys" are changed; null otherwise. */
export function typedConfirmation(prefix, deletions, { all_keys: isAllKeys } = {}) {
  if (deletions <= UNCONFIRMED_DELETIONS_MAX && !isAllKeys) return null;
  const requested = isAllKeys ? "all keys" : printable(prefix) || "delete";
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
 * @param {Array<object>} entries at least one; see lib/change.js
 * @param {object} options `request` is the one that was planned, or a function that returns it for the selected entries;
 *     `verb` labels the button; `prefix` must be typed to confirm many deletions; `about` summarizes the selected
 *     entries; `refresh` rebuilds the plan; `policies` covers all keys of the plan; for `detail` and `chooses`, see `planView`;
 *     `preview` replaces that view
 * @returns {Array<Element>}
 */
export function planForm(entries, { request: planned, signal, verb, prefix, about, refresh, policies, detail, chooses, preview }) {
  const outcome = h("div", { "aria-live": "polite" });
  const button = h("button", { type: "button", on: { click: () => attempt(outcome, write) } });
  const view = preview ?? planView(entries, { signal, policies, detail, chooses, onChoice: () => showChoice() });
  const retry = h("button", { type: "button", on: { click: refresh } }, "Preview again");

  function showChoice() {
    const chosen = view.chosen();
    button.disabled = !chosen.length;
    button.className = deletionsIn(chosen) ? "danger" : "primary";
    fill(button, `${labelOf(verb, chosen)}…`);
  }

  function showFailure(error, advice) {
    if (signal.aborted) throw error;
    fill(outcome, errorBox(error), advice, retry);
    return null;
  }

  async function write() {
    const chosen = view.chosen();
    const request = typeof planned === "function" ? planned(chosen) : selecting(planned, chosen);
    button.disabled = true;
    // The checks apply to the selection, as it is now.
    const [plan] = await Promise.all([planChange(request, signal).catch(showFailure), policies.refresh()]).finally(showChoice);
    // Editing the form above discards the plan.
    if (!plan || !button.isConnected) return;
    button.focus();
    const range = request.batch?.success[0].request_delete_range.range_end ? prefix : undefined;
    const message = messageField(range ? policies.requiresMessageUnder(range) : keysOf(chosen).some((key) => policies.requiresMessage(key)));
    const [label, deletions] = [labelOf(verb, chosen), deletionsIn(chosen)];
    const content = [about(chosen), typedConfirmation(prefix, deletions, request), plan.transactions > 1 ? splitWarning(plan) : h("p", {}, ATOMIC)];
    const direct = await confirmWrite(chosen, { request, plan, title: `${label}?`, content, label, danger: deletions > 0, message, policies, signal, range });
    if (!direct) return;
    // The button stays disabled: the plan is outdated whether or not it completes.
    button.disabled = true;
    fill(outcome, h("div.buttons", { role: "status" }, h("progress", { "aria-label": "Writing" }), "Writing"));
    const response = await commitChange(request, { ...direct, signal }).catch((error) => showFailure(error, undoAdvice(plan, "To finish, preview again. To undo any part that was written")));
    // A repeated request has planned only the remainder.
    if (response) fill(outcome, result(response, chosen, retry, undoAdvice(response.isRepeated ? plan : response, "To undo all of it")));
    outcome.scrollIntoView({ block: "nearest" });
  }

  showChoice();
  return [h("div.buttons", {}, button), outcome, view.element];
}

function splitWarning({ transactions }) {
  return h(
    "div.problem.warning",
    {},
    h("strong", {}, `Too large for one transaction: ${count(Number(transactions))} are needed`),
    h("p", {}, "Other clients may see partial results. To apply it atomically, select fewer keys."),
  );
}

/** Render the response to a batch whose conditions failed; null for any other. */
export function conflictBox({ result: batch }) {
  return batch && !batch.succeeded ? errorBox({ message: "Nothing was deleted: a key changed after the preview" }) : null;
}

/** Link to the state before a change of several transactions; null for any other change. */
function undoAdvice({ prefix = "", base_revision: before, transactions }, purpose) {
  const folder = fromBase64(prefix);
  const restore = h("a", { href: link("past", folder, { revision: before }) }, `return ${printable(folder) || "all keys"} to revision ${before}`);
  return transactions > 1 ? h("p", {}, `${purpose}, `, restore, ". That also undoes later changes there.") : null;
}

function result(response, entries, retry, undo) {
  const conflict = conflictBox(response);
  if (conflict) return [conflict, retry];
  const { revision, skipped = [] } = response;
  // A restore of all keys skips those that others keep writing.
  if (skipped.length) {
    const list = skippedList(`${plural(skipped.length, "key")} skipped because of a change since the preview`, skipped.map((key) => printable(fromBase64(key))));
    return h("div.problem.warning", { role: "alert" }, h("strong", {}, `Partly done at revision ${revision}`), list, undo, retry);
  }
  return h("div.problem.done", { role: "status" }, h("strong", {}, `Done: ${plural(entries.length, "key")} (${tally(entries)}) at revision ${revision}`), undo);
}
