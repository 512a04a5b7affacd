// Key-value calls shared by several screens.

import { fromBase64, pathOf, toBase64, toJsonBytes } from "./bytes.js";
import { ApiError, fetchJson } from "./http.js";

const PLAIN_BYTES_MAX = 64 * 1024;

/** Build a /v1/kv/ path, omitting parameters that are null or false. */
export function kvPath(key, parameters = {}) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (value !== null && value !== undefined && value !== false) query.set(name, value === true ? "" : value);
  }
  const path = pathOf(key);
  if (path === "." || path === "..") {
    throw new ApiError(400, {
      title: "This key cannot be requested from a browser",
      detail: `Browsers remove "${path}" from URLs. Use the command line: kvstore get ${path}`,
    });
  }
  return `/v1/kv/${path}${query.size ? `?${query}` : ""}`;
}

/**
 * Get a key, optionally at a past revision; null if it does not exist.
 * @param {Uint8Array} key
 * @param {{revision?: number, signal?: AbortSignal}} [options]
 * @returns {Promise<{key, value, createRevision, modRevision, version, lease, revision}>} `lease` is a decimal string,
 *     "0" for none; `revision` is the store revision
 */
export async function get(key, { revision = 0, signal } = {}) {
  const json = { key: toBase64(key), revision: String(revision) };
  const result = await fetchJson("POST", "/v3/kv/range", { json, signal, reads: true });
  const item = itemOf(key, result);
  return item && { ...item, revision: Number(result.header.revision) };
}

function itemOf(key, { kvs }) {
  if (!kvs?.length) return null;
  const [item] = kvs;
  return {
    key,
    value: fromBase64(item.value ?? ""),
    createRevision: Number(item.create_revision),
    modRevision: Number(item.mod_revision),
    version: Number(item.version),
    lease: item.lease ?? "0",
  };
}

/** JSON escapes can make a string six times longer, whereas base64 has a fixed overhead. */
export const encoded = (bytes) => (bytes.length > PLAIN_BYTES_MAX ? { base64: toBase64(bytes) } : toJsonBytes(bytes));
