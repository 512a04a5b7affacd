// Rollouts: reading them, starting one that the leader drives, and acting on one.

import { bytesField, bytesOf, equal, hex, pathOf } from "./bytes.js";
import { withLinked } from "./change.js";
import { ago, duration } from "./format.js";
import { ApiError, attemptOnce, fetchJson } from "./http.js";
import { pathTo } from "./level.js";
import { separator } from "./session.js";
import { encoded } from "./store.js";

const PEEK_MS = 8000;
/** As in the metric and in `doctor`. */
const RECENT_MS = 3_600_000;
const STATES = { awaiting_approval: "awaiting approval", running: "running", paused: "paused" };

/** The rollouts in progress and the last finished ones, newest first, without instances or values. */
export const ALL_ROLLOUTS = "/v1/rollouts/?history&keys_only";

export const rolloutsPath = (prefix) => `/v1/rollouts/${pathOf(prefix)}`;

export const isInProgress = ({ state }) => Object.hasOwn(STATES, state);

/** Return the state of a rollout in progress, in words. */
export const stateOf = ({ state }) => STATES[state];

/** Select the recent rollbacks of `ALL_ROLLOUTS` that are the last result of their prefix. */
export function recentRollbacks(rollouts) {
  // The list is newest first, so reversing it leaves each prefix's last result in the map.
  const last = new Map(rollouts.filter((rollout) => !isInProgress(rollout)).reverse().map((rollout) => [pathOf(bytesField(rollout, "prefix")), rollout]));
  return Array.from(last.values()).filter(({ state, time }) => state === "rolled_back" && Date.now() - Date.parse(time) < RECENT_MS);
}

/** Estimate a running rollout's remaining bake time. Restarts add to it, and steps without new canaries are skipped. */
export function timeLeft({ step, steps, bake_ms: bake, time, waiting }) {
  const current = step && !waiting ? Math.min(bake, Math.max(0, Date.parse(time) + bake - Date.now())) : 0;
  const seconds = Math.ceil((current + (steps.length - step) * bake) / 1000);
  if (current) return `about ${duration(seconds)} left`;
  return `waiting for ${waiting ? "evidence" : "the canaries"}${seconds ? `, then about ${duration(seconds)}` : ""}`;
}

/** Describe a rollout that is in progress or was rolled back, as in "step 1 of 3, about 25 min left". */
export function progressText(rollout) {
  const { state, step, steps, time } = rollout;
  if (state === "rolled_back") return `rolled back ${ago(time)}`;
  if (state !== "running") return stateOf(rollout);
  return step ? `step ${step} of ${steps.length}, ${timeLeft(rollout)}` : "starting";
}

/** Read the instances and the rollouts in progress under a prefix, without retries, for a page that works without them. */
export async function peekRollouts(prefix) {
  const { instances, rollouts } = await attemptOnce("GET", rolloutsPath(prefix), { timeoutMs: PEEK_MS });
  const registrations = new Map(instances.map(({ id, registration }) => [id, registration]));
  for (const canary of rollouts.flatMap(({ canaries }) => canaries)) canary.registration = registrations.get(canary.id);
  return { instances, rollouts: rollouts.filter(isInProgress) };
}

/** Return an instance's `SERVICE/INSTANCE`, or an empty string. */
export const registrationOf = ({ registration = "" }) => registration.slice("services/".length);

/** Name an instance, as in "host-41 [web/10.0.0.7:80]" if it registered under another name. */
export function displayName(instance) {
  const registration = registrationOf(instance);
  return !registration || registration.endsWith(`/${instance.name}`) ? instance.name : `${instance.name} [${registration}]`;
}

/** Return a change's stable value and its candidate. Either is null if the key does not exist. */
export function valuesOf(change) {
  const existed = "old_value" in change || "old_value_base64" in change;
  return [existed ? bytesField(change, "old_value") : null, change.deleted ? null : bytesField(change, "value")];
}

/** Read a masked change again with its values. They come from the same rollout, never from a later one. */
export async function revealChange(rollout, change, signal) {
  const { rollouts } = await fetchJson("GET", `${rolloutsPath(bytesField(rollout, "prefix"))}?reveal`, { signal });
  const same = rollouts.find((each) => isInProgress(each) && each.id === rollout.id && (!each.digest || each.digest === rollout.digest));
  const revealed = same?.changes.find((each) => equal(bytesField(each, "key"), bytesField(change, "key")));
  if (!revealed) throw new ApiError(404, { title: "The rollout has ended" });
  return revealed;
}

/** Return the keys that a plan writes or deletes. */
export const keysOf = (entries) => withLinked(entries).map(({ key }) => key);

/** Return the longest prefix that all keys share. */
export function commonPrefix(keys) {
  return keys.reduce((prefix, key) => {
    const length = prefix.findIndex((byte, index) => byte !== key[index]);
    return length < 0 ? prefix : prefix.subarray(0, length);
  });
}

/** Return the prefixes that a rollout of the keys can have: their folder, then a narrower one that needs less permission. */
export function prefixesFor(keys) {
  const common = commonPrefix(keys);
  const folder = pathTo(common, bytesOf(separator())).at(-1);
  return folder?.length ? [folder, common] : [common];
}

export const newRolloutId = () => Array.from(crypto.getRandomValues(new Uint8Array(8)), (byte) => hex(byte, 2)).join("");

/**
 * Start a rollout of some named keys, unless one has changed since it was read.
 * @param {Array<object>} entries see lib/change.js
 * @param {object} settings `id`, which makes the call safe to repeat; `steps`; `bake_ms`; `timeout_ms`
 */
export function startRollout(prefix, entries, settings, { message, force, unmask, signal }) {
  const changes = entries.map(({ key, before, after }) => ({
    key: encoded(key),
    revision: before?.revision ?? 0,
    ...(after ? { value: encoded(after.value), hint: after.hint } : { deleted: true }),
  }));
  // For named keys, REST's `force` also unmasks.
  return fetchJson("POST", rolloutsPath(prefix) + (force || unmask ? "?force" : ""), { json: { ...settings, changes }, message, signal });
}

/** The window event that fires when the user has acted on a rollout. */
export const ACTED = "kvstore-rollout-action";

/** Approve, abort or resume a rollout, and return its new state. */
export async function actOn(rollout, fields, signal) {
  const state = await fetchJson("PATCH", rolloutsPath(bytesField(rollout, "prefix")), { json: { id: rollout.id, ...fields }, signal });
  dispatchEvent(new Event(ACTED));
  return state;
}
