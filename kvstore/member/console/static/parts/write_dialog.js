// The confirmation of a change to keys, which is then written directly or rolled out.

import { fill, h } from "../lib/dom.js";
import { newRolloutId, startRollout } from "../lib/rollouts.js";
import { link, navigate } from "../lib/router.js";
import { consequences, keyChanges, prefixDeletion } from "./consequences.js";
import { showDialog } from "./dialog.js";
import { notify } from "./notice.js";
import { WriteMethod } from "./write_method.js";

/**
 * Ask how to apply a change. If the user starts a rollout, open the Rollouts screen.
 * @param {Array<object>} entries see lib/plan.js
 * @param {object} options `title`; `content`; `label` names a direct write; `danger`; `message`: a `messageField`;
 *     `policies`; `signal`; `range`: the prefix, if a direct write deletes all of it; `onlyIfNeeded`: skip the dialog
 *     if there is no warning and no choice; `onRollout` is called before leaving the screen; `planned`: the node has
 *     planned the change and reported its consequences, and `planned.start` rolls it out to `planned.prefix`;
 *     `check`: a pending `typeCheck`
 * @returns {Promise<{message, emergency}|null>} the options of a direct write; null if the caller must not write
 */
export async function confirmWrite(entries, { title, content, label, danger = false, message, policies, signal, range, onlyIfNeeded, onRollout, planned, check }) {
  const method = new WriteMethod(entries, { policies, range, onChange: showChoice });
  const effects = consequences(planned ? null : range ? prefixDeletion(range) : keyChanges(entries));
  const warned = Promise.all([effects.warned, check?.warned, method.check().finally(showChoice)]).then((each) => each.includes(true));
  const text = h("span");
  const start = planned?.start ?? ((settings, options) => startRollout(method.prefix, entries, settings, options));
  const id = newRolloutId();

  function showChoice() {
    const rollOut = method.rule?.requireApproval ? "Request approval" : "Start rollout";
    fill(text, { direct: label, rollout: rollOut, emergency: `${label} in an emergency` }[method.value]);
    text.closest("button")?.toggleAttribute("disabled", method.isBlocked);
    message.requireForEmergency(method.value === "emergency");
  }

  async function run() {
    if (method.value !== "rollout") return { message: message.value(), emergency: method.value === "emergency" };
    const rollout = await start({ id, ...method.settings() }, { message: message.value(), signal });
    notify(rollout.state === "awaiting_approval" || method.rule?.requireApproval ? "The rollout awaits approval" : "The rollout has started");
    for (const warning of rollout.warnings ?? []) notify(`Warning: ${warning}`, { sticky: true });
    onRollout?.();
    navigate(link("rollouts", planned?.prefix ?? method.prefix));
    return null;
  }

  if (onlyIfNeeded) {
    if (!(await warned) && !method.isOffered) return run();
    if (signal.aborted || document.querySelector("dialog[open]")) return null;
    danger ||= await warned;
  }
  const chosen = showDialog(title, [effects.element, check?.element, content, method.element, message.element], [{ text, run, danger }], "Cancel", onlyIfNeeded ? null : warned);
  showChoice();
  if (!danger) message.input.focus();
  const write = await chosen;
  message.requireForEmergency(false);
  return write ?? null;
}
