// Bulk changes, planned from the current state and applied only while that state is unchanged.
//
// A plan entry is {key, before, after}. `before` is the key's mod {revision}, or null if the key does not exist.
// `after` is null for a deletion, {value}, or {source} with the key and revision to copy from; `keepsLease` copies the
// lease too, and `hint` replaces the key's hint. `removes` is a {key, revision} to delete in the same transaction, as in
// a rename. `markers` are the entries for the key's type markers, which do not count toward the limit on operations.

import { call } from "./http.js";
import { leaseOf, write } from "./guarded_write.js";
import { validate } from "./policies.js";
import { session } from "./session.js";
import { getMany } from "./store.js";

const PART_BYTES = 64;
/** How often a batch with busy keys is tried before it is halved. */
const ATTEMPTS_MAX = 3;
/** BATCH_CHANGES_MAX in kvstore/types. */
export const BATCH_CHANGES_MAX = 10000;

/** Classify an entry as "new", "changed" or "deleted". */
export const kindOf = ({ before, after }) => (after === null ? "deleted" : before ? "changed" : "new");

/** List entries together with their type markers. */
export const withMarkers = (entries) => [...entries, ...entries.flatMap(({ markers = [] }) => markers)];

const operationsOf = ({ removes }) => (removes ? 2 : 1);

/** Return an upper bound on an entry's size in a request. */
function bytesOf({ key, after, removes, markers = [] }) {
  const value = markers.reduce((sum, marker) => sum + bytesOf(marker), after?.value?.length ?? after?.bytes ?? 0);
  return 2 * (key.length + PART_BYTES) + value + (after?.hint ? key.length + after.hint.length : 0) + (removes ? 2 * (removes.key.length + PART_BYTES) : 0);
}

/** Yield all entries if they fit in one revision, and otherwise split them into ordinary transactions. */
export function* transactions(entries) {
  const total = (measure) => entries.reduce((sum, entry) => sum + measure(entry), 0);
  if (entries.length && total(operationsOf) <= BATCH_CHANGES_MAX && total(bytesOf) <= session.current.limits.request_bytes) yield entries;
  else yield* split(entries);
}

function* split(entries) {
  const { txn_ops: operationsMax, request_bytes: bytesMax } = session.current.limits;
  let [part, operations, bytes] = [[], 0, 0];
  for (const entry of entries) {
    const [more, size] = [operationsOf(entry), bytesOf(entry)];
    if (part.length && (operations + more > operationsMax || bytes + size > bytesMax)) {
      yield part;
      [part, operations, bytes] = [[], 0, 0];
    }
    part.push(entry);
    operations += more;
    bytes += size;
  }
  if (part.length) yield part;
}

let running = 0;

/** Return a warning about leaving while a plan runs; false if none is running. */
export const isRunning = () => running > 0 && "Completed changes are kept, and the rest are canceled.";

/**
 * Apply a plan one transaction at a time, stopping at the first conflict.
 * @param {object} options `signal` prevents further transactions; `progress` receives the number of completed entries;
 *     `whole` forces a single transaction; `message` and `emergency` apply to each; `skipsChanged` adds modified keys to
 *     `skipped` instead of stopping, for entries without `removes` or `markers`
 * @returns {Promise<{done, firstRevision, revision, conflicts, skipped, canceled, error, withoutLease}>} `conflicts` lists keys that were
 *     modified concurrently; `withoutLease` lists keys whose lease has expired
 */
export async function executePlan(entries, { signal, progress, whole, message, emergency, skipsChanged }) {
  const result = { done: 0, firstRevision: null, revision: null, conflicts: [], skipped: [], canceled: false, error: null, withoutLease: [] };
  const leases = new Map();
  running += 1;
  try {
    for (const planned of whole ? [entries] : transactions(entries)) {
      const ready = await loaded(planned, { leases, signal, result });
      // With its values loaded, the batch may exceed the size limit.
      for (const part of whole ? [ready] : transactions(ready)) {
        const options = { signal, message, emergency };
        if (skipsChanged) await writeUnchanged(part, result, options);
        else result.conflicts = (await writeBatch(part, result, options)).conflicts;
        if (result.conflicts.length) return result;
        progress(result.done + result.skipped.length);
      }
    }
  } catch (error) {
    if (signal.aborted) result.canceled = true;
    else result.error = error;
  } finally {
    running -= 1;
  }
  return result;
}

