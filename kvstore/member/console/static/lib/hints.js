// Hints: the type and the position that a key's version has in its document; see kvstore/documents/hints.py.

import { fromBase64, toBase64 } from "./bytes.js";
import { convert, fetchJson } from "./http.js";
import { nameOf } from "./listing.js";
import { kvPath } from "./store.js";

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
 * Read the hints under a prefix at a revision, with its type markers folded in.
 * @returns {Promise<Map<string, string>>} by `nameOf`
 */
export async function readHints(prefix, { revision, signal }) {
  const keys = await convert("hints", { prefix: toBase64(prefix), revision }, signal);
  return new Map(keys.map(([key, hint]) => [nameOf(fromBase64(key)), hint]));
}
