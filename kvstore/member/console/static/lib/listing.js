// Bulk reads of keys.

import { bytesField, printable } from "./bytes.js";
import { count } from "./format.js";
import { ApiError, fetchJson, streamLines } from "./http.js";
import { isReserved } from "./policies.js";
import { kvPath } from "./store.js";

export const KEYS_MAX = 100000;

// Latin-1 maps each byte to a distinct character.
const letters = new TextDecoder("latin1");

/** Convert bytes to a unique string, for use as a Map key. */
export const nameOf = (bytes) => letters.decode(bytes);

/** Count the keys under a prefix, and return the revision of the count. */
export async function countPrefix(prefix, { revision, signal } = {}) {
  const result = await fetchJson("GET", kvPath(prefix, { prefix: true, keys_only: true, limit: 1, revision }), { signal });
  return { count: result.count, revision: revision ?? result.revision };
}

/**
 * List the keys under a prefix at a single revision.
 * @returns {Promise<{revision, keys: Map<string, {key, revision}>}>} sorted by name, each with its mod revision
 */
export async function listPrefix(prefix, { revision, signal } = {}) {
  const total = await countPrefix(prefix, { revision, signal });
  if (total.count > KEYS_MAX) {
    throw new ApiError(400, {
      title: `Too many keys: ${count(total.count)}${prefix.length ? ` under ${printable(prefix)}` : ""}`,
      detail: `This screen supports up to ${count(KEYS_MAX)} keys. Choose a longer prefix.`,
    });
  }
  const keys = new Map();
  if (!total.count) return { revision: total.revision, keys };
  const path = kvPath(prefix, { prefix: true, keys_only: true, revision: total.revision });
  for await (const line of streamLines(path, { signal })) {
    const key = bytesField(line, "key");
    keys.set(nameOf(key), { key, revision: line.mod_revision });
  }
  return { revision: total.revision, keys };
}

/** Like `listPrefix`, without the keys that hold instance reports and rollouts. */
export async function listUserKeys(prefix, options) {
  const listing = await listPrefix(prefix, options);
  for (const [name, { key }] of listing.keys) if (isReserved(key)) listing.keys.delete(name);
  return listing;
}
