// Prefix policies: lookup, changes and validation. The JSON API is used because it keeps a schema's text as written.

import { bytesOf, equal, fromBase64, startsWith, toBase64 } from "./bytes.js";
import { batched } from "./batch.js";
import { fetchJson } from "./http.js";
import { MASK, anyPrivateKey } from "./private_keys.js";
import { can } from "./session.js";

export { MASK };
const MASK_BYTES = bytesOf(MASK);
export const RESERVED = bytesOf("__kvstore/");
const CANDIDATES = bytesOf("__kvstore/candidates/");
const ACCUMULATING = ["schema", "checkFormats", "format", "secret", "requireRollout", "requireApproval"];

export const isMask = (value) => equal(value, MASK_BYTES);

/** Check whether a key is in the namespace of instance reports and rollouts. */
export const isReserved = (key) => startsWith(key, RESERVED);

const policyCall = (name, json, options) => fetchJson("POST", `/v3/policy/${name}`, { json, ...options });

/** The policies of the keys under a prefix, as of the last `refresh`. */
export class Policies {
  #byName = new Map();
  #lengths = [];
  #revision = null;

  constructor(prefix, signal) {
    /** Sorted by prefix; see `policyOf`. */
    this.list = [];
    /** Load the policies if they have changed. Calling this after reading a value never misses that it is secret. */
    this.refresh = batched(Infinity, async (calls) => {
      // A rollout candidate has the policy of its real key, which can be anywhere.
      await this.#load(isReserved(prefix) || startsWith(RESERVED, prefix) ? new Uint8Array() : prefix, signal);
      return calls.map(() => this);
    });
  }

  async #load(prefix, signal) {
    const list = (json) => policyCall("list", json, { signal, reads: true });
    if (this.#revision !== null) {
      // This prefix has no policy, so the response holds only the revision.
      const { policy_revision: revision = "0" } = await list({ prefix: toBase64(RESERVED), exact: true });
      if (revision === this.#revision) return;
    }
    const { policy_revision: revision = "0", policies = [], used_bytes: used } = await list({ prefix: toBase64(prefix) });
    this.#revision = revision;
    this.list = policies.map((policy, index) => policyOf(policy, used[index]));
    this.#byName = new Map(this.list.map((policy) => [toBase64(policy.prefix), policy]));
    this.#lengths = Array.from(new Set(this.list.map((policy) => policy.prefix.length))).sort((first, second) => second - first);
  }

  /** Return the policy of exactly this prefix; undefined if there is none. */
  get(prefix) {
    return this.#byName.get(toBase64(prefix));
  }

  /** Return the policy with the longest prefix of a key or of a candidate's real key; undefined if there is none. */
  match(key) {
    return this.covering(key)[0];
  }

  /** Check whether to mask a key's values: a policy says so, or one of them has a PEM private key. */
  isSecret(key, ...values) {
    if (anyPrivateKey(...values)) return true;
    // The policy of a key that the user cannot read is not listed.
    if (startsWith(key, CANDIDATES) && !can("read", realKey(key))) return true;
    return this.covering(key).some((policy) => policy.secret);
  }

  /** Return all policies of a key or of a candidate's real key, innermost first. Their rules accumulate, as in kvstore/types/policy_rules.py. */
  covering(key) {
    const real = realKey(key);
    if (isReserved(real)) return [];
    return this.#lengths.map((length) => length <= real.length && this.get(real.subarray(0, length))).filter(Boolean);
  }

  /** Return the rules that a policy gains from enclosing ones, as a policy. */
  inheritedBy(policy) {
    const gained = policyOf({});
    for (const outer of this.covering(policy.prefix).reverse()) {
      for (const name of ACCUMULATING) if (!policy[name]) gained[name] ||= outer[name];
      if (outer.minBakeSeconds > Math.max(policy.minBakeSeconds, gained.minBakeSeconds)) gained.minBakeSeconds = outer.minBakeSeconds;
    }
    gained.requireRollout ||= gained.requireApproval;
    return gained;
  }

  requiresMessage(key) {
    return Boolean(this.match(key)?.requireMessage);
  }

  /** Check whether deleting a whole prefix requires a message. */
  requiresMessageUnder(prefix) {
    return this.requiresMessage(prefix) || this.list.some((policy) => policy.requireMessage && startsWith(policy.prefix, prefix));
  }

