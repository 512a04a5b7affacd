// The consequences of an action, which the node computes with the same code as the command line.
//
// An action is {path, json} for the /v3 call that is about to be made, or {request} for a change to keys.

import { reasonOf, reworded } from "../lib/advice.js";
import { fromBase64 } from "../lib/bytes.js";
import { planChange } from "../lib/change.js";
import { fill, h } from "../lib/dom.js";
import { ApiError, fetchJson } from "../lib/http.js";
import { skippedList } from "./bulk/preview.js";
import { confirm } from "./dialog.js";
import { errorBox } from "./notice.js";
import { violationList } from "./violations.js";

const CHECK_MS = 12000;
/** The dialogs that confirm a change have controls for these. */
const ASKED_KINDS = ["rollout", "aborts_rollout", "message_required", "rollout_required", "conflict"];
/** The statuses with which the node rejects a change, as opposed to failing to check it. */
const REJECTING = [400, 403, 409, 412, 413, 422];

function warningList(warnings) {
  const list = h("ul.violations", { "aria-label": "Warnings" }, warnings.map((warning) => h("li", {}, reworded(warning))));
  return warnings.length ? h("div.problem.warning", {}, h("strong", {}, "Warning"), list) : null;
}

const warningsOf = ({ notices }) => notices.filter(({ level, kind }) => level === "warning" && !ASKED_KINDS.includes(kind)).map(({ text }) => text);

/** Render the notices of a dry run. */
export function planNotices(plan) {
  // The summary of access, which the node adds, includes the gateway's notes.
  const { info = [], note = [] } = Object.groupBy(plan.notices.filter(({ kind }) => kind !== "gateway"), ({ level }) => level);
  const notes = note.map(({ kind, text }) => h("p", {}, reworded(kind === "access" ? `This ${text}.` : text)));
  return [skippedList("Omitted", info.map(({ text }) => reworded(text))), notes, warningList(warningsOf(plan))];
}

/** Render why a check rejects a plan; null if none does. */
export function rejectionBox(rejection) {
  if (!rejection) return null;
  const { violations = [] } = rejection;
  if (violations.length) return violationList("This change is rejected, because it violates a policy", { violations: violations.map((each) => ({ ...each, key: fromBase64(each.key ?? "") })) });
  return errorBox({ message: "This change is rejected", detail: reasonOf(rejection) });
}

async function check({ request, path, json }, signal) {
  if (request) return planChange(request, signal);
  const { summary, warnings, rejection } = await fetchJson("POST", `/ui/consequences/${path}`, { json, reads: true, signal });
  return { notices: [...summary.map((text) => ({ level: "note", kind: "access", text })), ...warnings.map((text) => ({ level: "warning", text }))], rejection: rejection && { message: rejection } };
}

/**
 * Ask the node for the consequences of an action, unless it has the `plan` of a dry run already.
 * @returns {{element, warned, rejection}} `element` shows them once they arrive; `warned` resolves to whether there is
 *     a warning or a rejection, and `rejection` to the latter
 */
export function consequences(action) {
  const element = h("div.consequences", { "aria-live": "polite" }, h("p.quiet", {}, "Checking the consequences…"));
  const checked = (action.plan ? Promise.resolve(action.plan) : check(action, AbortSignal.timeout(CHECK_MS))).catch((error) => {
    if (action.request && REJECTING.includes(error.status)) return { notices: [], rejection: { kind: error.kind, message: error.serverMessage || error.message, hint: error.hint } };
    return { notices: [{ level: "warning", text: `cannot check the consequences: ${error.detail || error.message}` }] };
  });
  const warned = checked.then((plan) => {
    fill(element, planNotices(plan), rejectionBox(plan.rejection));
    return warningsOf(plan).length > 0 || Boolean(plan.rejection);
  });
  return { element, warned, rejection: checked.then(({ rejection }) => rejection) };
}

/** Ask for confirmation with the consequences of an action above `content`. */
export function confirmAction(action, title, content, label, { danger = true } = {}) {
  const { element, warned } = consequences(action);
  return confirm(title, [element, content], label, { danger, warned });
}

/** Ask for confirmation only if an action has warnings; return true to proceed, and throw if it is rejected. */
export async function confirmIfWarned(action, title, label) {
  const { element, warned, rejection } = consequences(action);
  const place = location.hash;
  if (await rejection) throw new ApiError(400, { title: "Nothing was changed", detail: reasonOf(await rejection) });
  if (!(await warned)) return true;
  return location.hash === place && !document.querySelector("dialog[open]") && confirm(title, element, label, { danger: true });
}
