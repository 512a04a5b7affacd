// Runs a plan with a progress bar, a Cancel button and a summary.

import { printable, startsWith } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { BATCH_CHANGES_MAX, executePlan, transactions } from "../lib/plan.js";
import { link } from "../lib/router.js";
import { session } from "../lib/session.js";
import { errorBox } from "./notice.js";
import { pagedList } from "./paged_list.js";
import { tally } from "./plan_view.js";

const NAMED = 5;

/** Check whether a plan fits in one transaction, judging by the value sizes known so far. */
export const fitsOneTransaction = (entries) => transactions(entries).next().value?.length === entries.length;

/** Explain why a plan needs several transactions, and how to avoid that. */
export function splitWarning(entries) {
  const { request_bytes: bytes } = session.current.limits;
  const steps = Array.from(transactions(entries)).length;
  return h(
    "div.problem.warning",
    {},
    h("strong", {}, `Too large for one transaction: at least ${count(steps)} are needed`),
    h(
      "p",
      {},
      "Other clients may see partial results. To apply it atomically, select fewer keys. ",
      `One revision can have ${count(BATCH_CHANGES_MAX)} changes, within `,
      h("code", {}, `--max-request-bytes=${bytes}`),
      ".",
    ),
  );
}

/**
 * Run a plan and show its progress in `container`.
 * @param {Array<object>} entries see lib/plan.js
 * @param {object} options `refresh` rebuilds the plan; for the others, see `executePlan`
 */
export async function runPlan(container, entries, { signal, whole, message, emergency, skipsChanged, refresh }) {
  const cancel = new AbortController();
  const progress = h("progress", { max: entries.length, value: 0, "aria-label": "Keys processed" });
  const status = h("span", {}, `0 of ${plural(entries.length, "key")}`);
  const button = h("button", { type: "button", on: { click: () => cancel.abort() } }, "Cancel");
  fill(container, h("div.buttons", { role: "status" }, progress, status, whole ? null : button));
  const result = await executePlan(entries, {
    signal: AbortSignal.any([signal, cancel.signal]),
    whole,
    message,
    emergency,
    skipsChanged,
    progress: (done) => {
      progress.value = done;
      fill(status, `${count(done)} of ${plural(entries.length, "key")}`);
    },
  });
  fill(container, outcome(result, entries, refresh), undoAdvice(result, entries), skippedList(result.skipped));
  container.scrollIntoView({ block: "nearest" });
}

function outcome({ done, revision, conflicts, skipped, canceled, error, withoutLease }, entries, refresh) {
  const all = entries.length;
  const leases = withoutLease.length ? h("p", {}, "The lease of ", names(withoutLease), " has expired. The affected keys no longer expire.") : null;
  if (done === all) {
    return h("div.problem.done", { role: "status" }, h("strong", {}, `Done: ${plural(done, "key")} (${tally(entries)}) at revision ${revision}`), leases);
  }
  const undone = done ? `${plural(done, "key")} done, ${count(all - done)} remaining.` : "Nothing was written.";
  const retry = h("button", { type: "button", on: { click: refresh } }, "Preview the remaining keys");
  if (error) {
    const unsure = error.status === 0 || error.status >= 500;
    const box = errorBox(error);
    box.append(h("p", {}, unsure ? `The outcome of the last transaction is unknown. Confirmed: ${count(done)} of ${plural(all, "key")}.` : undone), retry);
    return box;
  }
  const title = conflicts.length ? "Stopped because of a conflict" : `Skipped ${plural(skipped.length, "key")} that changed since the preview`;
  return h(
    "div.problem.warning",
    { role: "alert" },
    h("strong", {}, canceled ? "Canceled" : title),
    conflicts.length ? h("p", {}, "Changed since the preview: ", names(conflicts), ".") : null,
    h("p", {}, undone),
    leases,
    retry,
  );
}

function skippedList(keys) {
  if (!keys.length) return null;
  const list = pagedList((key) => h("li", {}, keyLink(key)), "Skipped keys");
  list.show(keys);
  return [h("p", {}, "These keys were skipped. To restore one, stop its writer, and preview the remaining keys."), list.element];
}

/** Explain how to undo a plan that did not end with its first revision. */
function undoAdvice({ done, firstRevision, revision }, entries) {
  if (!firstRevision || (done === entries.length && firstRevision === revision)) return null;
  const folder = commonFolder(entries.flatMap(({ key, removes }) => (removes ? [key, removes.key] : [key])));
  const before = firstRevision - 1;
  const restore = h("a", { href: link("past", folder, { revision: before }) }, `return ${printable(folder) || "all keys"} to revision ${before}`);
  return h("p", {}, "To undo all of it, ", restore, ". That also undoes later changes there.");
}

function commonFolder(keys) {
  let [prefix] = keys;
  for (const key of keys) {
    while (!startsWith(key, prefix)) prefix = prefix.subarray(0, -1);
  }
  return prefix.subarray(0, prefix.lastIndexOf("/".charCodeAt(0)) + 1);
}

const keyLink = (key) => h("a.mono", { href: link("key", key) }, printable(key));

function names(keys) {
  const named = keys.slice(0, NAMED).flatMap((key) => [", ", keyLink(key)]);
  return [named.slice(1), keys.length > NAMED ? ` and ${plural(keys.length - NAMED, "other")}` : ""];
}
