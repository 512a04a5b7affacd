// The files that `kvstore run --dir` writes for some layers. A later layer replaces a whole file.

import { bytesOf, printable } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { listUserKeys } from "../lib/listing.js";
import { link } from "../lib/router.js";
import { subjectOf } from "../lib/type_markers.js";
import { table } from "./table.js";

/** As many as `run` accepts. */
const SHOWN = 1000;

/** @typedef {{layer: string, key: Uint8Array, revision: number}} Version */

/**
 * Load and render the files, each with its layer. No value is read.
 * @param {string[]} layers
 * @param {AbortSignal} signal
 */
export async function layerFiles(layers, signal) {
  const files = Array.from(await readFiles(layers, signal)).sort(([first], [second]) => (first < second ? -1 : 1));
  const rows = table("Files", ["File", "Layer", "Revision"]);
  rows.show(files.slice(0, SHOWN).map(([name, versions]) => ({ id: name, signature: "", cells: () => cellsOf(name, versions) })));
  const about = h("p", {}, files.length ? "The files of " : "There are no files in ", h("span.mono", {}, printable(layers.join(" + "))));
  const rest = files.length - SHOWN;
  return h("div.origins", {}, about, rows.element, rest > 0 ? h("p.quiet.notes", {}, `and ${count(rest)} more`) : null);
}

/**
 * Return the versions of each file at one revision, the last layer first.
 * @param {string[]} layers
 * @param {AbortSignal} signal
 */
async function readFiles(layers, signal) {
  /** @type {Map<string, Version[]>} */
  const files = new Map();
  let pinned;
  for (const layer of layers) {
    const prefix = bytesOf(layer);
    const listing = await listUserKeys(prefix, { revision: pinned, signal });
    pinned = listing.revision;
    for (const { key, revision } of listing.keys.values()) {
      const name = printable(key.subarray(prefix.length));
      const isMarker = !name || name.endsWith("/") || subjectOf(key) !== null;
      if (!isMarker) files.set(name, [{ layer, key, revision }, ...(files.get(name) ?? [])]);
    }
  }
  return files;
}

/**
 * @param {string} name
 * @param {Version[]} versions
 */
function cellsOf(name, [current, ...replaced]) {
  const notes = replaced.map(({ key }) => h("div.quiet", {}, "replaces ", keyLink(key, printable(key))));
  return [keyLink(current.key, name), [h("span.mono", {}, printable(current.layer)), notes], count(current.revision)];
}

/**
 * @param {Uint8Array} key
 * @param {string} label
 */
const keyLink = (key, label) => h("a.mono", { href: link("key", new Uint8Array(key)) }, label);
