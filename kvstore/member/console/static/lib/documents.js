// A prefix as the text of one document. The node renders, parses and plans it.

import { pathOf } from "./bytes.js";
import { call, fetchJson } from "./http.js";

export const documentPath = (prefix, format) => `/v1/config?prefix=${pathOf(prefix)}&format=${format}`;

/** Read a prefix as it is stored, with its secrets masked. */
export async function readStored(prefix, format, signal) {
  const path = `${documentPath(prefix, format)}&stored`;
  const response = await call("GET", path, { signal });
  const text = await response.text();
  const isEmpty = response.headers.has("X-Kvstore-Empty-Prefix");
  return { path, text: isEmpty ? "" : text, etag: response.headers.get("ETag"), revision: Number(response.headers.get("X-Kvstore-Revision")) };
}

/**
 * Read a prefix for the editor. If it is a file that is stored whole, the text is that file's own.
 * @returns {Promise<object>} as for `readStored`, with `format`. For such a file also `isWhole`, and `overrides`: the
 *     top-level names of the other keys
 */
export async function readEditable(prefix, format, signal) {
  const json = await readStored(prefix, "json", signal);
  const { "": file, ...others } = JSON.parse(json.text || "{}");
  if (typeof file !== "string") return { ...(format === "json" ? json : await readStored(prefix, format, signal)), format };
  const stored = { ...json, text: file, format: /^\s*\{\s*"/.test(file) ? "json" : "yaml", overrides: Object.keys(others) };
  return asWholeFile(prefix, stored, { prune: false });
}

/** Make `writeStored` store the file in one key. With `prune`, that key replaces all others except secrets. */
export const asWholeFile = (prefix, stored, { prune }) => ({ ...stored, isWhole: true, path: `${documentPath(prefix, stored.format)}&whole&prune=${prune}` });

/**
 * Replace the result of `readStored` with a new text. The status is 412 if the document has changed since.
 * @param {object} options `query`: further parameters; for the others, see `call`
 * @returns {Promise<{revision, changes, warnings}>}
 */
export function writeStored({ path, etag }, text, { query = {}, ...options }) {
  const parameters = Object.entries(query).map(([name, value]) => `&${name}=${encodeURIComponent(value)}`);
  return fetchJson("PUT", path + parameters.join(""), { body: text, headers: { "If-Match": etag }, ...options });
}

/** Return what `writeStored` would change. */
export const planStored = (stored, text, signal) => writeStored(stored, text, { query: { dry_run: true }, reads: true, signal });

/** Start a rollout of a new text; for `settings`, see `startRollout`. */
export function rollOutStored(stored, text, { bake_ms: bake, timeout_ms: timeout, ...settings }, options) {
  return writeStored(stored, text, { query: { ...settings, bake: `${bake / 1000}s`, timeout: `${timeout / 1000}s` }, ...options });
}
