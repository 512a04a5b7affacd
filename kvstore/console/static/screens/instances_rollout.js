// Rollouts on the Instances screen: steps, canaries and candidate values.

import { bytesField, equal, pathOf, printable } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count, duration, plural } from "../lib/format.js";
import { ApiError, fetchJson } from "../lib/http.js";
import { Policies } from "../lib/policies.js";
import { link } from "../lib/router.js";
import { command } from "../lib/snippets.js";
import { get } from "../lib/store.js";
import { author } from "../parts/author.js";
import { changeSummaries } from "../parts/change_summary.js";
import { lazyDetails } from "../parts/disclosure.js";
import { pagedList } from "../parts/paged_list.js";
import { prefixName } from "../parts/policy_summary.js";
import { relativeTime } from "../parts/relative_time.js";
import { revealable } from "../parts/secret.js";
import { valueDiff } from "../parts/value_diff.js";

const RESULTS = { committed: ["good", "committed"], rolled_back: ["bad", "rolled back"], aborted: ["warning", "aborted"] };
/** The revision at which a read returns the current value. */
const CURRENT = 0;

export const isInProgress = ({ state }) => state === "running" || state === "paused";

/** Return a canary's state in the current step: "confirmed", "rejected" or "waiting". */
export function progressOf(instance, rollout) {
  if (instance.revision < rollout.revision || !instance.rollout.split(",").includes(rollout.id)) return "waiting";
  return instance.error ? "rejected" : "confirmed";
}

export class RolloutCard {
  constructor(rollout, signal) {
    this.prefix = bytesField(rollout, "prefix");
    this.signal = signal;
    this.policies = new Policies(this.prefix, signal);
    this.summarize = changeSummaries(this.policies, signal);
    this.progress = h("div", { role: "status" });
    this.changes = pagedList((change) => this.#changeRow(change), "Candidate values");
    const heading = `Rollout to ${prefixName(this.prefix)}`;
    this.element = h("section.card.rollout", { "aria-label": heading }, h("h2", {}, heading), h("p", {}, author(rollout)), this.progress, this.changes.element);
  }

  update(rollout, instances) {
    const masks = JSON.stringify(rollout.changes.map(({ masked }) => masked));
    if (masks !== this.masks) this.changes.show(rollout.changes);
    this.masks = masks;
    const live = new Map(instances.map((instance) => [instance.id, instance]));
    const states = rollout.canaries.map(({ id }) => (live.has(id) ? progressOf(live.get(id), rollout) : "not reporting"));
    const signature = JSON.stringify([rollout.state, rollout.revision, states]);
    if (signature !== this.signature) fill(this.progress, steps(rollout), canaryCounts(rollout, states), rollout.state === "paused" ? this.#paused() : null);
    this.signature = signature;
  }

  #paused() {
    const commands = ["resume", "abort"].map((action) => command(`rollout ${action}`, [], this.prefix)).join("\n");
    const text = "No command is driving this rollout. The canaries keep the candidates until you resume or abort it:";
    return h("div.problem.warning", {}, h("strong", {}, "Paused"), h("p", {}, text), h("pre", {}, commands));
  }

  #changeRow(change) {
    const key = bytesField(change, "key");
    const value = bytesField(change, "value");
    const summary = this.summarize({ key, before: CURRENT, after: value, describe: async () => ({}) });
    const difference = async (after) => valueDiff((await get(key, { signal: this.signal }))?.value ?? null, after);
    const body = async () => {
      await this.policies.refresh();
      if (!change.masked && !this.policies.isSecret(key)) return difference(value);
      return revealable(async () => difference(change.masked ? await this.#reveal(key) : value));
    };
    const name = h("a.mono.name", { href: link("key", key) }, printable(key));
    return h("li", {}, h("span", {}, name, change.deleted ? h("span.bad", {}, " will be deleted") : null), lazyDetails(summary, body));
  }

  async #reveal(key) {
    const { rollouts } = await fetchJson("GET", `/v1/rollouts/${pathOf(this.prefix)}?reveal`, { signal: this.signal });
    const change = rollouts.filter(isInProgress).flatMap(({ changes }) => changes).find((each) => equal(bytesField(each, "key"), key));
    if (!change) throw new ApiError(404, { title: "The rollout has ended" });
    return bytesField(change, "value");
  }
}

function steps({ steps: sizes, step }) {
  const item = (text, number) =>
    h(`li${number < step ? ".finished" : ""}`, { "aria-current": number === step ? "step" : null }, number < step ? "✓ " : "", text.endsWith("%") ? text : plural(Number(text), "instance"));
  return h("ol.steps", { "aria-label": "Steps" }, sizes.map((text, index) => item(text, index + 1)), h("li", {}, "commit"));
}

function canaryCounts({ step, steps: sizes, bake_ms: bake, has_check: hasCheck, time }, states) {
  const others = ["waiting", "rejected", "not reporting"].map((state) => [states.filter((each) => each === state).length, state]);
  const confirmed = states.filter((state) => state === "confirmed").length;
  const rest = others.filter(([number]) => number).map(([number, state]) => `, ${count(number)} ${state}`);
  const progress = step ? `Step ${step} of ${sizes.length}: ${count(confirmed)} of ${plural(states.length, "canary", "canaries")} confirmed${rest.join("")}. ` : "Starting. ";
  return h("p", {}, progress, h("span.quiet", {}, `Each step bakes for ${duration(bake / 1000)}${hasCheck ? " and runs a check" : ""}. Updated `, relativeTime(time), "."));
}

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
        h(`span.lamp.${tone}`, {}, h("span", {}, rollout.state === "committed" ? `${result} as revision ${count(revision)}` : result)),
        reason ? h("pre.reason", {}, reason, isQuoted ? "" : `: ${rejection.error}`) : null,
      ],
      author(rollout),
      relativeTime(rollout.time),
    ],
  };
}
