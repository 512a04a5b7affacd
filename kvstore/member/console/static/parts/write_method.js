// The choice between a direct write, a rollout and an emergency change.

import { bytesField, equal, startsWith } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { parseDuration } from "../lib/format.js";
import { isReserved } from "../lib/policies.js";
import { commonPrefix, keysOf, peekRollouts, prefixesFor } from "../lib/rollouts.js";
import { can, canChangePolicy } from "../lib/session.js";
import { prefixName } from "./policy_summary.js";
import { canAccessPrefix } from "./prefix.js";
import { effectOn, headline } from "./rollout_notice.js";

const SECONDS_MAX = 30 * 86400;
const SIGNALS = ["errors", "rejections", "latency"];
const LABELS = { direct: "Write directly", rollout: "Start a rollout", emergency: "Emergency: write directly and bypass the policy" };

function durationField(name, secondsMin) {
  const check = () => {
    const seconds = parseDuration(input.value);
    input.setCustomValidity(seconds >= secondsMin && seconds <= SECONDS_MAX ? "" : `Enter a duration from ${secondsMin}s to 30d, such as 90s, 5m or 1d.`);
  };
  const input = h("input.mono", { name, value: "60s", required: true, on: { input: check } });
  return input;
}

export class WriteMethod {
  #instances = [];
  #rollouts = [];
  #warnings = h("div", { "aria-live": "polite" });
  #choices = h("div");
  // The controls are built once, so that they keep the focus when a check ends.
  #radios = Object.fromEntries(Object.keys(LABELS).map((name) => [name, this.#radio(name)]));
  #group = h("div.methods", { role: "radiogroup", "aria-label": "How to apply" });
  #steps = h("input.mono", { name: "steps", value: "1,25%,100%", required: true });
  #bake = durationField("bake", 0);
  #isBakeEdited = false;
  #timeout = durationField("timeout", 1);
  #noHealth = h("input", { name: "no-health", type: "checkbox" });
  #ignored = SIGNALS.map((signal) => h("input", { name: "ignore", value: signal, type: "checkbox" }));
  #requireTraffic = h("input", { name: "require-traffic", type: "checkbox" });
  #about = h("p.quiet");
  #settings = h(
    "fieldset.rollout-settings",
    { "aria-label": "Rollout settings" },
    h("div", {}, h("label", {}, "Steps", this.#steps), h("label", {}, "Bake", this.#bake), h("label", {}, "Timeout", this.#timeout)),
    h("label.inline", {}, this.#requireTraffic, "Roll back if there is too little traffic to judge"),
    this.#ignored.map((input) => h("label.inline", {}, input, `Ignore ${input.value}`)),
    h("label.inline", {}, this.#noHealth, "Ignore the canaries’ health checks and failed requests"),
    this.#about,
  );

  /**
   * @param {Array<object>} entries see lib/change.js; empty if the keys are too many to list
   * @param {object} options `policies`; `range`: the prefix, if a direct write deletes all of it; `isSplit`: the change
   *     needs several transactions; `onChange`
   */
  constructor(entries, { policies, range, isSplit, onChange }) {
    this.entries = entries;
    this.keys = keysOf(entries);
    this.policies = policies;
    this.range = range;
    this.isSplit = isSplit;
    this.onChange = onChange;
    /** The prefix of the rollout; undefined if the user may not start one. */
    this.prefix = entries.length && this.keys.every((key) => can("write", key)) ? (prefixesFor(this.keys).find((prefix) => canAccessPrefix("write", prefix)) ?? commonPrefix(this.keys)) : undefined;
    /** "direct", "rollout" or "emergency". */
    this.value = "direct";
    this.element = h("div.write-method", {}, this.#warnings, this.#choices);
    this.#bake.addEventListener("input", () => (this.#isBakeEdited = true));
    this.#render();
  }

  /** Whether there is anything to choose. */
  get isOffered() {
    return Boolean(this.rule) || (this.#instances.length > 0 && !this.keys.some(isReserved));
  }

  /** Whether the chosen method cannot be used. */
  get isBlocked() {
    return this.value === "rollout" && Boolean(this.#obstacle());
  }

  /** Read the rollouts and instances of the keys. Return whether that added a warning or a rule. */
  async check() {
    const { rule } = this;
    try {
      ({ instances: this.#instances, rollouts: this.#rollouts } = await peekRollouts(this.range ?? this.prefix ?? commonPrefix(this.keys)));
      await this.policies.refresh();
    } catch (error) {
      // Any other status means that the cluster has no rollouts, or that the user may not see them.
      if (!error.status || error.status > 501) fill(this.#warnings, h("p.quiet", {}, `Rollouts in progress were not checked: ${error.message}`));
      return false;
    }
    fill(this.#warnings, this.#rollouts.map((rollout) => this.#warning(rollout)));
    this.#render();
    return Boolean(this.#warnings.firstChild) || this.rule?.requireApproval !== rule?.requireApproval;
  }

  /** Return the settings of the rollout, for `startRollout`. */
  settings() {
    const milliseconds = (input) => Math.round(parseDuration(input.value) * 1000);
    const ignore = this.#ignored.filter(({ checked }) => checked).map(({ value }) => value);
    return {
      steps: this.#steps.value.split(",").map((step) => step.trim()),
      bake_ms: milliseconds(this.#bake),
      timeout_ms: milliseconds(this.#timeout),
      ...(this.#noHealth.checked && { no_health: true }),
      ...(ignore.length > 0 && { ignore }),
      ...(this.#requireTraffic.checked && { require_traffic: true }),
    };
  }

  #warning(rollout) {
    const { keys, range } = this;
    const prefix = bytesField(rollout, "prefix");
    const isWritten = (key) => (range ? startsWith(key, range) : keys.some((each) => equal(each, key)));
    const written = rollout.changes.filter((change) => isWritten(bytesField(change, "key")));
    if (!written.length && !range && !keys.some((key) => startsWith(key, prefix))) return null;
    const result = written.length ? "A direct write aborts the rollout." : "A direct write of other keys does not end it.";
    return h("div.problem.warning", {}, h("strong", {}, headline(rollout)), h("p", {}, effectOn(rollout, written.length ? written : rollout.changes), " ", result));
  }

  /** Return the strictest policy that requires a rollout for any of the keys. */
  #strictestRule() {
    const { keys, policies, range } = this;
    const inside = keys.length ? [] : [range, ...policies.list.map(({ prefix }) => prefix).filter((prefix) => startsWith(prefix, range))];
    const rules = [...keys, ...inside].map((key) => policies.rolloutPolicy(key)).filter(Boolean);
    return rules.find(({ requireApproval }) => requireApproval) ?? rules[0];
  }

  /** Return why no rollout can be started; an empty string if one can. */
  #obstacle() {
    const { entries, prefix } = this;
    if (!entries.length || this.isSplit) return "A rollout must fit in one transaction. Select fewer keys.";
    if (!prefix) return "A rollout needs write permission for every key that it changes.";
    const conflicts = (rollout) => equal(bytesField(rollout, "prefix"), prefix) || rollout.changes.some((change) => this.keys.some((key) => equal(key, bytesField(change, "key"))));
    return this.#rollouts.some(conflicts) ? "Another rollout is in progress. Wait for it, or abort it on the Rollouts screen." : "";
  }

  #render() {
    const rule = (this.rule = this.#strictestRule());
    const names = rule ? ["rollout", ...(canChangePolicy(rule) ? ["emergency"] : [])] : ["direct", "rollout"];
    if (!names.includes(this.value)) [this.value] = names;
    const required = rule && `The policy of ${prefixName(rule.prefix)} requires a rollout${rule.requireApproval ? " that another user approves" : ""}.`;
    fill(this.#group, names.map((name) => this.#radios[name]));
    this.#radios[this.value].control.checked = true;
    fill(this.#choices, this.isOffered ? [required && h("p", {}, required), names.length > 1 ? this.#group : null, this.#settings] : null);
    this.#showSettings();
  }

  #radio(name) {
    const change = () => {
      this.value = name;
      this.#showSettings();
      this.onChange();
    };
    return h("label.inline", {}, h("input", { type: "radio", name: "method", on: { change } }), LABELS[name]);
  }

  #showSettings() {
    this.#settings.hidden = this.value !== "rollout";
    // A disabled field is not validated.
    this.#settings.disabled = this.#settings.hidden || this.isBlocked;
    const minimum = this.policies.minBakeSeconds(this.keys);
    if (!this.#isBakeEdited && parseDuration(this.#bake.value) < minimum) this.#bake.value = `${minimum}s`;
    const none = minimum ? ` The policy requires a canary step, and a bake time of at least ${minimum} seconds.` : this.rule?.requireApproval ? " With the step “none”, the change is committed as soon as it is approved." : "";
    const about = `Each step gives the change to a number or percentage of the instances, which must confirm it within the timeout.${none}`;
    fill(this.#about, this.isBlocked ? h("strong.bad", {}, this.#obstacle()) : about);
  }
}
