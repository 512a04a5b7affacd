// Service definitions, which are the keys under service-definitions/; see kvstore/types/definitions.py.

import { bytesOf, fromBase64, textOf, toBase64 } from "./bytes.js";
import { fetchJson } from "./http.js";
import { can } from "./session.js";
import { get } from "./store.js";
import { readableRanges } from "../parts/prefix.js";

export const DEFINITIONS = "service-definitions/";
/** The environment that the layout suggests first. */
export const STAGING = "-staging";

const HOST = "{host}";
const NAMES_MAX = 50000;

/**
 * @typedef {object} Definition
 * @property {string[]} layers
 * @property {string[]} optional
 * @property {string} promoted
 * @property {string[]} formats
 * @property {string} env_separator
 * @property {boolean} keep_case
 * @property {boolean} expand
 */

/**
 * @typedef {object} Stored
 * @property {Definition | null} definition null if the value is not a definition
 * @property {Uint8Array} value
 * @property {number} revision
 */

/** @type {Definition} */
export const DEFAULTS = { layers: [], optional: [], promoted: "", formats: ["json"], env_separator: "", keep_case: false, expand: false };

/** @param {string} name */
export const definitionKey = (name) => bytesOf(DEFINITIONS + name);

/** @param {string} layer */
export const isPerHost = (layer) => layer.includes(HOST);

/**
 * Return the part of a layer that is the same on every host.
 * @param {string} layer
 */
export const folderOf = (layer) => layer.split(HOST)[0];

/**
 * Return the layers that every instance reads.
 * @param {Definition} definition
 */
export const commonLayers = ({ layers }) => layers.filter((layer) => !isPerHost(layer));

/**
 * Check whether a service reads its keys only as files, which are never merged.
 * @param {Definition} definition
 */
export const readsFiles = ({ formats }) => formats.every((format) => format === "files");

/**
 * List the names of the definitions that the user may read, with one request for each of their permissions.
 * @param {AbortSignal} signal
 * @returns {Promise<{names: string[], more: boolean}>}
 */
export async function readDefinedNames(signal) {
  /** @param {{first: Uint8Array, end: Uint8Array | null}} range */
  const read = ({ first, end }) => {
    const json = { key: toBase64(first), range_end: end ? toBase64(end) : "", keys_only: true, limit: NAMES_MAX };
    return fetchJson("POST", "/v3/kv/range", { json, signal, reads: true });
  };
  const pages = await Promise.all(readableRanges(bytesOf(DEFINITIONS)).map(read));
  const names = pages.flatMap(({ kvs = [] }) => kvs).map(({ key }) => textOf(fromBase64(key))?.slice(DEFINITIONS.length) ?? "");
  return { names: [...new Set(names)].filter(Boolean).sort(), more: pages.some(({ more }) => more) };
}

/**
 * Read a service's definition; null if it has none, or the user may not read it.
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Stored | null>}
 */
export async function readDefinition(name, signal) {
  const key = definitionKey(name);
  const item = name && can("read", key) ? await get(key, { signal }) : null;
  return item && { definition: parseDefinition(textOf(item.value) ?? ""), value: item.value, revision: item.modRevision };
}

/**
 * Parse a stored value. Members validate it, except when root writes it through etcd's API.
 * @param {string} text
 * @returns {Definition | null}
 */
export function parseDefinition(text) {
  try {
    const definition = { ...DEFAULTS, ...JSON.parse(text) };
    const { layers, optional, formats, promoted } = definition;
    const isText = [layers, optional, formats, [promoted]].every((list) => list.every((/** @type {unknown} */ item) => typeof item === "string"));
    return isText && layers.length ? definition : null;
  } catch {
    return null;
  }
}

/**
 * Return a definition for another environment, in which the folders that have the service's name get the new one.
 * @param {Definition} definition
 * @param {string} name
 * @param {string} newName
 * @returns {Definition}
 */
export function renamed(definition, name, newName) {
  const folders = new Map([[name, newName], [`${name}-local`, `${newName}-local`]]);
  /** @param {string} layer */
  const rename = (layer) => layer.split("/").map((folder) => folders.get(folder) ?? folder).join("/");
  return { ...definition, layers: definition.layers.map(rename), optional: definition.optional.map(rename), promoted: rename(definition.promoted) };
}

/**
 * Suggest the other environments of a service. In the layout, an environment is a suffix, as in shop and shop-staging.
 * @param {string} name
 * @param {string[]} names
 */
export function relatedNames(name, names) {
  const base = names.findLast((other) => name.startsWith(`${other}-`)) ?? name;
  return names.filter((other) => other !== name && (other === base || other.startsWith(`${base}-`)));
}
