// The keys under a prefix as one YAML or JSON document, or as a tree of files. The formats are those of `kvstore
// export` and `kvstore apply`, defined in kvstore/changes/folders.

import { bytesOf, compare, equal, fromBase64, printable, textOf, toBase64 } from "../bytes.js";
import { size } from "../format.js";
import { call, convert, fetchJson } from "../http.js";
import { nameOf } from "../listing.js";
import { session } from "../session.js";
import { modes } from "./archive.js";

/** A folder's settings file, which holds the prefix and any keys too long for a file name. */
export const SETTINGS = ".kvstore.yaml";
const ATTRIBUTES = [".gitattributes", "# These files are values: do not convert line endings.\n* -text\n"];
const KEYS_LINE = "\nkeys:\n";
/** The brackets, quotes and commas around a key and its value in a request. */
const PAIR_OVERHEAD_BYTES = 8;
/** The default prefix sent to the node. It comes back only if the file names none. */
const NO_PREFIX = "\0";
const PROBLEMS_MAX = 20;

/** Files that cannot be imported, with one message per problem. */
export class FileError extends Error {
  constructor(problems) {
    const more = problems.length - PROBLEMS_MAX;
    super("Cannot import these files");
    this.status = 400;
    this.problems = problems.slice(0, PROBLEMS_MAX).concat(more > 0 ? [`and ${more} more`] : []);
    this.detail = this.problems.join("\n");
  }
}

/** The largest file that the node parses (FILE_BYTES_MAX in paths.py). */
export const DOCUMENT_BYTES_MAX = 32 * 1024 * 1024;

/** Return the file path of each key name; null if the name is too long for a file. */
export const pathsOf = (names, signal) => convert("paths", names.map((name) => toBase64(name)), signal);

/** Return the comment lines that keep an import from undoing the changes made after this revision. */
export function stampOf(prefix, revision, items, signal) {
  const names = items.map(({ name }) => toBase64(name));
  return convert("stamp", { prefix: toBase64(prefix), revision, cluster_id: session.current.cluster_id, names }, signal);
}

const asFileError = (error) => (error.status === 400 && error.serverMessage ? new FileError(error.serverMessage.split("\n")) : error);

/**
 * Have the node render a document as YAML, and return its parts for a Blob.
 * @param {{prefix: Uint8Array, items: Array<{name, value}>, hints: Array<{name, hint}>, hasMasks: boolean, stamp: string}} document names exclude the prefix
 */
export async function writeYaml({ prefix, items, hints, hasMasks = false, stamp = "" }, signal) {
  const parts = [];
  const requests = Array.from(batches(items.toSorted((first, second) => compare(first.name, second.name)), encodeItem));
  for (const keys of requests) {
    // The hints follow the last key.
    const json = { prefix: toBase64(prefix), keys, masked: hasMasks, hints: keys === requests.at(-1) ? encodeHints(hints) : [] };
    const response = await call("POST", "/ui/convert/render", { json, reads: true, signal });
    const text = await response.text();
    // Every batch comes back as a complete document; only the first keeps its header.
    parts.push(parts.length ? text.slice(text.indexOf(KEYS_LINE) + KEYS_LINE.length) : text);
  }
  return [...parts, stamp];
}

export const encodeHints = (hints = []) => hints.map(({ name, hint }) => [toBase64(name), hint]);

const encodeItem = ({ name, value }) => [toBase64(name), toBase64(value)];

/** Encode items as pairs of strings, and group them into requests. */
function* batches(items, encode) {
  let [batch, bytes] = [[], 0];
  for (const item of items) {
    const pair = encode(item);
    const pairBytes = pair[0].length + pair[1].length + PAIR_OVERHEAD_BYTES;
    if (batch.length && bytes + pairBytes > session.current.limits.request_bytes) {
      yield batch;
      [batch, bytes] = [[], 0];
    }
    batch.push(pair);
    bytes += pairBytes;
  }
  yield batch;
}

/** Render a document as JSON; null if a key or value is not valid UTF-8. */
export function writeJson({ prefix, items, hasMasks, stamp }) {
  if ([prefix, ...items.flatMap(({ name, value }) => [name, value])].some((bytes) => textOf(bytes) === null)) return null;
  const keys = items.map(({ name, value }) => `    ${JSON.stringify(textOf(name))}: ${JSON.stringify(textOf(value))}`);
  const fields = Object.entries({ prefix: textOf(prefix), ...(hasMasks && { masked: true }), ...(stamp && { stamp }) });
  return `{\n${fields.map(([name, value]) => `  "${name}": ${JSON.stringify(value)},\n`).join("")}  "keys": {\n${keys.join(",\n")}\n  }\n}\n`;
}

