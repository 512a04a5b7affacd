// Hints: the type and the position that a key's version has in its document; see kvstore/documents/hints.py.

import { fromBase64, toBase64 } from "./bytes.js";
import { convert } from "./files/document.js";
import { fetchJson } from "./http.js";
import { nameOf } from "./listing.js";
import { kvPath } from "./store.js";
import { withoutMarkers } from "./type_markers.js";

const TYPE = /^[a-z]*/;

export const typeIn = (hint = "") => TYPE.exec(hint)[0];

export const withType = (hint, type) => hint.replace(TYPE, type);

export const typeName = (type) => (type === "json" ? "list or object" : type || "string");

/** Describe a change of type; an empty string if there is none. */
export const typeChange = (before, after) => (typeName(before) === typeName(after) ? "" : `type: ${typeName(before)} → ${typeName(after)}`);

/** Describe a change from one hint to another, for a plan entry's `note`. */
export function hintChange(before, after, isSameValue) {
  return typeChange(typeIn(before), typeIn(after)) || (isSameValue && before !== after ? "only its position changes" : "");
}

/** Return the hint that restores a version of a key's history, whose type may come from a type marker. */
export const hintOf = ({ hint = "", type = "" }) => withType(hint, type);

async function readVersion({ key, modRevision }) {
  const { versions } = await fetchJson("GET", kvPath(key, { history: true, revision: modRevision - 1, limit: 1 }));
  return versions[0] ?? {};
}

/** Return the type of an item; an empty string if it has none. */
export const readType = async (item) => (await readVersion(item)).type ?? "";

export const readHint = async (item) => hintOf(await readVersion(item));

/**
 * Read the hints under a prefix at a revision or time, with its type markers folded in.
 * @param {object} options `changes`: only the keys whose value or hint differs now
 * @returns {Promise<Map<string, {bytes, hint, currentHint}>>} by `nameOf`; `bytes` is the size of the value
 */
export async function readHints(prefix, { revision, time, changes = false, signal }) {
  const keys = await convert("hints", { prefix: toBase64(prefix), changes, ...(time ? { time: time.getTime() } : { revision }) }, signal);
  return new Map(keys.map(([key, bytes, hint, currentHint]) => [nameOf(fromBase64(key)), { bytes, hint, currentHint }]));
}

/** Give the entries of a restore the hints that their keys had, and note the types that change. */
export async function withPastHints(entries, prefix, options) {
  if (!entries.length) return entries;
  const hints = await readHints(prefix, { ...options, changes: true });
  const hinted = entries.map((entry) => {
    const { bytes, hint, currentHint } = hints.get(nameOf(entry.key)) ?? {};
    if (!entry.after || hint === undefined) return entry;
    return { ...entry, after: { ...entry.after, bytes, hint }, note: entry.before ? hintChange(currentHint, hint, false) : "" };
  });
  return withoutMarkers(hinted);
}
