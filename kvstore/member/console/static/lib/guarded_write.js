// Compare-and-swap writes of one key, which are applied at most once.

import { equal } from "./bytes.js";
import { batchOf, commitChange } from "./change.js";
import { get } from "./store.js";

/**
 * Return the entry that writes or deletes a key if it is unchanged since it was read. The key keeps its lease.
 * @param {Uint8Array|null} value null deletes the key
 * @param {object|null} previous the item that was read; null if the key did not exist
 * @param {string} [hint] replaces the key's hint
 */
export const replacing = (key, value, previous, hint) => ({ key, before: previous && { revision: previous.modRevision }, after: value && { value, hint, lease: previous?.lease } });

/**
 * Commit the result of `replacing`.
 * @param {object} options see `commitChange`
 * @returns {Promise<{isDone: boolean, item: object|null}>} `item` is the current state
 */
export async function replace(entry, options) {
  const { result, isRepeated } = await commitChange(batchOf([entry]), options);
  const item = await get(entry.key, { signal: options.signal });
  const { after } = entry;
  // A retry fails its condition if the first attempt succeeded. Otherwise, an equal value does not show that a hint was written.
  const isEqual = after && item ? equal(after.value, item.value) && (isRepeated || after.hint === undefined) : !after && !item;
  return { isDone: Boolean(result?.succeeded) || isEqual, item };
}
