// Services as the member summarizes them, and the routes that lead to them.

import { bytesOf, toBase64 } from "./bytes.js";
import { readDefinedNames } from "./definitions.js";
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

/** The member gives no verdict on a defined service that nothing calls or has registered. It may be new, or have only workers. */
const onlyDefined = (service) => ({ ...withoutInstances(service), health: null, reason: "no registered instances" });

const unreadable = (service) => ({ ...onlyDefined(service), reason: "you may not read its instances" });

export const readsInstances = (service) => canReadAll(bytesOf(`services/${service}/`));

/**
 * List the services that the user may read, the worst first.
 * @returns {Promise<{services, defined, more, is_restricted, unserved_routes}>} see GET /v1/service-summaries; `defined`
 *     has the other services that have a definition
 */
export async function readServices(signal) {
  const [listing, definitions] = await Promise.all([fetchJson("GET", "/v1/service-summaries", { signal }), readDefinedNames(signal)]);
  const rank = ({ health }) => Object.keys(TONES).indexOf(health);
  listing.services.sort((first, second) => rank(first) - rank(second));
  const judged = new Set(listing.services.map(({ service }) => service));
  // Beyond the member's limit, a service with instances would seem to have none.
  const others = listing.more ? [] : definitions.names.filter((name) => !judged.has(name));
  return { ...listing, defined: others.map((name) => (readsInstances(name) ? onlyDefined(name) : unreadable(name))), more: listing.more || definitions.more };
}

/** Return one service's summary, with its layers and `more`. */
export async function readService(name, isDefined, signal) {
  if (!readsInstances(name)) return unreadable(name);
  const { services, more } = await fetchJson("GET", `/v1/service-summaries?service=${encodeURIComponent(name)}`, { signal });
  return { ...(services[0] ?? (isDefined ? onlyDefined(name) : withoutInstances(name))), more };
}

export const serviceTone = ({ health }) => TONES[health] ?? "quiet";

/** Describe the member's verdict, as in "degraded: 4 of 5 serving, 1 failing". */
export const serviceStatus = ({ health, reason }) => (health === "healthy" || !health ? reason : `${health}: ${reason}`);
