// Services as the member summarizes them, and the routes that lead to them.

import { bytesOf, toBase64 } from "./bytes.js";
import { fetchJson } from "./http.js";
import { can, endOf } from "./session.js";

const ROUTES = bytesOf("gateway/routes/");
/** The tone of each verdict, the worst first. */
const TONES = { down: "bad", degraded: "warning", unchecked: "quiet", healthy: "good" };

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

const withoutInstances = (service) => ({ service, health: "down", reason: "no instances", rejecting: 0, layers: [] });

/**
 * List the services that the user may read, the worst first.
 * @returns {Promise<{services, more, is_restricted, unserved_routes}>} see GET /v1/service-summaries
 */
export async function readServices(signal) {
  const listing = await fetchJson("GET", "/v1/service-summaries", { signal });
  const rank = ({ health }) => Object.keys(TONES).indexOf(health);
  listing.services.sort((first, second) => rank(first) - rank(second));
  return listing;
}

/** Return one service's summary, with its layers and `more`. */
export async function readService(name, signal) {
  const { services, more } = await fetchJson("GET", `/v1/service-summaries?service=${encodeURIComponent(name)}`, { signal });
  return { ...(services[0] ?? withoutInstances(name)), more };
}

export const serviceTone = ({ health }) => TONES[health] ?? "quiet";

/** Describe the member's verdict, as in "degraded: 4 of 5 serving, 1 failing". */
export const serviceStatus = ({ health, reason }) => (health === "healthy" ? reason : `${health}: ${reason}`);
