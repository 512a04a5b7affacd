// Lease countdowns. They tick locally and are refreshed every few seconds, since most leases are renewed continuously.

import { h, setText } from "../lib/dom.js";
import { duration } from "../lib/format.js";
import { fetchJson } from "../lib/http.js";
import { poll } from "./poll.js";

const POLL_MS = 4000;
const TICK_MS = 1000;
/** The API's limit per call. */
const IDS_MAX = 200;

/** Cached expiry times, so that rebuilt rows keep their countdown. */
const known = new Map();

/** Create a countdown, which is empty until `updateCountdowns` has fetched the lease. */
export function countdown(lease) {
  const time = h("span.time-left", { data: { lease, ...known.get(lease) } }, h("span.gauge", { "aria-hidden": "true" }, h("span")), h("span.words"));
  show(time);
  return time;
}

/**
 * Keep the countdowns inside an element current.
 * @param {function(Map<string, object>)} onUpdate receives the leases from /v1/leases by ID
 * @returns {{element: Element, refresh: function(): Promise}} see `poll`
 */
export function updateCountdowns(part, signal, onUpdate = () => {}) {
  const times = () => Array.from(part.querySelectorAll(".time-left"));
  const poller = poll(POLL_MS, signal, async () => {
    const ids = Array.from(new Set(times().map((time) => time.dataset.lease))).slice(0, IDS_MAX);
    if (!ids.length) return;
    for (const lease of Array.from(known.keys())) if (!ids.includes(lease)) known.delete(lease);
    const { leases, skipped } = await fetchJson("GET", `/v1/leases?ids=${ids.join()}`, { signal });
    const result = new Map(leases.map((lease) => [lease.id, lease]));
    // The callback may rebuild rows, so set the times afterward.
    await onUpdate(result);
    for (const time of times()) if (ids.includes(time.dataset.lease)) set(time, result.get(time.dataset.lease), skipped ? "unknown" : "expired");
  });
  const timer = setInterval(() => times().forEach(show), TICK_MS);
  signal.addEventListener("abort", () => clearInterval(timer));
  return poller;
}

/** `absence` labels a lease that is not listed. The list also omits one that holds a key which the user may not read. */
function set(time, lease, absence) {
  const result = { ends: lease ? Date.now() + 1000 * lease.ttl_seconds : 0, granted: lease?.granted_seconds ?? 0, absence };
  known.set(time.dataset.lease, result);
  Object.assign(time.dataset, result);
  show(time);
}

function show(time) {
  const { ends, granted, absence } = time.dataset;
  if (ends === undefined) return;
  const left = Math.max(0, Math.round((Number(ends) - Date.now()) / 1000));
  const [gauge, label] = time.children;
  gauge.firstChild.style.setProperty("width", `${Math.min(100, (100 * left) / (Number(granted) || 1))}%`);
  setText(label, Number(ends) ? (left ? duration(left) : "expiring") : absence);
}
