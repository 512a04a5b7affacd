// The latest few revisions under some prefixes, for the overview and a service's page.
// Values appear only on request, because many passwords have no secret policy.

import { fill, fillOnChange, h, loading } from "../lib/dom.js";
import { Policies } from "../lib/policies.js";
import { RevisionFeed, emptyText } from "../lib/revision_feed.js";
import { revisionRow } from "./revision_row.js";

const SHOWN = 5;

/** @returns {{element, refresh, newest}} `newest` returns the latest listed revision */
export function recentChanges(prefixes, signal) {
  // In a layer, leased keys are configuration too.
  const feeds = prefixes.map((prefix) => new RevisionFeed(prefix, { limit: SHOWN, all: prefix.length > 0, signal }));
  const policies = new Policies(new Uint8Array(), signal);
  const list = h("ul.rows", { "aria-label": "Latest changes" });
  const notes = h("div.quiet.notes", {}, loading());
  let rows = new Map();

  async function refresh() {
    await Promise.all(feeds.map((feed) => feed.refresh()));
    const all = feeds.flatMap(({ entries, prefix }) => entries.map((entry) => ({ entry, prefix })));
    const latest = all.sort((first, second) => second.entry.revision - first.entry.revision).slice(0, SHOWN);
    rows = new Map(latest.map(({ entry, prefix }) => [entry, rows.get(entry) ?? revisionRow(entry, { prefix, policies, signal, hidesValues: true })]));
    fill(list, Array.from(rows.values()));
    const warning = (reason) => feeds.map(({ skipped }) => skipped.get(reason)).find(Boolean);
    const whyEmpty = rows.size ? [] : [emptyText(feeds), warning("compacted")];
    const sentences = [...whyEmpty, warning("forbidden")].filter(Boolean);
    fillOnChange(notes, sentences, () => sentences.map((text) => h("p", {}, text)));
  }

  return { element: h("div", {}, list, notes), refresh, newest: () => rows.keys().next().value?.revision };
}
