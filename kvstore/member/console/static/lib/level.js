// One level of the key tree. Children are loaded page by page, and the visible ones are reloaded after a change.

import { bytesField, compare, equal, pathOf, startsWith } from "./bytes.js";
import { fetchJson } from "./http.js";
import { kvPath } from "./store.js";

export const PAGE = 1000;

/**
 * Children are `{name, keys, modRevision, valueBytes, time, preview, isMasked, below, changedAt}`. `keys` is 0 for a key
 * and the key count for a prefix; `preview` is the start of the value; `below` is the level of an expanded prefix;
 * `changedAt` is when a change was last seen, if ever.
 */
export class Level {
  constructor(prefix) {
    this.prefix = prefix;
    this.children = [];
    /** The start of the unloaded range; null once everything is loaded. */
    this.next = prefix;
    /** The number of keys under the prefix; null until the first read. */
    this.count = null;
    this.revision = 0;
  }

  get isRead() {
    return this.count !== null;
  }

  /**
   * Load children, replacing the cached ones in the same range.
   * @param {Uint8Array|null} from the first name to load; null starts at the beginning
   * @param {object} options `limit`, `separator`, `revision`, `signal`
   */
  async read(from, { limit = PAGE, separator, revision, signal }) {
    const path = kvPath(this.prefix, { children: true, separator, limit, revision, skip_reserved: !this.prefix.length });
    const response = await fetchJson("GET", from ? `${path}&from=${pathOf(from)}` : path, { signal });
    const next = response.more ? bytesField(response, "next") : null;
    this.#replace(from, next, response.children.map(child));
    if (!next) this.next = null;
    else if (this.next && compare(next, this.next) > 0) this.next = next;
    this.count = response.count;
    this.revision = response.revision;
  }

  #replace(from, next, loaded) {
    const start = from ? this.#placeOf(from) : 0;
    const end = next ? this.#placeOf(next) : this.children.length;
    const previous = this.children.slice(start, end);
    const wasRead = this.isRead && (!from || !this.next || compare(from, this.next) < 0);
    let index = 0;
    for (const now of loaded) {
      while (index < previous.length && compare(previous[index].name, now.name) < 0) index += 1;
      const before = previous[index];
      const isKnown = before && equal(before.name, now.name) && !before.keys === !now.keys;
      if (isKnown) now.below = before.below;
      const isNew = !isKnown || before.modRevision !== now.modRevision || before.keys !== now.keys;
      now.changedAt = isNew ? wasRead && performance.now() : before.changedAt;
    }
    this.children = [...this.children.slice(0, start), ...loaded, ...this.children.slice(end)];
  }

  /** Return the index of the first child at or after a name. */
  #placeOf(name) {
    let [low, high] = [0, this.children.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (compare(this.children[middle].name, name) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

function child(record) {
  const keys = record.keys ?? 0;
  const name = keys ? bytesField(record, "prefix") : bytesField(record, "key");
  return {
    name,
    keys,
    modRevision: record.mod_revision,
    valueBytes: record.value_bytes,
    time: record.time,
    preview: bytesField(record, "preview"),
    isMasked: Boolean(record.masked),
    below: null,
    changedAt: false,
  };
}

/** Return the levels from the top down to a prefix. */
export function pathTo(prefix, separator) {
  const loaded = [];
  for (let end = 1; end <= prefix.length; end += 1) {
    if (end >= separator.length && equal(prefix.subarray(end - separator.length, end), separator)) {
      loaded.push(prefix.subarray(0, end));
      end += separator.length - 1;
    }
  }
  return loaded;
}

/** Return a name relative to its level. */
export const nameWithin = (name, level) => (startsWith(name, level) ? name.subarray(level.length) : name);