  /** Return the strictest policy that requires a rollout for a key; undefined if there is none. Enclosing policies count. */
  rolloutPolicy(key) {
    const requiring = isReserved(key) ? [] : this.list.filter((policy) => policy.requireRollout && startsWith(key, policy.prefix));
    return requiring.find((policy) => policy.requireApproval) ?? requiring[0];
  }

  /** Return the longest minimum bake time that applies to any of the keys, in seconds. */
  minBakeSeconds(keys) {
    const baking = this.list.filter((policy) => policy.minBakeSeconds && keys.some((key) => startsWith(key, policy.prefix)));
    return Math.max(0, ...baking.map((policy) => policy.minBakeSeconds));
  }

  checksValue(key) {
    return this.covering(key).some((policy) => policy.schema || policy.format);
  }
}

const realKey = (key) => (startsWith(key, CANDIDATES) ? key.subarray(CANDIDATES.length) : key);

export const readPolicies = (prefix, signal) => new Policies(prefix, signal).refresh();

/** Convert a policy from the API, which omits default values. */
export function policyOf(fields, usedBytes = 0) {
  return {
    prefix: fromBase64(fields.prefix ?? ""),
    schema: fields.schema ?? "",
    format: fields.format ?? "",
    keepVersions: Number(fields.keep_versions ?? 0),
    keepSeconds: Number(fields.keep_seconds ?? 0),
    requireMessage: Boolean(fields.require_message),
    requireRollout: Boolean(fields.require_rollout),
    requireApproval: Boolean(fields.require_approval),
    minBakeSeconds: Number(fields.min_bake_seconds ?? 0),
    checkFormats: Boolean(fields.check_formats),
    secret: Boolean(fields.secret),
    quotaBytes: Number(fields.quota_bytes ?? 0),
    delegated: Boolean(fields.delegated),
    usedBytes: Number(usedBytes),
  };
}

/** Convert a policy for the API. */
export function fieldsOf(policy) {
  return {
    prefix: toBase64(policy.prefix),
    schema: policy.schema,
    format: policy.format,
    keep_versions: String(policy.keepVersions),
    keep_seconds: String(policy.keepSeconds),
    require_message: policy.requireMessage,
    require_rollout: policy.requireRollout,
    require_approval: policy.requireApproval,
    min_bake_seconds: String(policy.minBakeSeconds),
    check_formats: policy.checkFormats,
    secret: policy.secret,
    quota_bytes: String(policy.quotaBytes),
  };
}

/**
 * Create or change a policy. Rules that are off stay as they are, unless `rules` names their fields.
 * @returns {Promise<object>} the violations by existing values (see `validate`), `losses` (a sentence per rule that keys lose),
 *   `needsForce` (whether the change unmasks stored secrets or destroys retained history) and `warnings`
 */
export function setPolicy(policy, { rules = [], dryRun = false, force = false, signal }) {
  return changePolicy({ action: "SET", policy: fieldsOf(policy), rules, dry_run: dryRun, force }, signal);
}

/** Delete a policy, and return its `losses`; see `setPolicy`. */
export function deletePolicy(prefix, { dryRun = false, force = false, signal }) {
  return changePolicy({ action: "DELETE", policy: { prefix: toBase64(prefix) }, dry_run: dryRun, force }, signal);
}

async function changePolicy(request, signal) {
  const { losses = [], warnings = [], ...response } = await policyCall("change", request, { signal });
  const reasons = losses.filter((loss) => loss.needs_force).map((loss) => `Note that ${loss.needs_force}.`);
  return { ...reportOf(response), losses: [...losses.map((loss) => loss.message), ...reasons], needsForce: reasons.length > 0, warnings };
}

/**
 * Check writes without applying them.
 * @param {Array<{key, value, hint}>} writes
 * @returns {Promise<{violations: Array<{key, location, rule, message}>, more: boolean}>}
 */
export async function validate(writes, { signal }) {
  const puts = writes.map(({ key, value }) => ({ key: toBase64(key), value: toBase64(value) }));
  const hints = writes.filter(({ hint }) => hint !== undefined).map(({ key, hint }) => ({ key: toBase64(key), hint }));
  return reportOf(await policyCall("validate", { puts, hints }, { signal, reads: true }));
}

function reportOf({ violations = [], more = false }) {
  return { violations: violations.map((violation) => ({ ...violation, key: fromBase64(violation.key ?? "") })), more };
}
