// The dialogs that approve, abort and resume a rollout.

import { bytesField, printable } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { duration, plural } from "../lib/format.js";
import { ApiError } from "../lib/http.js";
import { actOn, valuesOf } from "../lib/rollouts.js";
import { can, session } from "../lib/session.js";
import { command } from "../lib/snippets.js";
import { author } from "../parts/author.js";
import { readOnly } from "../parts/denied.js";
import { showDialog } from "../parts/dialog.js";
import { notify } from "../parts/notice.js";
import { prefixName } from "../parts/policy_summary.js";
import { changeDiff } from "../parts/rollout_change.js";

const REASON_LENGTH_MAX = 200;

const nameOf = (rollout) => prefixName(bytesField(rollout, "prefix"));

/** Describe the options that change how canaries are judged. */
export function healthNote({ no_health: isIgnored, ignore, require_traffic: isRequired }) {
  if (isIgnored) return " Health checks and failed requests are ignored.";
  return (ignore.length ? ` Ignored: ${ignore.join(", ")}.` : "") + (isRequired ? " Too little traffic rolls it back." : "");
}

export const hasNoSteps = ({ steps }) => steps[0] === "none";

/** Return the buttons for what the user may do with a rollout, and why the others are missing. */
export function actions(rollout, { signal, done }) {
  if (session.current.read_only) return readOnly();
  if (!rollout.changes.every((change) => can("write", bytesField(change, "key")))) {
    return h("p.quiet", {}, "To act on this rollout, you need write permission for every key that it changes.");
  }
  const button = (text, open, kind) => h(`button${kind}`, { type: "button", on: { click: () => open(rollout, signal).then(done) } }, text);
  const awaits = rollout.state === "awaiting_approval";
  const obstacle = awaits && approvalObstacle(rollout);
  return h(
    "div.buttons",
    {},
    awaits && !obstacle ? button("Review…", approve, ".primary") : null,
    rollout.state === "paused" ? button("Resume…", resume, ".primary") : null,
    button("Abort…", abort, ".danger"),
    obstacle ? h("span.quiet", {}, obstacle) : null,
  );
}

function approvalObstacle({ user, digest }) {
  if (!session.current.authentication) return "Approvals need authentication.";
  if (user === session.current.user) return "You started this rollout, so another user must approve it.";
  return digest ? "" : "To approve this rollout, you need read permission for every key that it changes.";
}

/** The diff and the digest come from one response, and the dialog never updates, so nothing unseen can be approved. */
function approve(rollout, signal) {
  const { changes, steps, bake_ms: bake, has_check: hasCheck, digest } = rollout;
  const row = (change) => {
    const kind = change.deleted ? "deleted" : valuesOf(change)[0] ? "changed" : "new";
    return h("section", {}, h("h3", {}, h("span.mono", {}, printable(bytesField(change, "key"))), h("span.quiet", {}, ` ${kind}`)), changeDiff(rollout, change, signal));
  };
  const plan = hasNoSteps(rollout) ? "The rollout is then committed immediately, without canaries." : `Steps: ${steps.join(", ")}. Each bakes for ${duration(bake / 1000)}.${healthNote(rollout)}`;
  const check = hasCheck ? "The author's command runs a check." : "No check runs.";
  const content = [h("p", {}, author(rollout)), h("p", {}, `Your approval covers exactly ${changes.length === 1 ? "this change" : `these ${plural(changes.length, "change")}`}. ${plan} ${check}`), changes.map(row)];
  const run = async () => {
    await actOn(rollout, { action: "approve", digest }, signal);
    notify("Approved");
  };
  return showDialog(`Approve the rollout to ${nameOf(rollout)}?`, h("div.review", { tabindex: "-1", autofocus: true }, content), [{ text: "Approve", run }]);
}

function abort(rollout, signal) {
  const reason = h("input", { name: "reason", maxlength: REASON_LENGTH_MAX, spellcheck: "true" });
  const now = h("input", { type: "checkbox", name: "now" });
  const content = [
    h("p", {}, "The stored values do not change. Canaries return to them, and those that restart take turns."),
    h("label", {}, "Reason", h("span.quiet", {}, " (optional)"), reason),
    rollout.state === "awaiting_approval" ? null : h("label.inline", {}, now, "Immediately: restart all canaries together, even if that interrupts the service"),
  ];
  const run = async () => {
    const fields = { action: "abort", reason: reason.value.trim().toWellFormed(), ...(now.checked && { now: true }) };
    const { state } = await actOn(rollout, fields, signal);
    if (state === "committed") throw new ApiError(409, { title: "The rollout was already committed", detail: "To undo it, restore the keys on the History screen." });
    notify(state === "aborted" ? "Aborted" : "The rollout was already rolled back");
  };
  return showDialog(`Abort the rollout to ${nameOf(rollout)}?`, content, [{ text: "Abort", run, danger: true }]);
}

function resume(rollout, signal) {
  const { has_check: hasCheck, by_leader: byLeader } = rollout;
  const check = [
    h("p", {}, "This rollout has a check, which members cannot run. To keep it, resume from a terminal:"),
    h("pre", {}, `${command("rollout resume", [], bytesField(rollout, "prefix"))} --check COMMAND`),
    h("label.inline", {}, h("input", { type: "checkbox", name: "no-check", required: true }), "Continue without the check"),
  ];
  const content = [h("p", {}, "The leader repeats the current step and finishes the rollout.", byLeader ? "" : " You become the author of the change."), hasCheck ? check : null];
  const run = async () => {
    const { state, reason } = await actOn(rollout, { action: "resume", no_check: hasCheck }, signal);
    if (state === "aborted" || state === "rolled_back") throw new ApiError(409, { title: "The rollout has already ended", detail: reason });
    notify("Resumed");
  };
  return showDialog(`Resume the rollout to ${nameOf(rollout)}?`, content, [{ text: "Resume", run }]);
}
