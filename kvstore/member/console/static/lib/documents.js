// A prefix as the text of one document. The node renders, parses and plans it.

import { bytesOf, pathOf, toBase64 } from "./bytes.js";
import { call } from "./http.js";

export const documentPath = (prefix, format) => `/v1/config?prefix=${pathOf(prefix)}&format=${format}`;

/** Read a prefix as it is stored, with its secrets masked. */
async function readStored(prefix, format, signal) {
  const response = await call("GET", `${documentPath(prefix, format)}&stored`, { signal });
  const text = await response.text();
  const isEmpty = response.headers.has("X-Kvstore-Empty-Prefix");
  return { text: isEmpty ? "" : text, etag: response.headers.get("ETag").replace(/^W\/|"/g, ""), revision: Number(response.headers.get("X-Kvstore-Revision")) };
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
  return { ...json, text: file, format: /^\s*\{\s*"/.test(file) ? "json" : "yaml", isWhole: true, overrides: Object.keys(others) };
}

/**
 * Return the request that replaces the result of `readEditable` with a new text. Concurrent changes are merged by key.
 * A whole file is one key, so the status is then 412 instead.
 * @param {boolean} asWhole store the text in one key, which replaces all others except secrets
 */
export function editRequest(prefix, { format, etag, revision, isWhole }, text, asWhole = isWhole) {
  const document = { document: toBase64(bytesOf(text)), format, whole: asWhole, stored: !asWhole, keep: isWhole };
  return { prefix: toBase64(prefix), document, if_match: [etag], merge_base: isWhole ? undefined : revision, drops_overrides: isWhole };
}