/** Return the file contents of an exported folder, by path. */
export async function filesOf({ prefix, items, hints, hasMasks, stamp }, signal) {
  const files = new Map();
  const rest = [];
  const paths = await pathsOf(items.map(({ name }) => name), signal);
  let index = 0;
  for (const batch of batches(items, encodeItem)) {
    for (const suffix of await convert("suffixes", batch.map(([, value]) => value), signal)) {
      if (paths[index] === null) rest.push(items[index]);
      else files.set(paths[index] + suffix, items[index].value);
      index += 1;
    }
  }
  files.set(SETTINGS, bytesOf((await writeYaml({ prefix, items: rest, hints, hasMasks, stamp }, signal)).join("")));
  files.set(ATTRIBUTES[0], bytesOf(ATTRIBUTES[1]));
  return files;
}

/**
 * Have the node parse a document.
 * @param {Uint8Array} data
 * @param {string} source the file name, which selects the format and appears in error messages
 * @param {object} options `format` overrides the name; `profile`; `encoding`; `needsPrefix` rejects a file that does not name its prefix
 * @returns {Promise<{prefix, items: Array<{name, value}>, hints, isExact, hasMasks, isPrefixInferred, hasTypes, warnings}>} `prefix` is
 *     null if the file names none; an inferred one is only what the keys have in common
 * @throws {FileError} with `profiles` if the user must choose one, or `needsEncoding`
 */
export async function readDocument(data, source, { format = "", profile = "", encoding = "", needsPrefix = true } = {}) {
  if (data.length > DOCUMENT_BYTES_MAX) {
    throw new FileError([`${source} exceeds the limit of ${size(DOCUMENT_BYTES_MAX)} for a single file; use “kvstore apply”`]);
  }
  try {
    const query = new URLSearchParams({ name: source, format, profile, encoding, ...(needsPrefix ? {} : { default_prefix: NO_PREFIX }) });
    const parsed = await fetchJson("POST", `/ui/convert/parse?${query}`, { body: data, reads: true });
    if (parsed.problem) throw Object.assign(new FileError([parsed.problem]), { profiles: parsed.profiles, needsEncoding: parsed.needs_encoding });
    return {
      prefix: !needsPrefix && parsed.prefix === btoa(NO_PREFIX) ? null : fromBase64(parsed.prefix),
      items: parsed.keys.map(([name, value]) => ({ name: fromBase64(name), value: fromBase64(value) })),
      hints: (parsed.hints ?? []).map(([name, hint]) => ({ name: fromBase64(name), hint })),
      isExact: parsed.exact,
      hasMasks: Boolean(parsed.masked),
      isPrefixInferred: Boolean(parsed.prefix_inferred),
      hasTypes: Boolean(parsed.has_types),
      quoted: parsed.quoted,
      stamp: parsed.stamp,
      warnings: parsed.warnings ?? [],
    };
  } catch (error) {
    throw error.status === 400 && error.serverMessage ? new FileError([error.serverMessage]) : error;
  }
}

/**
 * Read keys from a tree of files.
 * @param {Map<string, Uint8Array>} files contents by path, without the skipped files
 * @param {Uint8Array} prefix the default if there is no settings file
 * @returns {Promise<{prefix, items, isExact}>}
 * @throws {FileError}
 */
export async function readTree(files, prefix) {
  const settings = files.has(SETTINGS) ? await readDocument(files.get(SETTINGS), SETTINGS) : { prefix, items: [], isExact: false };
  const places = new Map(settings.items.map(({ name }) => [nameOf(name), SETTINGS]));
  const items = [...settings.items];
  const problems = [];
  const keyFiles = Array.from(files).filter(([path]) => path !== SETTINGS);
  for (const batch of batches(keyFiles, ([path, content]) => [path, toBase64(content)])) {
    const keys = await convert("keys", { files: Object.fromEntries(batch), exact: settings.isExact }).catch((error) => {
      throw asFileError(error);
    });
    for (const [path] of batch) {
      const [name, value] = keys[path].map((text) => fromBase64(text));
      // The node sees one batch at a time, and no prefix.
      const other = places.get(nameOf(name));
      if (other) problems.push(`${printable(bytesOf(path))}: ${other} defines the same key; remove one of them`);
      else if (!name.length && !settings.prefix.length) problems.push(`${printable(bytesOf(path))}: the key would be empty; rename the file`);
      places.set(nameOf(name), path);
      items.push({ name, value, mode: modes.get(files.get(path)), content: equal(value, files.get(path)) ? undefined : files.get(path) });
    }
  }
  if (problems.length) throw new FileError(problems);
  return { ...settings, items };
}
