// The plan of an import, which the node computes with the planner of `kvstore apply`; see planning.py.

import { concat, equal, fromBase64, toBase64 } from "../bytes.js";
import { plural } from "../format.js";
import { leaseOf } from "../guarded_write.js";
import { hintChange } from "../hints.js";
import { ApiError } from "../http.js";
import { itemsOf, nameOf } from "../listing.js";
import { convert, encodeHints } from "./document.js";

/** A folder can be larger than a request, so the values beyond this total stay in the browser. */
const SENT_BYTES_MAX = 8 * 1024 * 1024;
/** Masks, numbers and Booleans are shorter, and are always sent. */
const SHORT_BYTES_MAX = 64;

/**
 * @param {object} read the result of `readKeys`
 * @returns {Promise<{entries, omitted: Array<{key, exists}>, kept, warnings}>} for `entries`, see lib/plan.js;
 *     `omitted` lists reserved and masked keys; `kept` lists the keys that are not pruned because their file was skipped
 * @throws {ApiError} pruning is evidently a mistake
 */
export async function planImport(read, target, { prunes, signal }) {
  const standIns = await standInsFor(read.items, target, signal);
  const request = {
    prefix: toBase64(target),
    keys: read.items.map((item) => [toBase64(item.name), standIns.has(item) ? standIns.get(item) : toBase64(item.value)]),
    hints: encodeHints(read.hints),
    skipped: read.skipped.map(({ path }) => path),
    prune: prunes,
    masked: read.hasMasks,
    has_types: read.hasTypes,
    quoted: read.quoted,
    prefix_inferred: read.isPrefixInferred,
    split_file: read.splitFile,
    normalized: read.items.filter(({ isNormalized }) => isNormalized).map(({ name }) => toBase64(name)),
    modes: read.items.filter(({ mode }) => mode).map(({ name, mode }) => [toBase64(name), mode]),
  };
  const plan = await convert("import", request, signal);
  if (plan.emptying) {
    throw new ApiError(400, {
      title: `There are no keys to import, and ${plural(plan.entries.length, "key")} would be deleted`,
      detail: "Check that you chose the right files. To delete the keys, use the Delete tab.",
    });
  }
  const values = new Map(read.items.map(({ name, value }) => [nameOf(concat(target, name)), value]));
  const unchecked = standIns.size ? [`the import is large, so the syntax and type of ${plural(standIns.size, "value")} were not checked`] : [];
  return {
    entries: plan.entries.map((entry) => entryOf(entry, values)),
    omitted: plan.omitted.map(([key, exists]) => ({ key: fromBase64(key), exists })),
    kept: plan.protected.map((key) => fromBase64(key)),
    warnings: [...plan.warnings, ...unchecked],
  };
}

/** Map the items that are not sent to null if they are already stored, and otherwise to a value that is not. */
async function standInsFor(items, target, signal) {
  let bytes = 0;
  const unsent = items.filter(({ value }) => value.length > SHORT_BYTES_MAX && (bytes += value.length) > SENT_BYTES_MAX);
  const stored = itemsOf(unsent.map(({ name }) => ({ key: concat(target, name), revision: 0 })), { signal });
  const different = btoa(JSON.stringify({ unique: Math.random() }));
  const standIns = new Map();
  for (const item of unsent) {
    const now = (await stored.next()).value;
    standIns.set(item, now && equal(now.value, item.value) ? null : different);
  }
  return standIns;
}

function entryOf(planned, values) {
  const { change, revision, hint, old_hint: oldHint } = planned;
  const key = fromBase64(planned.key);
  const isSameValue = change === "retyped" || change === "moved";
  // The file may have only a mask, so an unchanged value is copied from the store. A type marker is empty.
  const content = isSameValue ? { source: { key, revision: 0 }, keepsLease: true, bytes: values.get(nameOf(key))?.length } : { value: values.get(nameOf(key)) ?? new Uint8Array(), lease: leaseOf(planned) };
  const note = revision && hint !== null ? hintChange(oldHint, hint, isSameValue) : "";
  return {
    key,
    before: revision ? { revision } : null,
    after: change === "deleted" ? null : { ...content, hint: hint ?? undefined },
    note: note || (isSameValue ? "only its type changes" : ""),
    markers: planned.markers.map((marker) => entryOf(marker, values)),
  };
}
