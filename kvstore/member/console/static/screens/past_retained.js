// A compacted revision, read from the history that policies retain.

import { pathOf, printable } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { withPastHints } from "../lib/hints.js";
import { retainedState } from "../lib/prefix_history.js";
import { command, curl, program, python } from "../lib/snippets.js";
import { lazyDetails } from "../parts/disclosure.js";
import { pagedList } from "../parts/paged_list.js";
import { maskIfSecret } from "../parts/secret.js";
import { valueDiff } from "../parts/value_diff.js";

/** Return the plan that restores a compacted revision, with notices about what it may lack. */
export async function retainedPlan(prefix, { revision, time, signal }) {
  const { keys, warnings } = await retainedState(prefix, { revision, time, changes: true, signal });
  const followsLease = ({ past, current }) => !(past && current) && (past ?? current).lease !== "0";
  const entries = keys
    .filter((entry) => !followsLease(entry))
    .map(({ key, past, current }) => ({
      key,
      before: current && { revision: current.revision },
      after: past && { value: past.value, lease: current && current.lease !== "0" ? current.lease : undefined },
    }));
  const skipped = keys.length - entries.length;
  const notices = [
    h("p.quiet", {}, "This revision was compacted, and is read from the history that policies keep."),
    warnings.map((warning) => h("div.problem.warning", {}, h("strong", {}, "Deleted keys may be missing"), h("p", {}, warning))),
    skipped ? h("p", {}, `Skipping ${plural(skipped, "key")} that appeared or disappeared with a lease.`) : null,
  ];
  return { entries: await withPastHints(entries, prefix, { revision, time, signal }), notices };
}

/** List all keys of a compacted revision. */
export function retainedKeys(prefix, { revision, time, policies, signal }) {
  const all = lazyDetails("All keys at this revision", async () => {
    const value = ({ key, past }) => maskIfSecret(policies, [key], valueDiff(null, past.value));
    const list = pagedList((entry) => h("li", {}, lazyDetails(h("span.mono.name", {}, printable(entry.key)), () => value(entry))), "All keys at this revision");
    list.show((await retainedState(prefix, { revision, time, signal })).keys);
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
