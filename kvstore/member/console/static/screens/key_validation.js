// Validation of a value against its policy while it is being edited.

import { equal } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { isMask, validate } from "../lib/policies.js";
import { errorBox } from "../parts/notice.js";
import { violationList } from "../parts/violations.js";

export class Validation {
  #latest = null;

  constructor(key, policies, signal) {
    this.key = key;
    this.policies = policies;
    this.signal = signal;
    this.element = h("div", { id: "validation", role: "status" });
  }

  /** Show whether a value is valid, unless it is already shown. Null clears the result. */
  show(value, hint) {
    if (!value || !this.#latest || !equal(value, this.#latest.value) || hint !== this.#latest.hint) this.check(value, hint);
  }

  /** Validate a value and show the result. Return false if it is invalid, or if a newer check replaced this one. */
  async check(value, hint) {
    this.#latest?.end.abort();
    const end = new AbortController();
    this.#latest = value && { value, hint, end };
    if (value && this.policies.isSecret(this.key) && isMask(value)) {
      fill(this.element, errorBox({ message: "This is the mask, not a secret", detail: "Enter the real value." }));
      return false;
    }
    if (!value || !this.policies.checksValue(this.key)) {
      fill(this.element);
      return true;
    }
    const signal = AbortSignal.any([this.signal, end.signal]);
    try {
      const report = await validate([{ key: this.key, value, hint }], { signal });
      signal.throwIfAborted();
      const isValid = !report.violations.length;
      fill(this.element, isValid ? h("p.good", {}, "The value matches the policy.") : violationList("The value violates the policy", report, { withKeys: false }));
      return isValid;
    } catch (error) {
      if (signal.aborted) return false;
      // The node validates the write itself, so saving stays possible.
      fill(this.element, h("p.warning", {}, `The value could not be validated: ${error.message}`));
      return true;
    }
  }
}
