// The only module of the console that interprets type markers; see kvstore/documents/type_markers.py.

import { nameOf } from "./listing.js";

/** Return the key that a type marker describes, as a binary string, or null. */
export function subjectOf(key) {
  const match = key.at(-1) === 0x2f && /^(.*)\.types\/([^/]*)=(?:boolean|dotted|json|null|number|string)\/$/s.exec(nameOf(key));
  return match ? match[1] + match[2] : null;
}

/**
 * Drop the entries that would copy or restore a type marker for which the plan has a hint. A renamed marker is deleted
 * together with its key, and that of a whole properties file together with the last key.
 */
export function withoutMarkers(entries) {
  const hinted = entries.filter(({ key, after }) => after?.hint && subjectOf(key) === null);
  const owners = new Map(hinted.map((entry) => [nameOf(entry.key), entry]));
  return entries.filter(({ key, after, removes }) => {
    const subject = after ? subjectOf(key) : null;
    if (subject === null) return true;
    const owner = nameOf(key).endsWith("=dotted/") ? hinted.findLast((entry) => nameOf(entry.key).startsWith(subject)) : owners.get(subject);
    if (owner && removes) (owner.markers ??= []).push({ key: removes.key, before: removes, after: null });
    return !owner;
  });
}
