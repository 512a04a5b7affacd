// The consequences of an action, which the node computes with the same code as the command line.
//
// An action is {path, json}: the /v3 call that is about to be made, or the result of `keyChanges`.

import { bytesOf, equal, startsWith, toBase64 } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { ApiError, fetchJson } from "../lib/http.js";
import { anyPrivateKey } from "../lib/private_keys.js";
import { endOf } from "../lib/session.js";
import { confirm } from "./dialog.js";
import { attempt, warningBox } from "./notice.js";

const NEIGHBORS_MAX = 100;
const CHECK_MS = 12000;
/** The readers of a bulk action are checked with all of its values, if they fit in a request. */
const VALUES_BYTES_MAX = 512 * 1024;
/** The other checks look at values only under these prefixes, or if they have a private key. */
const INTERPRETED = ["gateway/", "services/"].map(bytesOf);

/**
 * Describe changes to keys as an action; null if there is nothing to check.
 * @param {Array<{key, end, after, removes}>} entries as in lib/plan.js; `end` extends a deletion to a range
 */
export function keyChanges(entries) {
  const [puts, deletes] = [[], []];
  const size = entries.reduce((sum, { key, after }) => sum + key.length + (after?.value?.length ?? 0), 0);
  const isPlanned = (entries.length > 1 || entries.some(({ removes }) => removes)) && size <= VALUES_BYTES_MAX;
  let room = VALUES_BYTES_MAX;
  for (const { key, end, after, removes } of entries) {
    const sendsPrivateKey = anyPrivateKey(after?.value) && room > 0;
    if (sendsPrivateKey) room -= after.value.length;
    const isCopy = after?.source && !equal(after.source.key, key);
    if (!after) deletes.push({ key: toBase64(key), range_end: end && toBase64(end) });
    else if (isPlanned || isCopy || sendsPrivateKey || INTERPRETED.some((prefix) => startsWith(key, prefix))) puts.push({ key: toBase64(key), ...contentOf(after) });
    if (removes) deletes.push({ key: toBase64(removes.key) });
  }
  return puts.length || deletes.length ? { path: "keys", json: { puts, deletes, is_planned: isPlanned } } : null;
}

/** Describe the deletion of all keys under a prefix as an action. */
export const prefixDeletion = (prefix) => keyChanges([{ key: prefix, end: endOf(prefix), after: null }]);

const contentOf = ({ value, source }) => (source ? { source: toBase64(source.key), revision: source.revision } : { value: toBase64(value) });

/**
 * Ask the node for the consequences of an action.
 * @returns {{element, warned, rejection}} `element` shows them once they arrive; `warned` resolves to whether it has a
 *     warning, and `rejection` to the reason, if any, why the action must not be sent
 */
export function consequences(action) {
  if (!action) return { element: null, warned: null };
  const element = h("div.consequences", { "aria-live": "polite" }, h("p.quiet", {}, "Checking the consequences…"));
  const options = { json: action.json, reads: true, signal: AbortSignal.timeout(CHECK_MS) };
  const checked = fetchJson("POST", `/ui/consequences/${action.path}`, options)
    .catch((error) => ({ summary: [], warnings: [`cannot check the consequences: ${error.detail || error.message}`] }));
  const warned = checked.then(({ summary, warnings }) => {
    const list = h("ul.violations", { "aria-label": "Warnings" }, warnings.map((warning) => h("li", {}, warning)));
    const box = warnings.length ? h("div.problem.warning", {}, h("strong", {}, "Warning"), list) : null;
    fill(element, summary.map((line) => h("p", {}, `This ${line}.`)), box);
    return warnings.length > 0;
  });
  return { element, warned, rejection: checked.then(({ rejection }) => rejection) };
}

/** Return an element that warns if a prefix names a folder, and a plan also changes that folder's neighbors. */
export function neighborWarning(prefix, entries, signal) {
  const folder = Uint8Array.of(...prefix, ...bytesOf("/"));
  if (!prefix.length || prefix.at(-1) === folder.at(-1)) return null;
  const sample = (isInside) => entries.filter(({ key }) => startsWith(key, folder) === isInside).slice(0, NEIGHBORS_MAX);
  const json = [toBase64(prefix), [...sample(true), ...sample(false)].map(({ key }) => toBase64(key))];
  const element = h("div");
  attempt(element, async () => fill(element, warningBox(await fetchJson("POST", "/ui/convert/neighbors", { json, reads: true, signal }))));
  return element;
}

/** Ask for confirmation with the consequences of an action above `content`. */
export function confirmAction(action, title, content, label, { danger = true } = {}) {
  const { element, warned } = consequences(action);
  return confirm(title, [element, content], label, { danger, warned });
}

/** Ask for confirmation only if an action has warnings; return true to proceed, and throw if it is rejected. */
export async function confirmIfWarned(action, title, label) {
  const { element, warned, rejection } = consequences(action);
  const place = location.hash;
  if (await rejection) throw new ApiError(400, { title: "Nothing was changed", detail: await rejection });
  if (!(await warned)) return true;
  return location.hash === place && !document.querySelector("dialog[open]") && confirm(title, element, label, { danger: true });
}
