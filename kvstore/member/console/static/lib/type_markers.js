// The only module of the console that interprets type markers; see kvstore/documents/type_markers.py.

import { nameOf } from "./listing.js";

/** Return the key that a type marker describes, as a binary string, or null. */
export function subjectOf(key) {
  const match = key.at(-1) === 0x2f && /^(.*)\.types\/([^/]*)=(?:boolean|dotted|json|null|number|string)\/$/s.exec(nameOf(key));
  return match ? match[1] + match[2] : null;
}

/** Return the type that a type marker gives its key. */
export const markedType = (key) => /=([a-z]+)\/$/.exec(nameOf(key))[1];
