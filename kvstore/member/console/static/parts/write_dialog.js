// The confirmation of a change to keys, which is then written directly or rolled out.

import { bytesField, fromBase64 } from "../lib/bytes.js";
import { batchOf, commitChange } from "../lib/change.js";
import { fill, h } from "../lib/dom.js";
import { newRolloutId, startRollout } from "../lib/rollouts.js";
import { link, navigate } from "../lib/router.js";
import { consequences } from "./consequences.js";
import { showDialog } from "./dialog.js";
import { notify } from "./notice.js";
import { dismissAtEnd } from "./rollout_notice.js";
import { WriteMethod } from "./write_method.js";

/**
 * Show the engine's notices about a change, and ask how to apply it. If the user starts a rollout, open the Rollouts screen.
 * @param {Array<object>} entries see lib/change.js
 * @param {object} options `request` makes the change, and is by default a batch of the entries; `plan`: its dry run, if
 *     that is known; `title`; `content`; `label` names a direct write; `danger`; `message`: a `messageField`; `policies`;
 *     `signal`; `range`: the prefix, if a direct write deletes all of it; `onlyIfNeeded`: skip the dialog if there is no
 *     warning and no choice; `onRollout` is called before leaving the screen
 * @returns {Promise<{message, emergency, force, unmask}|null>} the options of `commitChange`; null if the caller must not write
 */
export async function confirmWrite(entries, { request = batchOf(entries), plan, title, content, label, danger = false, message, policies, signal, range, onlyIfNeeded, onRollout }) {
  const method = new WriteMethod(entries, { policies, range, isSplit: plan?.transactions > 1, onChange: showChoice });
  const effects = consequences({ request, plan });
  const force = h("input", { type: "checkbox", name: "force", on: { change: showChoice } });
  const forceField = h("label.inline", { hidden: true }, force, "Force this change");
  const unmask = h("input", { type: "checkbox", name: "unmask", on: { change: showChoice } });
  const unmaskField = h("label.inline", { hidden: true }, unmask, "Unmask secrets");
  let isRejected = false;
  effects.rejection.then((rejection) => {
    isRejected = Boolean(rejection);
    forceField.hidden = !rejection?.is_forceable;
    unmaskField.hidden = !rejection?.needs_unmask;
    showChoice();
  });
  const warned = Promise.all([effects.warned, method.check().finally(showChoice)]).then((each) => each.includes(true));
  const text = h("span");
  const id = newRolloutId();

  function isOverridden() {
    const offered = [force, unmask].filter((box) => !box.parentElement.hidden);
    return offered.length > 0 && offered.every((box) => box.checked);
  }

  function showChoice() {
    const rollOut = method.rule?.requireApproval ? "Request approval" : "Start rollout";
    fill(text, { direct: label, rollout: rollOut, emergency: `${label} in an emergency` }[method.value]);
    text.closest("button")?.toggleAttribute("disabled", method.isBlocked || (isRejected && !isOverridden()));
    message.requireForEmergency(method.value === "emergency");
  }

  /** Start a rollout, and return its prefix and the warnings about it. */
  async function start(rollout, options) {
    if (request.batch) {
      const started = await startRollout(method.prefix, entries, rollout, options);
      return [bytesField(started, "prefix"), started.warnings ?? []];
    }
    const { prefix, notices = [] } = await commitChange({ ...request, rollout }, options);
    const shown = effects.element.textContent;
    return [prefix ? fromBase64(prefix) : method.prefix, notices.filter(({ level, text }) => level === "warning" && !shown.includes(text)).map(({ text }) => text)];
  }

  async function run() {
    const options = { message: message.value(), force: force.checked, unmask: unmask.checked };
    if (method.value !== "rollout") return { ...options, emergency: method.value === "emergency" };
    const [prefix, warnings] = await start({ id, ...method.settings() }, { ...options, signal });
    const started = notify(method.rule?.requireApproval ? "The rollout awaits approval" : "The rollout has started");
    dismissAtEnd(prefix, id, [started, ...warnings.map((warning) => notify(`Warning: ${warning}`, { sticky: true }))]);
    onRollout?.();
    navigate(link("rollouts", prefix));
    return null;
  }

  if (onlyIfNeeded) {
    if (!(await warned) && !method.isOffered) return run();
    if (signal.aborted || document.querySelector("dialog[open]")) return null;
    danger ||= await warned;
  }
  const chosen = showDialog(title, [effects.element, forceField, unmaskField, content, method.element, message.element], [{ text, run, danger }], "Cancel", onlyIfNeeded ? null : warned);
  showChoice();
  if (!danger) message.input.focus();
  const write = await chosen;
  message.requireForEmergency(false);
  return write ?? null;
}
