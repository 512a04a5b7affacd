// Service instances, parsed from their keys.

import { bytesField, printable, textOf } from "./bytes.js";
import { plural } from "./format.js";
import { fetchJson } from "./http.js";

export const SERVICES = "services/";

const decoder = new TextDecoder();

/**
 * Parse a key under services/. Its value is an address, or JSON in one of several schemas.
 * @returns {{bytes, key, service, name, address, zone, version, health, tags, weight, draining, byHand, lease,
 *     revision}} `bytes` is the key, and `key` its string form as gateways report it
 */
export function instanceOf(record) {
  const bytes = bytesField(record, "key");
  const key = decoder.decode(bytes);
  const [service, ...name] = key.slice(SERVICES.length).split("/");
  const value = bytesField(record, "value");
  const fields = object(textOf(value)) ?? { address: printable(value).trim() };
  const metadata = fields.metadata && typeof fields.metadata === "object" ? fields.metadata : {};
  const text = (field) => (field === undefined || field === null ? "" : String(field));
  const host = text(fields.address ?? fields.addr ?? fields.host ?? fields.ip);
  return {
    bytes,
    key,
    service,
    name: name.join("/"),
    address: host && fields.port && !host.endsWith(`:${fields.port}`) ? `${host}:${fields.port}` : host,
    zone: text(fields.zone ?? metadata.zone),
    version: text(fields.version ?? metadata.version),
    health: text(fields.health ?? metadata.health ?? storedHealth(metadata)),
    tags: [text(fields.protocol), ...(Array.isArray(fields.tags) ? fields.tags.map(text) : [])].filter(Boolean),
    weight: Number(fields.weight ?? metadata.weight ?? 1),
    draining: text(fields.draining).toLowerCase() === "true",
    byHand: metadata.drained === "by hand",
    lease: record.lease ?? "0",
    revision: record.mod_revision,
  };
}

/** Return a health check that is stored in the metadata. */
function storedHealth(metadata) {
  const hasOptions = ["host", "port", "interval", "timeout"].some((option) => `health_${option}` in metadata);
  return hasOptions || metadata.health_check === "tcp" ? metadata.health_check : "";
}

/** Parse a JSON object and lowercase its field names, which etcd's Go package capitalizes. */
function object(text) {
  if (!text?.trimStart().startsWith("{")) return null;
  try {
    return Object.fromEntries(Object.entries(JSON.parse(text)).map(([name, value]) => [name.toLowerCase(), value]));
  } catch {
    return null;
  }
}

/** Ask the member for the health of instances, and return the states of those that are not passing, by key. */
export async function readHealth(query, signal) {
  const { states } = await fetchJson("GET", `/v1/service-states?${new URLSearchParams(query)}`, { signal });
  return new Map(Object.entries(states));
}

/** Describe an instance as {kind, label, more}. `health`, from `readHealth`, decides; `gateways` only adds details. */
export function stateOf(instance, health, gateways) {
  if (instance.draining) return drainingState(instance, gateways);
  if (instance.weight === 0) return { kind: "quiet", label: "not serving", more: "weight is 0" };
  const state = health.get(instance.key);
  const ejecting = (gateways ?? []).filter((gateway) => gateway.aside.includes(instance.key)).length;
  const fault = (gateways ?? []).map((gateway) => gateway.faults[instance.key]).find(Boolean);
  const ejection = ejecting ? `ejected by ${ejecting} of ${gateways.length} gateway processes${fault ? `: ${fault}` : ""}` : "";
  if (state === "failing") return { kind: "bad", label: "failing", more: ejection || "fails its health check" };
  if (state === "ejected") return { kind: "bad", label: "ejected", more: ejection || "ejected after failed requests" };
  if (state === "starting") return { kind: "warning", label: "starting", more: "awaiting its first health check" };
  if (ejection) return { kind: "warning", label: "serving", more: ejection };
  if (state === "unchecked" && gateways?.some((gateway) => gateway.isTruncated)) {
    return { kind: "warning", label: "unknown", more: "too many instances are failing or starting to report" };
  }
  if (fault) return { kind: "warning", label: "serving", more: `last request failed: ${fault}` };
  if (state === "unchecked") return { kind: "quiet", label: "serving", more: "unchecked: nobody runs its health check" };
  return { kind: "good", label: "serving", more: "" };
}

function drainingState(instance, gateways) {
  if (!gateways?.length) return { kind: "warning", label: "draining", more: "" };
  const left = gateways.reduce((sum, gateway) => sum + (gateway.requests[instance.key] ?? 0), 0);
  const late = gateways.filter((gateway) => (gateway.revisions[SERVICES] ?? 0) < instance.revision);
  if (late.length) {
    return { kind: "warning", label: "draining", more: `${plural(late.length, "gateway process has", "gateway processes have")} not seen the change yet` };
  }
  if (left) return { kind: "warning", label: "draining", more: `${plural(left, "request")} in flight` };
  return { kind: "quiet", label: "drained", more: "no requests in flight; safe to stop" };
}
