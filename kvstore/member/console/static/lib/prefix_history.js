// The past of a prefix, including the versions that policies retain after compaction.

import { fromBase64, pathOf, toBase64 } from "./bytes.js";
import { count } from "./format.js";
import { ApiError, fetchJson } from "./http.js";
import { KEYS_MAX } from "./listing.js";

const BYTES_MAX = 256 * 1024 * 1024;

/** Return the revision that a prefix had at a time. It fails if the retained history does not cover that time. */
export async function revisionAt(prefix, date, signal) {
  const query = new URLSearchParams({ time: date.toISOString(), limit: 1 });
  return (await fetchJson("GET", `/v1/state/${pathOf(prefix)}?${query}`, { signal })).revision;
}

/**
 * Read all keys at a revision or time. Secrets are not masked.
 * @returns {Promise<Array<{key, value}>>}
 */
export async function retainedState(prefix, { revision, time, signal }) {
  const json = { prefix: toBase64(prefix), reveal: true, ...(time ? { time: String(time.getTime()) } : { revision: String(revision) }) };
  const keys = [];
  let bytes = 0;
  for (;;) {
    const page = await fetchJson("POST", "/v3/kv/prefix-state", { json, signal, reads: true });
    for (const { key, past } of page.keys ?? []) {
      keys.push({ key: fromBase64(key), value: fromBase64(past.value ?? "") });
      bytes += keys.at(-1).value.length;
    }
    if (!page.next_key) return keys;
    if (keys.length > KEYS_MAX || bytes > BYTES_MAX) {
      throw new ApiError(400, { title: "Too many keys", detail: `This screen supports up to ${count(KEYS_MAX)} keys and 256 MiB. Choose a longer prefix.` });
    }
    Object.assign(json, { from_key: page.next_key, revision: page.revision, time: "0" });
  }
}
