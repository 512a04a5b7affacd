// Compare-and-swap writes that are applied at most once.

import { equal } from "./bytes.js";
import { sleep } from "./http.js";
import { change, get, getMany } from "./store.js";

const RETRY_TIMEOUT_MS = 30000;
const PAUSE_MS = 300;

// No response or no leader: the outcome of the write is unknown.
const UNKNOWN = [0, 502, 503, 504];

/**
 * Apply the operations atomically if no key has changed. An unknown outcome is retried, which the conditions make safe.
 * @param {Array<{key, revision}>} conditions one per operation; see `change`
 * @param {object} options `signal`; `message`; `emergency`; `onWait` is called before each retry
 * @returns {Promise<{revision: number, conflicts: Array<Uint8Array>, states}>} `conflicts` lists keys that were modified
 *     concurrently; if there are any, nothing was written, and `states` has "pending", "done" or "changed" for each operation
 */
export async function write(conditions, operations, { signal, message, emergency, onWait } = {}) {
  const until = Date.now() + RETRY_TIMEOUT_MS;
  // Equal values do not show that a hint was written.
  let mayBeDone = operations.every(({ hint }) => hint === undefined);
  for (;;) {
    try {
      const { succeeded, revision } = await change(conditions, operations, { signal, message, emergency });
      if (succeeded) return { revision, conflicts: [] };
      const now = await getMany(conditions.map(({ key }) => ({ key, revision: 0 })), { signal });
      // A retry fails its conditions if the first attempt succeeded.
      if (mayBeDone && operations.every((operation, index) => isDone(operation, now[index]))) return { revision, conflicts: [] };
      const isChanged = (condition, index) => (now[index]?.modRevision ?? 0) !== condition.revision;
      const changed = conditions.filter(isChanged);
      const states = operations.map((operation, index) => {
        if (!isChanged(conditions[index], index)) return "pending";
        return (mayBeDone || operation.hint === undefined) && isDone(operation, now[index]) ? "done" : "changed";
      });
      return { revision, conflicts: (changed.length ? changed : conditions).map(({ key }) => key), states };
    } catch (error) {
      if (signal?.aborted || !UNKNOWN.includes(error.status) || Date.now() > until) throw error;
      mayBeDone = true;
      onWait?.();
      await sleep(PAUSE_MS, signal);
    }
  }
}

const isDone = ({ value }, now) => (value && now ? equal(value, now.value) : !value && !now);

/** Return an item's lease; undefined if it has none. */
export const leaseOf = (item) => (item && item.lease !== "0" ? item.lease : undefined);

/**
 * Write or delete a key if it is unchanged since it was read. The key keeps its lease.
 * @param {Uint8Array|null} value null deletes the key
 * @param {object|null} former the item that was read; null if the key did not exist
 * @param {object} options see `write`; `hint` replaces the key's hint
 * @returns {Promise<{isDone: boolean, item: object|null}>} `item` is the current state
 */
export async function replace(key, value, previous, options) {
  const operation = value ? { put: key, value, lease: leaseOf(previous), hint: options.hint } : { delete: key };
  const { conflicts } = await write([{ key, revision: previous?.modRevision ?? 0 }], [operation], options);
  return { isDone: !conflicts.length, item: await get(key, { signal: options.signal }) };
}
