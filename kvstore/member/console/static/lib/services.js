// Services as the member summarizes them, and the routes that lead to them.

import { bytesOf, toBase64 } from "./bytes.js";
import { count, plural } from "./format.js";
import { fetchJson } from "./http.js";
import { SERVICES } from "./instances.js";
import { can, endOf } from "./session.js";

const ROUTES = bytesOf("gateway/routes/");
const LABELS = { kept: "expired but still in use", invalid: "with an invalid registration" };

const canReadAll = (prefix) => can("read", prefix, endOf(prefix));

/** The last routes, and a stamp that changes with them. Parsing them costs the member far more than the stamp. */
let cached = { stamp: null, routes: [] };

/** Return the gateway's routes; null if the user may not read them. */
export async function readRoutes(signal) {
  if (!canReadAll(ROUTES)) return null;
  const json = { key: toBase64(ROUTES), range_end: toBase64(endOf(ROUTES)), limit: 1, keys_only: true, sort_order: "DESCEND", sort_target: "MOD" };
  const { count: number, kvs: [newest] = [] } = await fetchJson("POST", "/v3/kv/range", { json, signal, reads: true });
  if (!newest) return [];
  const stamp = `${number} ${newest.mod_revision}`;
  if (stamp !== cached.stamp) cached = { stamp, routes: (await fetchJson("GET", "/v1/gateway/routes", { signal })).routes };
  return cached.routes;
}

const withoutInstances = (service) => ({ service, serving: 0, not_serving: {}, rejecting: 0, needs_attention: true, layers: [] });

/**
 * List the services that the user may read, the worst first. A route's target is listed even without instances.
 * @returns {Promise<{services, more, is_restricted}>} see GET /v1/service-summaries
 */
export async function readServices(signal) {
  const [listing, routes] = await Promise.all([fetchJson("GET", "/v1/service-summaries", { signal }), readRoutes(signal)]);
  const missing = new Set((routes ?? []).flatMap(({ targets = [] }) => targets.filter(({ weight }) => weight).map(({ service }) => service)));
  for (const { service } of listing.services) missing.delete(service);
  const empty = listing.more ? [] : Array.from(missing).filter((name) => canReadAll(bytesOf(`${SERVICES}${name}/`)));
  const rank = (summary) => ["bad", "warning", "good"].indexOf(serviceTone(summary));
  return { ...listing, services: [...listing.services, ...empty.map(withoutInstances)].sort((first, second) => rank(first) - rank(second)) };
}

/** Return one service's summary, with its layers and `more`. */
export async function readService(name, signal) {
  const { services, more } = await fetchJson("GET", `/v1/service-summaries?service=${encodeURIComponent(name)}`, { signal });
  return { ...(services[0] ?? withoutInstances(name)), more };
}

export function serviceTone({ serving, needs_attention: needsAttention }) {
  if (!serving) return "bad";
  return needsAttention ? "warning" : "good";
}

/** Describe a summary, as in "4 of 5 serving, 1 draining". */
export function serviceStatus({ serving, not_serving: others, rejecting }) {
  const total = Object.values(others).reduce((sum, number) => sum + number, serving);
  const parts = Object.entries(others).map(([status, number]) => `${count(number)} ${LABELS[status] ?? status}`);
  if (rejecting) parts.push(`${plural(rejecting, "process rejects", "processes reject")} the configuration`);
  const head = serving ? `${count(serving)} of ${count(total)} serving` : "none serving";
  return [total ? head : "no instances", ...parts].join(", ");
}
