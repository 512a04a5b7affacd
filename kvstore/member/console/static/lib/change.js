// Changes to keys, which the node's engine plans, checks and commits; see kvstore/types/changes.py.

import { reasonOf } from "./advice.js";
import { fromBase64, toBase64 } from "./bytes.js";
import { ApiError, fetchJson, sleep } from "./http.js";
import { nameOf } from "./listing.js";
import { subjectOf } from "./type_markers.js";

/**
 * @typedef {Record<string, any>} Message a message of the engine, as JSON
 * @typedef {object} Entry the change to one key
 * @property {Uint8Array} key
 * @property {Message | null} before the version that it replaces, with at least its `revision`
 * @property {{value: Uint8Array, hint?: string, lease?: string} | null} after null deletes the key
 * @property {string} [change] the engine's word for it, such as "retyped"
 * @property {Uint8Array} [source] the key that it is copied or renamed from
 * @property {boolean} [isOptIn] whether a preview selects it only if the user ticks its own checkbox
 * @property {Entry[]} [linked] the changes that are selected with it: its type markers, and the deletion of its source
 */

const PATH = "/ui/change";
const RETRY_TIMEOUT_MS = 30000;
const PAUSE_MS = 300;
/** No response or no leader: the outcome of the write is unknown. */
const UNKNOWN = [0, 502, 503, 504];

/**
 * Classify an entry as "new", "changed" or "deleted".
 * @param {Entry} entry
 */
export const kindOf = ({ before, after }) => (after === null ? "deleted" : before ? "changed" : "new");

/**
 * List entries together with their linked ones.
 * @param {Entry[]} entries
 */
export const withLinked = (entries) => entries.flatMap((entry) => [entry, ...(entry.linked ?? [])]);

/**
 * Limit a request to some entries of its plan, on the condition that their keys are unchanged.
 * @param {Message} request
 * @param {Entry[]} entries at least one
 */
export function selecting(request, entries) {
  return { ...request, planned: withLinked(entries).map(({ key, before }) => ({ key: toBase64(key), revision: before?.revision ?? 0 })) };
}

/**
 * Return the request that writes and deletes exactly some keys, if they are unchanged.
 * @param {Entry[]} entries
 */
export function batchOf(entries) {
  const compare = entries.map(({ key, before }) => ({ key: toBase64(key), target: "MOD", mod_revision: before?.revision ?? 0 }));
  const success = entries.map(({ key, after }) =>
    after ? { request_put: { key: toBase64(key), value: toBase64(after.value), lease: after.lease } } : { request_delete_range: { key: toBase64(key) } },
  );
  const hints = entries.flatMap(({ key, after }) => (after?.hint === undefined ? [] : [{ key: toBase64(key), hint: after.hint }]));
  return { batch: { compare, success, hints } };
}

/**
 * Make a dry run. If a check rejects the plan, the result has a `rejection` too. Secrets are not masked.
 * It fails if the source cannot be planned at all.
 * @param {Message} request
 * @param {AbortSignal} [signal]
 * @returns {Promise<Message>} the response, with its changes as `entries`
 */
export async function planChange(request, signal) {
  const json = { returns_rejection: true, ...request, reveal: true, dry_run: true, undecided: true };
  const { changes = [], notices = [], ...plan } = await fetchJson("POST", PATH, { json, reads: true, signal });
  if (plan.rejection && !request.batch && !changes.length) throw rejectionError(plan.rejection);
  return { ...plan, notices, entries: link(changes.map(entryOf)) };
}

/**
 * Return the error for a rejection that the user cannot override.
 * @param {Message} rejection
 */
export const rejectionError = ({ kind, message, hint }) => new ApiError(409, { title: "This change is rejected", detail: reasonOf({ message, hint }), kind, message, hint });

/**
 * @param {Message} change
 * @returns {Entry}
 */
function entryOf({ change, key, before, value = "", hint = "", sets_hint: setsHint, source, lease }) {
  return {
    change,
    key: fromBase64(key),
    before: before ? { ...before, revision: Number(before.revision), value: fromBase64(before.value ?? "") } : null,
    after: change === "deleted" ? null : { value: fromBase64(value), hint: setsHint ? hint : undefined, lease },
    source: source && fromBase64(source),
  };
}

/**
 * Attach each type marker to its key's entry, and the deletion of a renamed key to that of its new name.
 * @param {Entry[]} entries
 */
function link(entries) {
  const owners = new Map(entries.map((entry) => [nameOf(entry.key), entry]));
  for (const entry of entries) if (entry.source) owners.set(nameOf(entry.source), entry);
  return entries.filter((entry) => {
    const owner = owners.get(subjectOf(entry.key) ?? nameOf(entry.key)) ?? entry;
    if (owner !== entry) (owner.linked ??= []).push(entry);
    return owner === entry;
  });
}

let running = 0;

/** Return a warning about leaving while a change is being committed; false if none is. */
export const isRunning = () => running > 0 && "The change is still being written, and you will not see its result.";

/**
 * Commit a request that has conditions, which make it safe to repeat after an unknown outcome.
 * @param {Message} request
 * @param {Message} options `force`; `unmask`, which the request may already have; `onWait` is called before each retry; for the others, see `call`
 * @returns {Promise<Message>} the response; `isRepeated`, which an error has too, if an earlier attempt may have been applied
 */
export async function commitChange(request, { force, unmask, onWait, ...options }) {
  const until = Date.now() + RETRY_TIMEOUT_MS;
  // An export does not count its own versions as later changes.
  const headers = request.stamp && { "X-Kvstore-Commit": request.stamp.match(/export-\w+/)[0] };
  running += 1;
  try {
    for (let isRepeated = false; ; isRepeated = true) {
      try {
        return { ...(await fetchJson("POST", PATH, { json: { ...request, force, unmask: unmask || request.unmask }, headers, ...options })), isRepeated };
      } catch (error) {
        if (!(error instanceof ApiError) || options.signal?.aborted) throw error;
        if (!UNKNOWN.includes(error.status) || Date.now() > until) {
          if (isRepeated) error.detail = `${error.detail ?? ""} An earlier attempt got no response, and may have been applied.`;
          throw Object.assign(error, { isRepeated });
        }
        onWait?.();
        await sleep(PAUSE_MS, options.signal);
      }
    }
  } finally {
    running -= 1;
  }
}
