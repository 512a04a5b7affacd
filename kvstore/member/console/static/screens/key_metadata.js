// A key's metadata and its "Copy as" snippets.

import { bytesOf, textOf } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { readType, typeName } from "../lib/hints.js";
import { link } from "../lib/router.js";
import { command, curl, program, python } from "../lib/snippets.js";
import { describeRevision, timeOf } from "../lib/revisions.js";
import { kvPath } from "../lib/store.js";
import { author } from "../parts/author.js";
import { countdown } from "../parts/countdown.js";
import { policyLink, rulesOf } from "../parts/policy_summary.js";
import { relativeTime } from "../parts/relative_time.js";

/** Render the metadata. The type, the timestamps and the author load asynchronously. */
export function keyMetadata(item, policy) {
  const fact = (name, ...content) => h("div", {}, h("dt", {}, name), h("dd", {}, content));
  const lease = () => [h("a.mono", { href: link("leases", bytesOf(item.lease)) }, `0x${BigInt(item.lease).toString(16)}`), " ", countdown(item.lease)];
  const lastChange = h("div", { hidden: true });
  describeRevision(item.modRevision).then(author).then((who) => who && lastChange.replaceWith(fact("Last change", who)));
  const type = h("div", { hidden: true });
  readType(item).then((stored) => (stored ? typeName(stored) : "string (default)"), () => "unknown").then((name) => type.replaceWith(fact("Type", name)));
  return h(
    "dl.key-facts",
    {},
    fact("Modified", atRevision(item.modRevision)),
    item.modRevision === item.createRevision ? null : fact("Created", atRevision(item.createRevision)),
    type,
    fact("Version", count(item.version)),
    item.lease === "0" ? null : fact("Lease", lease()),
    lastChange,
    policy ? fact("Policy", policyLink(policy), " ", h("span.quiet", {}, rulesOf(policy).join(", "))) : null,
  );
}

function atRevision(revision) {
  const time = h("span");
  timeOf(revision).then((result) => fill(time, result ? [relativeTime(result), ", "] : null));
  return [time, `revision ${count(revision)}`];
}

/** Return snippets that read this key. */
export function snippets({ key, value }, revision) {
  const options = revision ? [`--rev=${revision}`] : [];
  const at = revision ? `, revision=${revision}` : "";
  const name = textOf(key);
  return {
    ...(name === null ? {} : { "Key name": name }),
    // curl treats these as relative path segments.
    ...([".", ".."].includes(name) ? {} : { curl: () => curl("GET", kvPath(key, { revision: revision || null })) }),
    // Command-line arguments cannot contain NUL.
    ...(key.includes(0) ? {} : { kvstore: () => command("get", ["--print-value-only", ...options], key) }),
    Python: () => program(`item = db.get(${python(key)}${at})`, `print(item.${textOf(value) === null ? "value" : "text"})`),
  };
}
