// The latest few revisions under some prefixes, for the overview and a service's page.
// Values appear only on request, because many passwords have no secret policy.

import { fill, fillOnChange, h, loading } from "../lib/dom.js";
import { Policies } from "../lib/policies.js";
import { RevisionFeed, emptyText } from "../lib/revision_feed.js";
import { revisionRow } from "./revision_row.js";

const SHOWN = 5;

/**
 * @param {Function} [actionOf] returns the `action` of an entry's row; see `revisionRow`
 * @returns {{element, refresh, newest}} `newest` returns the latest listed revision
 */
export function recentChanges(prefixes, signal, actionOf) {
  // In a layer, leased keys are configuration too.
  const feeds = prefixes.map((prefix) => new RevisionFeed(prefix, { limit: SHOWN, all: prefix.length > 0, signal }));
  const policies = new Policies(new Uint8Array(), signal);
  const list = h("ul.rows", { "aria-label": "Latest changes" });
  const notes = h("div.quiet.notes", {}, loading());
  let rows = new Map();
  let newest;

  /** Show a revision once, even if it changed keys under several prefixes. */
  function rowOf(parts) {
    const [{ entry: first, prefix }] = parts;
    const keys = new Map(parts.flatMap(({ entry }) => entry.keys).map((change) => [change.key ?? change.key_base64, change]));
    const entry = { ...first, keys: Array.from(keys.values()), omitted_keys: parts.reduce((sum, part) => sum + (part.entry.omitted_keys ?? 0), 0) };
    return revisionRow(entry, { prefix, policies, signal, hidesValues: true, action: actionOf?.(entry, { prefix, signal }) });
  }

  async function refresh() {
    await Promise.all(feeds.map((feed) => feed.refresh()));
    const all = feeds.flatMap(({ entries, prefix }) => entries.map((entry) => ({ entry, prefix })));
    all.sort((first, second) => second.entry.revision - first.entry.revision);
    const latest = Array.from(Map.groupBy(all, ({ entry }) => `${entry.revision} ${entry.rollout?.state}`)).slice(0, SHOWN);
    // One feed can see a revision before another does.
    rows = new Map(latest.map(([name, parts]) => [`${name} ${parts.length}`, rows.get(`${name} ${parts.length}`) ?? rowOf(parts)]));
    newest = all[0]?.entry.revision;
    fill(list, Array.from(rows.values()));
    const warning = (reason) => feeds.map(({ skipped }) => skipped.get(reason)).find(Boolean);
    const whyEmpty = rows.size ? [] : [emptyText(feeds), warning("compacted")];
    const sentences = [...whyEmpty, warning("forbidden")].filter(Boolean);
    fillOnChange(notes, sentences, () => sentences.map((text) => h("p", {}, text)));
  }

  return { element: h("div", {}, list, notes), refresh, newest: () => newest };
}
