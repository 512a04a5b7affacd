// The type markers of an import, which are written with their keys; see kvstore/tools/gitops/type_plan.py.

import { concat } from "../../lib/bytes.js";
import { subjectOf } from "../../lib/files/document.js";
import { leaseOf } from "../../lib/guarded_write.js";
import { fetchJson } from "../../lib/http.js";
import { itemsOf, listUserKeys, nameOf } from "../../lib/listing.js";

const FORMAT_WITH_TYPES = 6;
/** Gateways would read the marker of a document's text as another, invalid document. */
const DOCUMENT_MARKER = /^(gateway|services)\/.*=string\/$/s;

/**
 * Add `markers` to the entries of an import, and an entry for each key of which only the type changes.
 * @param {Array<object>} planned the changes to values; see lib/plan.js
 * @returns {Promise<{entries: Array<object>, warning: string}>}
 */
export async function withTypes(planned, { read, files, target, prunes, policies, signal }) {
  if (!read.hasTypes && !read.markers.length && !prunes) return { entries: planned, warning: "" };
  const stored = (await listUserKeys(target, { signal })).keys;
  const wanted = read.markers.map(({ name, value }) => ({ key: concat(target, name), before: null, after: { value } }));
  const [names, subjects] = [nameOf, subjectOf].map((of) => new Set(wanted.map(({ key }) => of(key))));
  const entries = new Map(planned.map((entry) => [nameOf(entry.key), entry]));
  const values = new Map(files.map((file) => [nameOf(file.key), file]));
  const isOutdated = (subject) => (values.has(subject) ? prunes || read.hasTypes || subjects.has(subject) : entries.has(subject));
  const outdated = Array.from(stored.values()).filter(({ key }) => isOutdated(subjectOf(key)) && !names.has(nameOf(key)));
  const { added, warning } = await supported(wanted.filter(({ key }) => !stored.has(nameOf(key)) && !DOCUMENT_MARKER.test(nameOf(key))), policies, signal);
  const changes = [...outdated.map(({ key, revision }) => ({ key, before: { revision }, after: null })), ...added];
  // The marker of a whole properties file goes with the first key.
  const ownerOf = ({ key }) => (nameOf(key).endsWith("=dotted/") ? [...entries.keys(), ...values.keys()][0] : subjectOf(key));
  const groups = Map.groupBy(changes, ownerOf);
  const retyped = Array.from(groups.keys()).filter((name) => !entries.has(name) && values.has(name));
  const current = itemsOf(retyped.map((name) => ({ key: values.get(name).key, revision: 0 })), { signal });
  for (const name of retyped) {
    const [{ key, value }, now] = [values.get(name), (await current.next()).value];
    entries.set(name, { key, before: now && { revision: now.modRevision }, after: { value, lease: leaseOf(now) }, note: "only its type changes" });
  }
  return { entries: Array.from(entries, ([name, entry]) => ({ ...entry, markers: groups.get(name) })), warning };
}

/** Return the new markers that all members accept, even after a rollback, and the fix for the others. */
async function supported(markers, policies, signal) {
  const status = markers.length ? await fetchJson("POST", "/v3/maintenance/upgrade", { json: {}, signal, reads: true }) : null;
  if (!status || Number(status.state_format) >= FORMAT_WITH_TYPES) return { added: markers, warning: "" };
  if (status.obstacles?.length) return { added: [], warning: "Import the file again once every member runs 0.4.0 or later." };
  const added = markers.filter(({ key }) => !policies.checksValue(key));
  return { added, warning: added.length < markers.length ? "Run 'kvstore upgrade finalize', and import the file again." : "" };
}
