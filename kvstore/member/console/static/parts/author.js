// Who wrote a revision, and why.

import { printable } from "../lib/bytes.js";
import { h } from "../lib/dom.js";

/** Render the user, message and Git commit; null if none was recorded. */
export function author({ user, message, commit, expired }) {
  if (expired) return h("span.author", {}, "lease expired");
  if (!user && !message && !commit) return null;
  const shortCommit = commit && printable(commit).replace(/^([0-9a-f]{8})[0-9a-f]+/, "$1");
  return h(
    "span.author",
    {},
    user ? [h("strong", {}, printable(user)), message ? ": " : ""] : null,
    message ? printable(message.replace(/\s+/g, " ")) : null,
    commit ? [" ", h("code.quiet", { title: `Git commit ${printable(commit)}` }, shortCommit)] : null,
  );
}
