// Service definitions, which are the keys under service-definitions/; see kvstore/types/definitions.py.

import { bytesOf, fromBase64, textOf, toBase64 } from "./bytes.js";
import { convert, fetchJson } from "./http.js";
import { can } from "./session.js";
import { get } from "./store.js";
import { readableRanges } from "../parts/prefix.js";

export const DEFINITIONS = "service-definitions/";
/** The environment that the layout suggests first. */
export const STAGING = "-staging";

const HOST = "{host}";
const NEW_NAME = "{service}";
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
 * List the definitions that the user may read, with one request for each of their permissions.
 * @param {boolean} keysOnly
 * @param {AbortSignal} signal
 * @returns {Promise<{values: Map<string, string>, more: boolean}>} `values` by the services' names
 */
async function listDefinitions(keysOnly, signal) {
  /** @param {{first: Uint8Array, end: Uint8Array | null}} range */
  const read = ({ first, end }) => {
    const json = { key: toBase64(first), range_end: end ? toBase64(end) : "", keys_only: keysOnly, limit: NAMES_MAX };
    return fetchJson("POST", "/v3/kv/range", { json, signal, reads: true });
  };
  const pages = await Promise.all(readableRanges(bytesOf(DEFINITIONS)).map(read));
  /** @param {string} field */
  const text = (field) => textOf(fromBase64(field)) ?? "";
  const values = new Map(pages.flatMap(({ kvs = [] }) => kvs).map(({ key, value = "" }) => [text(key).slice(DEFINITIONS.length), text(value)]));
  values.delete("");
  return { values, more: pages.some(({ more }) => more) };
}

/**
 * List the names of the definitions that the user may read.
 * @param {AbortSignal} signal
 * @returns {Promise<{names: string[], more: boolean}>}
 */
export async function readDefinedNames(signal) {
  const { values, more } = await listDefinitions(true, signal);
  return { names: [...values.keys()].sort(), more };
}

/**
 * List the services that read keys under a prefix, among those whose definitions the user may read.
 * @param {string} prefix
 * @param {AbortSignal} signal
 */
export async function readServicesOf(prefix, signal) {
  /** @param {string} layer */
  const overlaps = (layer) => {
    const [host] = prefix.slice(folderOf(layer).length).split("/");
    const folder = layer.split(HOST).join(host);
    return folder.startsWith(prefix) || prefix.startsWith(folder);
  };
  const { values } = await listDefinitions(false, signal);
  return [...values].filter(([, value]) => parseDefinition(value)?.layers.some(overlaps)).map(([name]) => name).sort();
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
 * Ask the member for the definition of a service's new environment; see kvstore/changes/new_environment.py.
 * @param {string} service
 * @param {AbortSignal} signal
 * @returns {Promise<(name: string) => Pick<Definition, "layers" | "optional" | "promoted">>} returns its layers, given its name
 */
export async function readEnvironmentLayers(service, signal) {
  /** @type {Definition} */
  const { layers, optional, promoted } = { ...DEFAULTS, ...(await convert("environment", { service }, signal)) };
  return (name) => {
    /** @param {string} layer */
    const named = (layer) => layer.split(NEW_NAME).join(name);
    return { layers: layers.map(named), optional: optional.map(named), promoted: named(promoted) };
  };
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
