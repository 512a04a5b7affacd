// The form that creates or edits a policy. Existing values are checked before it is saved.

import { reasonOf, reworded } from "../lib/advice.js";
import { fill, h } from "../lib/dom.js";
import { decodeText } from "../lib/files/decode.js";
import { size } from "../lib/format.js";
import { ApiError } from "../lib/http.js";
import { fieldsOf, policyOf, readPolicies, setPolicy } from "../lib/policies.js";
import { link, navigate } from "../lib/router.js";
import { confirm } from "../parts/dialog.js";
import { attempt, notify } from "../parts/notice.js";
import { TIME_UNITS, inUnits, prefixName } from "../parts/policy_summary.js";
import { prefixField } from "../parts/prefix.js";
import { violationList } from "../parts/violations.js";

const SIZE_UNITS = { byte: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30 };
const SCHEMA_BYTES_MAX = 256 * 1024;

const rulesText = (policy) => JSON.stringify(policy && fieldsOf(policy));

export class PolicyForm {
  /** @param {object|undefined} stored the policy to edit; undefined for a new one */
  constructor(prefix, stored, signal) {
    this.stored = stored;
    this.signal = signal;
    const start = stored ?? policyOf({});
    const box = (checked) => h("input", { type: "checkbox", checked });
    this.prefix = prefixField(prefix);
    this.prefix.element.hidden = Boolean(stored);
    this.schema = h("textarea", { name: "schema", value: start.schema, rows: 12, placeholder: '{"properties": {"port": {"type": "integer"}}}' });
    this.isGateway = box(start.format === "gateway");
    this.requireMessage = box(start.requireMessage);
    this.requireRollout = box(start.requireRollout);
    this.requireApproval = box(start.requireApproval);
    this.requireRollout.addEventListener("change", () => (this.requireApproval.checked &&= this.requireRollout.checked));
    this.requireApproval.addEventListener("change", () => (this.requireRollout.checked ||= this.requireApproval.checked));
    this.checkFormats = box(start.checkFormats);
    this.secret = box(start.secret);
    this.versions = amountField("Keep versions", start.keepVersions);
    this.seconds = amountField("Keep history for", start.keepSeconds, TIME_UNITS, "day");
    this.quota = amountField("Quota", start.quotaBytes, SIZE_UNITS, "MiB");
    this.minBake = amountField("Minimum bake time", start.minBakeSeconds, TIME_UNITS, "minute");
    this.minBake.element.addEventListener("input", () => (this.requireRollout.checked ||= this.minBake.value() > 0));
    this.report = h("div", { role: "status" });
    this.element = this.#form();
    this.initial = rulesText(this.#policy());
  }

  #form() {
    const run = (work) => (event) => {
      event.preventDefault();
      if (form.reportValidity()) this.#run(work);
    };
    const file = h("input.spoken", { type: "file", on: { change: () => attempt(this.report, () => this.#takeFile(file)) } });
    const buttons = [h("button.primary", {}, "Save"), h("button", { type: "button", on: { click: run(() => this.#check()) } }, "Check existing values")];
    const cancel = h("a.button", { href: this.stored ? link("policies", this.stored.prefix, { do: "show" }) : link("policies") }, "Cancel");
    const form = h(
      "form.policy-form",
      { on: { submit: run(() => this.#save()), input: () => fill(this.report) } },
      this.prefix.element,
      h("label", {}, "JSON Schema", h("span.quiet", {}, " (optional; describes the prefix as one object)"), this.schema),
      h("label.button.inline.small.file", {}, "Load a schema file…", file),
      h("label.inline", {}, this.checkFormats, "Check formats, such as uri and date-time"),
      h("label.inline", {}, this.isGateway, "Validate the values as gateway documents"),
      h("label.inline", {}, this.requireMessage, "Require a message for every write"),
      h("label.inline", {}, this.requireRollout, "Require a rollout for every change"),
      h("label.inline", {}, this.requireApproval, "Require another user's approval"),
      h("label.inline", {}, this.secret, "Mask the values as secrets"),
      h("div.amounts", {}, this.versions.element, this.seconds.element, this.quota.element, this.minBake.element),
      h("p.quiet", {}, "Past versions are kept after compaction. If both limits are set, both apply. A new policy copies the enclosing history limit and message requirement; a limit of 0 removes it."),
      h("div.buttons", {}, buttons, cancel),
      this.report,
    );
    return form;
  }

  focus() {
    (this.stored ? this.schema : this.prefix.element.querySelector("input")).focus();
  }

  hasChanges() {
    return rulesText(this.#policy()) !== this.initial;
  }

  #policy() {
    return {
      prefix: this.prefix.bytes(),
      schema: this.schema.value.trim() ? this.schema.value.toWellFormed() : "",
      format: this.isGateway.checked ? "gateway" : "",
      requireMessage: this.requireMessage.checked,
      requireRollout: this.requireRollout.checked,
      requireApproval: this.requireApproval.checked,
      minBakeSeconds: this.minBake.value(),
      checkFormats: this.checkFormats.checked,
      secret: this.secret.checked,
      keepVersions: this.versions.value(),
      keepSeconds: this.seconds.value(),
      quotaBytes: this.quota.value(),
    };
  }

  async #takeFile(input) {
    const [file] = input.files;
    if (!file) return;
    const text = file.size > SCHEMA_BYTES_MAX ? null : decodeText(new Uint8Array(await file.arrayBuffer()));
    input.value = "";
    if (text === null) throw new ApiError(400, { title: `Cannot load ${file.name}`, detail: `A schema is JSON text of at most ${size(SCHEMA_BYTES_MAX)}.` });
    this.schema.value = text;
  }

  async #run(work) {
    if (this.isBusy) return;
    this.isBusy = true;
    await attempt(this.report, work);
    this.isBusy = false;
    this.report.scrollIntoView({ block: "nearest" });
  }

  /** Save a policy, or preview that. It turns off only the rules that the form showed as on; a history limit of 0 removes any. */
  #send(policy, options) {
    const [shown, unset] = [this.stored ?? policyOf({}), policyOf({})].map(fieldsOf);
    const rules = Object.keys(shown).filter((name) => name !== "prefix" && shown[name] !== unset[name]);
    if (this.versions.isSet() || this.seconds.isSet()) rules.push("keep_versions", "keep_seconds");
    return setPolicy(policy, { ...options, rules, signal: this.signal });
  }

  /** Make a dry run. An objection that can be forced becomes a loss, which the user must confirm. */
  async #preview(policy) {
    try {
      return await this.#send(policy, { dryRun: true });
    } catch (error) {
      if (!["policy_needs_force", "invalid_policy"].includes(error.kind)) throw error;
      const report = await this.#send(policy, { dryRun: true, force: true });
      return { ...report, losses: [reasonOf({ message: error.serverMessage }), ...report.losses], needsForce: true };
    }
  }

  /** Show the existing values that violate a policy and the rules that keys would lose, and return them. */
  async #check(policy = this.#policy()) {
    fill(this.report, h("p.quiet", {}, "Checking existing values"));
    const report = await this.#preview(policy);
    const losses = [...report.losses, ...report.warnings.map(reworded)].map((text) => h("p", {}, text));
    if (!report.violations.length) {
      fill(this.report, h("p.good", {}, "No existing value violates this policy."), losses);
      return report;
    }
    const force = () => this.#run(() => this.#save({ force: true }));
    fill(
      this.report,
      violationList("Existing values violate this policy, so it was not saved", report),
      losses,
      h("div.buttons", {}, h("button.danger", { type: "button", on: { click: force } }, "Save anyway"), "The values stay, and only new writes must be valid."),
    );
    return report;
  }

  async #save({ force = false } = {}) {
    const policy = this.#policy();
    const { violations, losses, needsForce, warnings: notes } = await this.#check(policy);
    if (violations.length && !force) return;
    const current = (await readPolicies(policy.prefix, this.signal)).get(policy.prefix);
    const warnings = [...this.#warnings(policy, current), ...losses].map((text) => h("p", {}, text));
    if (warnings.length && !(await confirm(`Save the policy of ${prefixName(policy.prefix)}?`, warnings, "Save", { danger: true }))) return;
    await this.#send(policy, { force: force || needsForce });
    this.initial = rulesText(this.#policy());
    notify(["Policy saved", ...notes.map(reworded)].join(". "));
    navigate(link("policies", policy.prefix, { do: "show" }));
  }

  /** Warn if the form would overwrite a policy that it did not show, or cover all keys. */
  #warnings(policy, current) {
    const replaced = this.stored ? "Someone else has changed or deleted this policy since you opened it." : "This prefix already has a policy.";
    return [
      rulesText(current) !== rulesText(this.stored) && `${replaced} Saving applies the rules in this form, and keeps its others.`,
      !policy.prefix.length && !current && "The prefix is empty, so the policy applies to all keys.",
    ].filter(Boolean);
  }
}

/** Create a field for a whole number, optionally with a unit. An empty field means 0. */
function amountField(label, number, units = null, usual = null) {
  const [amount, unit] = number && units ? inUnits(number, units) : [number, usual];
  const input = h("input", { type: "number", min: 0, step: 1, value: amount || "", placeholder: "not set" });
  const option = (name) => h("option", { value: name, selected: name === unit }, name.endsWith("iB") ? name : `${name}s`);
  const select = units && h("select", { "aria-label": `Unit: ${label}` }, Object.keys(units).map(option));
  return {
    element: h("div.amount", {}, h("label", {}, label, input), select),
    isSet: () => input.value !== "",
    value: () => Number(input.value) * (units?.[select.value] ?? 1),
  };
}
