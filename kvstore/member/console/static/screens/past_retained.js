// A compacted revision, read from the history that policies retain.

import { pathOf, printable } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { retainedState } from "../lib/prefix_history.js";
import { command, curl, program, python } from "../lib/snippets.js";
import { lazyDetails } from "../parts/disclosure.js";
import { pagedList } from "../parts/paged_list.js";
import { maskIfSecret } from "../parts/secret.js";
import { valueDiff } from "../parts/value_diff.js";

/** List all keys of a compacted revision. */
export function retainedKeys(prefix, { revision, time, policies, signal }) {
  const all = lazyDetails("All keys at this revision", async () => {
    const value = ({ key, value: bytes }) => maskIfSecret(policies, [key], valueDiff(null, bytes));
    const list = pagedList((entry) => h("li", {}, lazyDetails(h("span.mono.name", {}, printable(entry.key)), () => value(entry))), "All keys at this revision");
    list.show(await retainedState(prefix, { revision, time, signal }));
    return list.element;
  });
  all.classList.add("all-keys");
  return all;
}

export function retainedSnippets(prefix, revision) {
  return {
    curl: () => curl("GET", `/v1/state/${pathOf(prefix)}?revision=${revision}`),
    kvstore: () => command("export", [`--rev=${revision}`], prefix, "DIRECTORY"),
    Python: () => program(`for item in db.state_at(${python(prefix)}, ${revision}).items:`, "    print(item.key, item.text)"),
  };
}
