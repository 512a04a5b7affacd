// Rollouts on the Instances screen: steps, canaries and candidate values.

import { reworded } from "../lib/advice.js";
import { bytesField, pathOf, printable } from "../lib/bytes.js";
import { fill, h, setText } from "../lib/dom.js";
import { count, duration, plural } from "../lib/format.js";
import { timeLeft } from "../lib/rollouts.js";
import { link } from "../lib/router.js";
import { author } from "../parts/author.js";
import { pagedList } from "../parts/paged_list.js";
import { prefixName } from "../parts/policy_summary.js";
import { relativeTime } from "../parts/relative_time.js";
import { changeDetails } from "../parts/rollout_change.js";
import { actions, hasNoSteps, healthNote } from "./instances_actions.js";

const RESULTS = { committed: ["good", "committed"], rolled_back: ["bad", "rolled back"], aborted: ["warning", "aborted"] };
const HOLDS = {
  awaiting_approval: ["Awaiting approval", "No instance sees this change until another user with write permission approves it."],
  paused: ["Paused", "The command that drove or checked this rollout has stopped. The canaries keep the candidates until you resume or abort it."],
};

/** Return a canary's state in the current step: "confirmed", "rejected" or "waiting". */
export function progressOf(instance, rollout) {
  if (instance.revision < rollout.revision || !instance.rollout.split(",").includes(rollout.id)) return "waiting";
  return instance.error ? "rejected" : "confirmed";
}

export class RolloutCard {
  /** @param {object} options `signal`; `done` is called after the user has acted on the rollout */
  constructor(rollout, options) {
    this.options = options;
    this.byline = h("p");
    this.remaining = h("span.quiet");
    this.progress = h("div", { role: "status" });
    this.actions = h("div.actions");
    this.changes = pagedList((change) => this.#changeRow(change), "Candidate values");
    const heading = `Rollout to ${prefixName(bytesField(rollout, "prefix"))}`;
    this.element = h("section.card.rollout", { "aria-label": heading }, h("header", {}, h("h2", {}, heading), this.remaining), this.byline, this.progress, this.changes.element, this.actions);
  }

  update(rollout, instances) {
    this.rollout = rollout;
    setText(this.remaining, rollout.state === "running" && rollout.step ? timeLeft(rollout) : "");
    const content = JSON.stringify([rollout.digest, rollout.changes.map(({ masked }) => masked)]);
    if (content !== this.content) this.changes.show(rollout.changes);
    this.content = content;
    const controls = JSON.stringify([content, rollout.state, rollout.has_check, rollout.user, rollout.approved_by]);
    if (controls !== this.controls) {
      fill(this.byline, author(rollout), approval(rollout));
      fill(this.actions, actions(rollout, this.options));
    }
    this.controls = controls;
    const live = new Map(instances.map((instance) => [instance.id, instance]));
    const states = rollout.canaries.map(({ id }) => (live.has(id) ? progressOf(live.get(id), rollout) : "not reporting"));
    const signature = JSON.stringify([rollout.state, rollout.revision, states]);
    if (signature !== this.signature) fill(this.progress, steps(rollout), canaryCounts(rollout, states), verdict(rollout), hold(rollout));
    this.signature = signature;
  }

  #changeRow(change) {
    const key = bytesField(change, "key");
    const name = h("a.mono.name", { href: link("key", key) }, printable(key));
    return h("li", {}, h("span", {}, name, change.deleted ? h("span.bad", {}, " will be deleted") : null), changeDetails(this.rollout, change, this.options.signal));
  }
}

export const approval = ({ approved_by: user }) => (user ? h("span.quiet", {}, ` (approved by ${printable(user)})`) : null);

/** Show the verdict and its counts, why the bake is extended, and which canaries were not judged. */
function verdict({ state, verdict: name, reason, waiting, unjudged }) {
  const isWithdrawn = state === "rolled_back" || state === "aborted";
  const label = state in RESULTS ? "Verdict" : "Verdict so far";
  return h(
    "div",
    {},
    name ? h("p", {}, `${label}: `, h("strong", {}, name), waiting ? `; ${printable(waiting)}` : "") : null,
    reason && !isWithdrawn ? h("p.quiet", {}, printable(reworded(reason))) : null,
    unjudged ? h("p.warning", {}, `Warning: ${printable(unjudged)}`) : null,
  );
}

function hold({ state }) {
  const [title, text] = HOLDS[state] ?? [];
  return title && h("div.problem.warning", {}, h("strong", {}, title), h("p", {}, text));
}

function steps(rollout) {
  const { step } = rollout;
  const sizes = hasNoSteps(rollout) ? [] : rollout.steps;
  const item = (text, number) =>
    h(`li${number < step ? ".finished" : ""}`, { "aria-current": number === step ? "step" : null }, number < step ? "✓ " : "", text.endsWith("%") ? text : plural(Number(text), "instance"));
  return h("ol.steps", { "aria-label": "Steps" }, sizes.map((text, index) => item(text, index + 1)), h("li", {}, "commit"));
}

function canaryCounts(rollout, states) {
  const { state: current, step, steps: sizes, bake_ms: bake, has_check: hasCheck, time } = rollout;
  if (hasNoSteps(rollout)) return h("p", {}, "The change will be committed without canaries.");
  const others = ["waiting", "rejected", "not reporting"].map((state) => [states.filter((each) => each === state).length, state]);
  const confirmed = states.filter((state) => state === "confirmed").length;
  const rest = others.filter(([number]) => number).map(([number, state]) => `, ${count(number)} ${state}`);
  const progress = step ? `Step ${step} of ${sizes.length}: ${count(confirmed)} of ${plural(states.length, "canary", "canaries")} confirmed${rest.join("")}. ` : current === "running" ? "Starting. " : "";
  return h("p", {}, progress, h("span.quiet", {}, `Each step bakes for ${duration(bake / 1000)}${hasCheck ? " and runs a check" : ""}.${healthNote(rollout)} Updated `, relativeTime(time), "."));
}

/** Name who ended a rollout, unless its author's own command rolled it back. */
const endedBy = ({ state, user, ended_by: name }) => (name && (state === "aborted" || name !== user) ? ` by ${printable(name)}` : "");

export function endedRow(rollout) {
  const prefix = bytesField(rollout, "prefix");
  const [tone, result] = RESULTS[rollout.state];
  const { reason, rejection, revision } = rollout;
  const isQuoted = !rejection || reason.includes(rejection.error);
  return {
    id: pathOf(prefix),
    signature: JSON.stringify([rollout.id, revision]),
    cells: () => [
      h("a.mono", { href: link("keys", prefix) }, prefixName(prefix)),
      [
        h(`span.lamp.${tone}`, {}, h("span", {}, rollout.state === "committed" ? `${result} as revision ${count(revision)}` : result + endedBy(rollout))),
        reason && rollout.state !== "committed" ? h("pre.reason", {}, reworded(reason), isQuoted ? "" : `: ${rejection.error}`) : null,
        verdict(rollout),
      ],
      [author(rollout), approval(rollout)],
      relativeTime(rollout.time),
    ],
  };
}
