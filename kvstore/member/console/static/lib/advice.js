// The console's advice for each kind of error; see docs/reference/errors.md.
//
// The advice of the server names flags, commands and headers. It keeps that apart from the cause (`KvError.advise`), so
// the console shows the cause with the advice below. Warnings, stored rollback reasons and the errors of a plan are plain
// text, so their advice is reworded.

const REJECTED = "This change is rejected";
const FORCE = "To write it anyway, select “Force this change”.";
const UNMASK = "To store the values unmasked, select “Unmask secrets”.";

/**
 * The title and the advice. They replace the server's title and hint, except that the hint of a denial names its cause.
 * @type {Record<string, [string, string]>}
 */
const ADVICE = {
  permission_denied: ["You do not have permission", "The Access screen lists your permissions, and an administrator can grant more."],
  root_required: ["Only root may do this", "Ask an administrator."],
  wrong_type: [REJECTED, "Correct the value, or change the Type field in the key's editor."],
  keys_changed: ["The keys have changed", "Review the change again to see the current values."],
  precondition_failed: ["The keys have changed", "Review the change again to see the current values."],
  contended: ["The keys keep changing", "Try again."],
  check_timed_out: ["The check took too long", "Try again, which continues the check."],
  message_required: [REJECTED, "Enter one in the Message field."],
  rollout_required: [REJECTED, "Review the change again, and choose “Start a rollout”."],
  rollout_in_progress: [REJECTED, "The Rollouts screen shows that rollout."],
  lease_in_rollout: [REJECTED, "Choose “Write directly”."],
  cannot_revert: ["This revision cannot be undone", "To return its keys to an earlier revision, use “Restore a past state” on the History screen."],
  deletes_all: [REJECTED, "To delete all the keys, choose Delete in the prefix's menu."],
  target_exists: ["The target already has these keys", "Select Overwrite, or choose another name."],
  prefix_quota_exceeded: [REJECTED, "Delete unneeded keys, or have the quota raised on the Policies screen. History counts until it is discarded."],
  team_limit_exceeded: [REJECTED, "Root can raise the limit."],
  compacted: ["The revision has been compacted", "Choose a later revision."],
  future_revision: ["There is no such revision yet", "Choose an earlier revision."],
  response_too_large: ["The response is too large", "Choose a longer prefix."],
};

/**
 * Advice for commands in plain text, and its equivalent here. See tests/e2e/console/test_advice.py.
 * @type {Array<[RegExp, string]>}
 */
const REWORDINGS = [
  [/run as root or its admin: kvstore policy set (.+?) --secret/g, "root or its admin can add a secret policy on $1 under Policies"],
  [/first run: kvstore del .+/g, "delete that secret first"],
  [/use 'kvstore put' or 'kvstore edit' on /g, "edit the key "],
  [/ && kvstore put (.+?) ''/g, " and one named $1"],
  [/: kvstore put (.+?) ''/g, " with an empty key named $1"],
  [/with `kvstore service add .+? --optional .+?`/g, "under “Edit definition”"],
  [/export them with 'kvstore export --reveal'/g, "select “Reveal” when you export them"],
  [/reach it on --listen-public/g, "reach it on a gateway's public address"],
  [/only, use by_name: true/g, "only, leave the host and the path empty (by_name: true)"],
  [/use 'kvstore cp --prefix'/g, "choose Copy in the prefix's menu"],
  [/run 'kvstore policy set PREFIX --require-message' for each/g, "edit each of those policies"],
  [/repeat --keep-history for each/g, "set a limit in each of those policies"],
  [/bypass it with --emergency/g, "bypass it as an emergency change"],
  [/\(if intended, use --ignore (\w+)\)/g, "(if intended, select “Ignore $1” when you start the rollout)"],
  [/, and --require-traffic is set/g, ", and the rollout requires traffic"],
];

/**
 * Replace the flags and commands that a server message advises with the console's controls.
 * @param {string} text
 */
export const reworded = (text) => REWORDINGS.reduce((result, [advice, here]) => result.replace(advice, here), text);

/**
 * @typedef {object} Failure an error or a `Rejection`
 * @property {string} [kind]
 * @property {string} [message]
 * @property {string} [hint]
 * @property {boolean} [is_forceable]
 * @property {boolean} [needs_unmask]
 */

/**
 * Return the console's title for a kind of error; undefined if the server's title and advice fit.
 * @param {string} kind
 */
export const titleOf = (kind) => (Object.hasOwn(ADVICE, kind) ? ADVICE[kind][0] : undefined);

/**
 * Return the cause of a failure, and what to do about it.
 * @param {Failure} failure
 */
export function reasonOf({ kind = "", message = "", hint = "", is_forceable: isForceable, needs_unmask: needsUnmask }) {
  const isDenial = kind === "permission_denied";
  const cause = reworded(message).replace(isDenial ? /^etcdserver: permission denied(: )?/ : /^(kvstore|etcdserver): /, "");
  const advice = titleOf(kind) ? [isDenial && hint, ADVICE[kind][1]] : [hint];
  const parts = [cause, ...advice, isForceable && FORCE, needsUnmask && UNMASK].filter(Boolean).map(String);
  return parts.map((part, index) => (index < parts.length - 1 && !part.endsWith(".") ? `${part}.` : part)).join(" ");
}
