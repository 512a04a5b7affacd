// Short descriptions of a policy's rules.

import { printable } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { plural, size } from "../lib/format.js";
import { link } from "../lib/router.js";

export const TIME_UNITS = { second: 1, minute: 60, hour: 3600, day: 86400 };

/** Return [amount, name] for the largest unit that divides a number. */
export function inUnits(number, units) {
  const [name, factor] = Object.entries(units).findLast(([, each]) => number % each === 0);
  return [number / factor, name];
}

export const prefixName = (prefix) => printable(prefix) || "all keys";

export function rulesOf({ schema, format, checkFormats, requireMessage, requireRollout, requireApproval, minBakeSeconds, secret, keepVersions, keepSeconds, quotaBytes }) {
  const kept = [keepVersions && plural(keepVersions, "version"), keepSeconds && plural(...inUnits(keepSeconds, TIME_UNITS))].filter(Boolean);
  return [
    schema && "schema",
    checkFormats && "formats checked",
    format && `${format} documents`,
    requireMessage && "message required",
    requireRollout && (requireApproval ? "approved rollout required" : "rollout required"),
    minBakeSeconds && `canaries bake at least ${plural(...inUnits(minBakeSeconds, TIME_UNITS))}`,
    secret && "secret",
    kept.length && `history of ${kept.join(", at most ")}`,
    quotaBytes && `quota of ${size(quotaBytes)}`,
  ].filter(Boolean);
}

export const policyLink = ({ prefix }) => h("a.mono", { href: link("policies", prefix, { do: "show" }) }, prefixName(prefix));
