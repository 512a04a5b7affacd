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
 * Read all keys at a revision or time, or with `changes` those that differ now. Secrets are not masked.
 * @returns {Promise<{warnings, keys: Array<{key, past, current}>}>} each version is null or {value, revision, lease}
 */
export async function retainedState(prefix, { revision, time, changes = false, signal }) {
  const json = { prefix: toBase64(prefix), changes, reveal: true, ...(time ? { time: String(time.getTime()) } : { revision: String(revision) }) };
  const state = { warnings: [], keys: [] };
  let bytes = 0;
  for (;;) {
    const page = await fetchJson("POST", "/v3/kv/prefix-state", { json, signal, reads: true });
    state.warnings.push(...(page.warnings ?? []));
    for (const entry of page.keys ?? []) {
      const [past, current] = [entry.past, entry.current].map(versionOf);
      state.keys.push({ key: fromBase64(entry.key), past, current });
      bytes += (past?.value.length ?? 0) + (current?.value.length ?? 0);
    }
    if (!page.next_key) return state;
    if (state.keys.length > KEYS_MAX || bytes > BYTES_MAX) {
      throw new ApiError(400, { title: "Too many keys", detail: `This screen supports up to ${count(KEYS_MAX)} keys and 256 MiB. Choose a longer prefix.` });
    }
    Object.assign(json, { from_key: page.next_key, revision: page.revision, time: "0" });
  }
}

const versionOf = (version) => (version ? { value: fromBase64(version.value ?? ""), revision: Number(version.revision), lease: version.lease ?? "0" } : null);
