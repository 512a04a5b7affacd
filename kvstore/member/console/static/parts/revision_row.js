// One revision in a list: its author, message and time, and the diff of each key.

import { reworded } from "../lib/advice.js";
import { bytesField, printable } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { typeChange } from "../lib/hints.js";
import { versionsAround } from "../lib/history.js";
import { wasWritten } from "../lib/revision_feed.js";
import { link } from "../lib/router.js";
import { author } from "./author.js";
import { expandButton, lazyDetails } from "./disclosure.js";
import { relativeTime } from "./relative_time.js";
import { mask, maskIfSecret } from "./secret.js";
import { shortDiff } from "./short_diff.js";
import { valueDiff } from "./value_diff.js";

const KEYS_SHOWN = 3;
const TONES = { added: "good", changed: "warning", deleted: "bad" };
const ROLLOUT_RESULTS = { committed: "rolled out", rolled_back: "rollout rolled back", aborted: "rollout aborted" };

/**
 * @param {object} entry see `RevisionFeed`
 * @param {object} context `prefix`, `policies` and `signal`; `action` is an optional {button, body};
 *     `hidesValues` leaves them to the Diff button
 */
export function revisionRow(entry, context) {
  const { revision, time, keys, omitted_keys: omitted = 0 } = entry;
  const line = (change) => changeLine(change, entry, context);
  const others = keys.slice(KEYS_SHOWN);
  const rest = () => [others.map(line), omitted ? h("p.quiet", {}, `${plural(omitted, "further key is", "further keys are")} not listed.`) : null];
  const compare = h("a", { href: link("past", context.prefix, { revision }), title: "Compare with the current state, or restore it" }, `revision ${revision}`);
  return h(
    "li.revision",
    {},
    h("span", {}, author(entry) ?? h("span.quiet", {}, "no author"), rolloutResult(entry)),
    h("span.quiet.aside", {}, relativeTime(time), " · ", compare, " ", context.action?.button),
    h("div.whole", {}, keys.slice(0, KEYS_SHOWN).map(line), others.length + omitted ? lazyDetails(plural(others.length + omitted, "more key"), rest) : null),
    context.action?.body,
  );
}

function rolloutResult(entry) {
  if (!entry.rollout) return null;
  const { state, reason } = entry.rollout;
  if (wasWritten(entry)) return [" ", h("span.badge.good", {}, ROLLOUT_RESULTS[state])];
  return [" ", h("span.badge.bad", {}, ROLLOUT_RESULTS[state]), h("span.quiet.name", {}, ` Not written${reason ? `: ${printable(reworded(reason))}` : "."}`)];
}

function changeLine(change, entry, { policies, signal, hidesValues }) {
  const key = bytesField(change, "key");
  const excerpts = ["old_value", "value"].map((name) => (name in change || `${name}_base64` in change ? bytesField(change, name) : null));
  const diff = expandButton("Diff", async () => {
    const versions = await versionsAround(change, entry.revision, signal);
    return maskIfSecret(policies, [key], valueDiff(...versions.map((version) => version?.value ?? null)));
  });
  const retyped = change.type ? [h("span.warning", {}, typeChange(change.old_type, change.type)), " "] : null;
  const brief = excerpts.some(Boolean) ? [shortDiff(...excerpts, Boolean(retyped)), change.truncated ? h("span.quiet", {}, " (excerpt)") : null] : null;
  // A change that was never written has no versions to compare.
  const request = wasWritten(entry) ? diff : hidesValues && brief && !change.masked ? expandButton("Diff", async () => brief) : null;
  return h(
    "div.change",
    {},
    h(`span.action.${TONES[change.action]}`, {}, change.action),
    h("span", {}, h("a.mono.name", { href: link("key", key) }, printable(key)), " ", hidesValues ? null : change.masked ? mask() : brief, " ", retyped, request?.button),
    request?.body,
  );
}
