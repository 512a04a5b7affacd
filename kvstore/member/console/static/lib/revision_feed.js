// The revisions that changed keys under a prefix, newest first. After the first page, only new revisions are read.

import { pathOf } from "./bytes.js";
import { sentence } from "./format.js";
import { fetchJson } from "./http.js";
import { revisions } from "./revisions.js";

/** A value of `since` that includes all history. */
export const ALL_TIME = "1971-01-01T00:00:00Z";

/** The member ends a page after a long scan, even if it is empty. This many are read before the user is asked. */
const EMPTY_PAGES_MAX = 10;

export const historyPath = (prefix, parameters) => `/v1/history/${pathOf(prefix)}?${new URLSearchParams(parameters)}`;

export class RevisionFeed {
  /** The entries of GET /v1/history?since. */
  entries = [];
  /** Sentences that explain what the member omitted, by reason. */
  skipped = new Map();
  /** The revision at which older entries continue; 0 if there are none. */
  next = 0;
  /** The store's {revision, time} at the last refresh. */
  #seen = null;
  /** How many entries to keep, which grows with each older page. */
  #capacity;
  #options;

  /** @param {object} options `limit` per page; `since`; `after`: a revision; `all`: also leased and reserved keys; `signal` */
  constructor(prefix, options) {
    this.prefix = prefix;
    this.#options = { since: ALL_TIME, after: 0, all: false, ...options };
    this.#capacity = options.limit;
  }

  /** Add the revisions since the last call. */
  async refresh() {
    const { since, after, signal } = this.#options;
    const seen = this.#seen;
    const { current } = await revisions({ signal });
    if (seen && current.revision <= seen.revision) return;
    // Several revisions can have the same millisecond.
    const start = seen?.time ? new Date(Date.parse(seen.time) - 1).toISOString() : since;
    const { entries, next } = await this.#page(start, current.revision, Math.max(after, seen?.revision ?? 0));
    // If more than a page is new, start over instead of leaving a gap.
    this.entries = next ? entries : [...entries, ...this.entries];
    this.next = this.entries[this.#capacity]?.revision ?? (next || this.next);
    this.entries = this.entries.slice(0, this.#capacity);
    this.#seen = current;
  }

  /** Append a page of older revisions. */
  async loadOlder() {
    const { since, after, limit } = this.#options;
    const from = this.next;
    this.#capacity = this.entries.length + 2 * limit;
    const { entries, next } = await this.#page(since, from, after);
    if (this.next !== from) return;
    this.entries = [...this.entries, ...entries];
    this.next = next;
  }

  /** Read the next page that has entries. */
  async #page(since, revision, after) {
    let page = { entries: [], next: revision };
    for (let count = 0; count < EMPTY_PAGES_MAX && page.next && !page.entries.length; count += 1) {
      page = await this.#request(since, page.next, after);
    }
    return page;
  }

  async #request(since, revision, after) {
    const { limit, all, signal } = this.#options;
    const page = await fetchJson("GET", historyPath(this.prefix, { since, revision, limit, ...(all && { all }) }), { signal });
    for (const [index, reason] of page.skipped.entries()) this.skipped.set(reason, sentence(page.warnings[index]));
    // An entry itself reports how many of its keys are not listed.
    this.skipped.delete("limit");
    return { entries: page.revisions.filter((entry) => entry.revision > after), next: page.more && page.next_revision > after ? page.next_revision : 0 };
  }
}

/** Check whether an entry's keys were written, rather than only tried by a rollout that was withdrawn. */
export const wasWritten = ({ rollout }) => !rollout || rollout.state === "committed";

/** Explain why some feeds have no entries, without claiming more than was searched. */
export function emptyText(feeds) {
  const next = Math.max(0, ...feeds.map((feed) => feed.next));
  return next ? `No changes after revision ${next}; earlier revisions have not been searched.` : "No recent changes.";
}