/** Send one transaction, and count it in `result` if it succeeds. */
async function writeBatch(entries, result, { signal, message, emergency }) {
  signal.throwIfAborted();
  const response = await write(...transactionOf(withMarkers(entries)), { message, emergency });
  if (!response.conflicts.length) {
    result.revision = response.revision;
    result.firstRevision ??= response.revision;
    result.done += entries.length;
  }
  return response;
}

/** Write the entries whose keys are unchanged, and skip the others, like `PlanWriter.write_unchanged`. */
async function writeUnchanged(entries, result, options) {
  let pending = entries;
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt += 1) {
    const { conflicts, states } = await writeBatch(pending, result, options);
    if (!conflicts.length) return;
    const inState = (state) => pending.filter((_, index) => states[index] === state);
    result.done += inState("done").length;
    result.skipped.push(...inState("changed").map(({ key }) => key));
    pending = inState("pending");
    if (!pending.length) return;
  }
  if (entries.length === 1) {
    result.skipped.push(entries[0].key);
    return;
  }
  // A key that is created and deleted again, such as a lock, looks unchanged afterward. Halving isolates it.
  const middle = Math.ceil(pending.length / 2);
  for (const half of [pending.slice(0, middle), pending.slice(middle)]) {
    if (half.length) await writeUnchanged(half, result, options);
  }
}

/**
 * Validate a plan's values, so that it does not stop at an invalid one after writing others.
 * @returns {Promise<{violations, more, writes}>} see `validate`; `writes` is null if they exceed one request
 */
export async function validatePlan(entries, policies, signal) {
  const deletions = entries.flatMap(({ key, after, removes }) => (after ? (removes ? [removes.key] : []) : [key]));
  const writes = deletions.filter((key) => policies.checksValue(key)).map((key) => ({ key, value: null }));
  let bytes = writes.reduce((sum, { key }) => sum + key.length + PART_BYTES, 0);
  const fits = () => bytes <= session.current.limits.request_bytes;
  const checked = entries.filter(({ key, after }) => after && policies.checksValue(key));
  for (const planned of split(checked)) {
    const ready = await withValues(planned, signal);
    for (const part of split(ready)) {
      const puts = part.map(({ key, after }) => ({ key, value: after.value, hint: after.hint }));
      const report = await validate(puts, { signal });
      if (report.violations.length) return { ...report, writes: null };
      bytes += puts.reduce((sum, { key, value }) => sum + key.length + value.length + PART_BYTES, 0);
      if (fits()) writes.push(...puts);
    }
  }
  return { violations: [], more: false, writes: fits() ? writes : null };
}

/** Return a batch with the values that it copies. */
export const withValues = (entries, signal) => loaded(entries, { leases: new Map(), signal, result: { withoutLease: [] } });

/** Load the values of a batch, and drop leases that have expired. */
async function loaded(entries, { leases, signal, result }) {
  const sources = entries.filter(({ after }) => after?.source);
  const items = await getMany(sources.map(({ after }) => after.source), { signal });
  const ready = [];
  for (const entry of entries) {
    if (!entry.after?.source) {
      ready.push(entry);
      continue;
    }
    const item = items.shift();
    let lease = entry.after.keepsLease ? leaseOf(item) : undefined;
    if (lease && !(await leaseExists(lease, leases, signal))) {
      result.withoutLease.push(entry.key);
      lease = undefined;
    }
    // A current value may have been deleted since the preview, which the entry's condition reports.
    ready.push({ ...entry, after: { value: item?.value ?? new Uint8Array(), lease, hint: entry.after.hint } });
  }
  return ready;
}

/** Check whether a lease still exists, caching the result in `known`. */
export async function leaseExists(lease, known, signal) {
  if (!known.has(lease)) {
    const result = await call("GET", `/v1/leases/${lease}`, { signal }).catch((error) => {
      if (error.status !== 404) throw error;
    });
    known.set(lease, result !== undefined);
  }
  return known.get(lease);
}

/** Build a transaction with one condition per operation. */
function transactionOf(entries) {
  const conditions = entries.flatMap(({ key, before, removes }) => [{ key, revision: before?.revision ?? 0 }, ...(removes ? [removes] : [])]);
  const operations = entries.flatMap(({ key, after, removes }) => [
    after === null ? { delete: key } : { put: key, value: after.value, lease: after.lease, hint: after.hint },
    ...(removes ? [{ delete: removes.key }] : []),
  ]);
  return [conditions, operations];
}
