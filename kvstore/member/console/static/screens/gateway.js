// The Gateway screen: running gateways, routes, consumers, issuers, and an explanation of how a request is routed.

import { bytesOf, fromBase64, printable, toBase64 } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { readGateways } from "../lib/gateways.js";
import { fetchJson } from "../lib/http.js";
import { link, navigate } from "../lib/router.js";
import { can, endOf } from "../lib/session.js";
import { command, curl, shell } from "../lib/snippets.js";
import { copyAs } from "../parts/copy_as.js";
import { attempt } from "../parts/notice.js";
import { emptyState, table } from "../parts/table.js";
import { poll } from "../parts/poll.js";
import { canAccessPrefix, canAccessSome, readableRanges } from "../parts/prefix.js";
import { CONSUMERS, ROUTES, addKey, consumerName, createConsumer, createRoute, editRoute, showKeys } from "./gateway_edit.js";
import { issuerLink, renderExplanation, routeLink, serviceLink } from "./gateway_explain.js";

export const styles = ["parts/table.css", "screens/gateway.css"];

const POLL_MS = 2000;
const CONSUMERS_SHOWN = 200;
/** The prefixes that gateways watch, and their contents. */
const FOLLOWED = {
  "services/": "instances",
  "gateway/routes/": "routes",
  "gateway/consumers/": "consumers",
  "gateway/issuers/": "issuers",
};
export const ROUTE_COLUMNS = ["Route", "Matches", "Targets", "Allowed callers"];
const METHODS = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

export async function open({ view, route, signal, shortcut }) {
  const question = explainForm(route.query, signal);
  const gateways = gatewayTable(signal);
  const readDocuments = sharedRead(signal);
  const issuers = issuerTable(readDocuments, signal);
  const failure = h("div");
  // A failed change may still have been applied, so the lists are read again in any case.
  const run = (work) => attempt(failure, () => work(signal).finally(() => Promise.all([routes.read(), consumers.read()])));
  const routes = routeTable(readDocuments, run, signal);
  const consumers = consumerTable(run, signal);
  const create = (folder, text, work) => (canAccessSome("write", bytesOf(folder)) ? h("div.buttons", {}, h("button", { type: "button", on: { click: () => run(work) } }, text)) : null);
  shortcut("e", "explain a request", () => question.first.focus());
  fill(
    view,
    section("explain", "Explain a request", question.element),
    section("running", "Gateways", [gateways.element, h("p.quiet", {}, "A gateway that has lost the store is not listed, but keeps serving its old configuration.")]),
    failure,
    section("routes", "Routes", [routes.element, create(ROUTES, "Create a route…", createRoute)]),
    section("consumers", "Consumers", [consumers.element, create(CONSUMERS, "Create a consumer…", createConsumer)]),
    section("issuers", "Issuers and auth services", issuers.element),
  );
  await Promise.all([gateways.read(), routes.read(), consumers.read(), issuers.read(), question.read()]);
}

const section = (id, title, content) => h("section", { "aria-labelledby": id }, h("h2", { id }, title), content);

// --- Explain form ------------------------------------------------------------------------------

function explainForm(query, signal) {
  const method = h("select", { name: "method" }, METHODS.map((name) => h("option", { selected: name === query.get("method") }, name)));
  const url = h("input.mono", { name: "url", value: query.get("url") ?? "", required: true, placeholder: "http://shop.example.com/api/orders" });
  const headers = h("textarea", { name: "headers", rows: 2, placeholder: "X-Tenant: acme" });
  const consumer = h("input", { name: "consumer", value: query.get("consumer") ?? "", placeholder: "detect from headers" });
  const isPublic = h("input", { type: "checkbox", name: "public", checked: query.has("public") });
  const output = h("div");

  const explain = async () => {
    const lines = headers.value.split("\n").map((line) => line.trim()).filter(Boolean);
    const name = consumer.value.trim();
    const json = { method: method.value, url: url.value.trim(), headers: lines, ...(name ? { consumer: name } : {}), ...(isPublic.checked ? { public: true } : {}) };
    // Keep headers out of the URL: they may hold credentials, and links get shared.
    history.replaceState(null, "", link("gateway", undefined, { method: json.method, url: json.url, consumer: name, public: json.public }));
    await attempt(output, async () => {
      const result = await fetchJson("POST", "/v1/gateway/explain", { json, signal, reads: true });
      fill(output, renderExplanation(result), h("div.buttons", {}, copyAs(snippetsOf(json))));
    });
  };
  const submit = async (event) => {
    event.preventDefault();
    await explain();
    output.querySelector("[tabindex]")?.focus();
  };
  const form = h(
    "form.question",
    { on: { submit } },
    h("label.method", {}, "Method", method),
    h("label.url", {}, "Request URL", url),
    h("label.headers", {}, "Headers, one per line", headers),
    h("label.consumer", {}, "Consumer", consumer),
    h("div.buttons", {}, h("button.primary", {}, "Explain"), h("label.inline", {}, isPublic, "Public listener"), h("span.quiet", {}, "No request is sent to the service.")),
  );
  return { element: h("div.card", {}, form, output), first: url, read: async () => (url.value ? explain() : undefined) };
}

function snippetsOf(json) {
  const options = [...json.headers.map((header) => `-H ${shell(header)}`), ...(json.consumer ? [`--consumer=${shell(json.consumer)}`] : [])];
  if (json.public) options.push("--public");
  return {
    curl: curl("POST", "/v1/gateway/explain", { body: JSON.stringify(json) }),
    kvstore: command("gateway explain", options, json.method, json.url),
  };
}

// --- Running gateways --------------------------------------------------------------------------

function gatewayTable(signal) {
  const columns = ["Process", "Address", "State", "Requests/s", "Errors/s", "Ejected"];
  return liveTable("Gateway processes", columns, POLL_MS, signal, async () => {
    const [gateways, newest] = await Promise.all([readGateways(signal), newestChanges(signal)]);
    return gateways?.length ? gateways.map((gateway) => gatewayRow(gateway, newest)) : noGateway(gateways);
  });
}

/** Create a polled table. `read` returns the rows, or a placeholder element. */
function liveTable(label, columns, pause, signal, read) {
  const rows = table(label, columns);
  const empty = h("div");
  const poller = poll(pause, signal, async () => {
    const result = await read();
    const isEmpty = !Array.isArray(result);
    rows.show(isEmpty ? [] : result);
    fill(empty, isEmpty ? result : null);
  });
  return { element: h("div", {}, poller.element, rows.element, empty), read: () => attempt(empty, poller.refresh) };
}

/** Return the latest mod revision under each watched prefix that the user can read. */
async function newestChanges(signal) {
  const result = await Promise.all(
    Object.keys(FOLLOWED).map(async (prefix) => {
      const json = { key: btoa(prefix), range_end: btoa(`${prefix.slice(0, -1)}0`), limit: 1, keys_only: true, sort_order: "DESCEND", sort_target: "MOD" };
      const { kvs } = await fetchJson("POST", "/v3/kv/range", { json, signal, reads: true }).catch((error) => {
        if (error.status === 403) return {};
        throw error;
      });
      return [prefix, Number(kvs?.[0]?.mod_revision ?? 0)];
    }),
  );
  return new Map(result);
}

function gatewayRow(gateway, newest) {
  const behind = Array.from(newest).filter(([prefix, revision]) => (gateway.revisions[prefix] ?? 0) < revision);
  const rates = Object.values(gateway.rates);
  const [requests, errors] = [0, 1].map((part) => rates.reduce((sum, rate) => sum + rate[part], 0).toFixed(1));
  const progress = behind.length ? `behind on ${behind.map(([prefix]) => FOLLOWED[prefix]).join(" and ")}` : "current";
  const label = gateway.stale ? `stale: ${printable(gateway.stale)}` : progress;
  return {
    id: gateway.name,
    signature: JSON.stringify([gateway.address, label, requests, errors, gateway.aside, gateway.faults]),
    cells: () => [
      h("span.mono", {}, printable(gateway.name)),
      h("span.mono", {}, printable(gateway.address)),
      h(`span.lamp.${label === "current" ? "good" : "warning"}`, {}, h("span", {}, label)),
      requests,
      h(Number(errors) ? "span.bad" : "span", {}, errors),
      gateway.aside.length ? gateway.aside.map((key) => ejectedInstance(key, gateway.faults[key])) : h("span.quiet", {}, "none"),
    ],
  };
}

function ejectedInstance(key, fault) {
  const [, service] = key.split("/");
  return h(
    "div",
    {},
    h("a", { href: link("services", bytesOf(service ?? "")) }, printable(key.replace("services/", ""))),
    fault ? h("div.quiet", {}, fault) : null,
  );
}

function noGateway(gateways) {
  if (gateways === null) return emptyState(h("p", {}, "You need read permission on gateway/members/, where gateways publish their status."));
  const about = "No gateway is running, or none can reach the store and write to gateway/members/. A gateway routes requests to healthy instances by service name.";
  if (!canAccessPrefix("read", bytesOf("gateway/"))) return emptyState(h("p", {}, `${about} An administrator can start one.`));
  return emptyState(h("p", {}, `${about} To start one:`), h("pre", {}, command("gateway", [])));
}

// --- Routes ------------------------------------------------------------------------------------

/** Return a function that lists the routes and issuers. Concurrent calls share one request. */
function sharedRead(signal) {
  let pending = null;
  return () => (pending ??= fetchJson("GET", "/v1/gateway/routes", { signal }).finally(() => (pending = null)));
}

function routeTable(readDocuments, run, signal) {
  return liveTable("Routes", [...ROUTE_COLUMNS, ""], 5 * POLL_MS, signal, async () => {
    const { routes } = await readDocuments();
    return routes.length ? routes.map((route) => editableRouteRow(route, run)) : noRoute();
  });
}

/** Add an Edit button to a route's row. An invalid route may not fit the form, so its document opens instead. */
function editableRouteRow(route, run) {
  const row = routeRow(route);
  const key = bytesOf(ROUTES + route.name);
  const click = () => (route.problem ? navigate(link("key", key, { edit: 1 })) : run((signal) => editRoute(route.name, signal)));
  const button = () => h("div.actions", {}, h("button.small", { type: "button", "aria-label": `Edit the route ${printable(route.name)}`, on: { click } }, "Edit…"));
  return { ...row, cells: () => [...row.cells(), can("write", key) ? button() : null] };
}

export function routeRow(route) {
  const name = routeLink(route.name);
  return {
    id: route.name,
    signature: JSON.stringify(route),
    cells: () =>
      route.problem
        ? [name, invalid("route", route), null, null]
        : [name, [matchers(route), warningsOf(route)], route.responds ? `responds with ${route.responds}` : route.targets.map((target) => targetOf(target, route.targets)), callersOf(route)],
  };
}

const warningsOf = ({ warnings = [] }) => warnings.map((text) => h("div.warning", {}, text));

const invalid = (kind, { problem }) => [
  h("strong.bad", {}, `Invalid ${kind}`),
  h("div", {}, problem),
  h("div.quiet", {}, kind === "route" ? "The last valid version, if any, stays in effect." : "It admits nobody until it is corrected."),
];

function matchers(route) {
  if (route.by_name) return h("div", {}, `calls by name to ${route.targets[0].service}`);
  const hosts = route.hosts.length ? route.hosts : [""];
  return [
    hosts.map((host) => h("div.mono", {}, host || h("span.quiet", {}, "any host "), route.path)),
    h("div", {}, [...route.methods, ...route.headers].map((text) => h("span.tag.quiet", {}, text))),
  ];
}

function targetOf({ service, version, weight }, targets) {
  const all = targets.reduce((sum, target) => sum + target.weight, 0);
  const share = targets.length > 1 ? ` ${Math.round((100 * weight) / all)}%` : "";
  return h("div", {}, serviceLink(service), version ? ` ${version}` : "", h("span.quiet", {}, share));
}

function callersOf(route) {
  const inherited = route.inherited ?? [];
  const sources = inherited.map(({ route: source, whole }) => h("div.quiet", {}, whole ? "inherits the rule of " : "in part, inherits the rule of ", routeLink(source)));
  if (route.addresses) sources.unshift(h("div", {}, `only from ${route.addresses.join(", ")}`));
  if (!route.consumers) return [route.addresses || inherited.some(({ whole }) => whole) ? null : h("span.quiet", {}, route.anyone ? "anyone" : "all"), sources];
  const names = route.consumers.map((name) => (name === "*" ? "any consumer" : name));
  const asked = (route.auth_services ?? []).map((name) => h("div.quiet", {}, "via auth service ", issuerLink(name)));
  return [[...names, ...route.groups.map((group) => `group ${group}`)].join(", "), asked, sources];
}

function noRoute() {
  return emptyState(h("p", {}, "No routes. Services are reachable by name without them; a route configures hosts, versions, limits or consumers."));
}

// --- Consumers ---------------------------------------------------------------------------------

function consumerTable(run, signal) {
  const prefix = bytesOf(CONSUMERS);
  const more = h("p.quiet", { hidden: true }, "There are ", h("a", { href: link("keys", prefix) }, "more consumers"), ".");
  const list = liveTable("Consumers", ["Consumer", ""], 5 * POLL_MS, signal, async () => {
    const ranges = readableRanges(prefix);
    if (!ranges.length) return emptyState(h("p", {}, `You need read permission under ${CONSUMERS} to see consumers.`));
    const read = ({ first, end }) => fetchJson("POST", "/v3/kv/range", { json: { key: toBase64(first), range_end: end ? toBase64(end) : "", limit: CONSUMERS_SHOWN, keys_only: true }, signal, reads: true });
    const pages = await Promise.all(ranges.map(read));
    const keys = new Set(pages.flatMap(({ kvs = [] }) => kvs.map(({ key }) => key)));
    more.hidden = !pages.some((page) => page.more);
    return keys.size ? Array.from(keys, (key) => consumerRow(fromBase64(key), run)) : emptyState(h("p", {}, "No consumers. A consumer is a program or a person that routes can allow."));
  });
  return { ...list, element: [list.element, more] };
}

function consumerRow(key, run) {
  const name = consumerName(key);
  const button = (text, label, work) => h("button.small", { type: "button", "aria-label": `${label} ${name}`, on: { click: () => run((signal) => work(key, signal)) } }, text);
  return {
    id: toBase64(key),
    signature: "",
    cells: () => [
      h("a", { href: link("key", key) }, name),
      h("div.actions", {}, button("Keys…", "Keys of", showKeys), can("write", key) ? button("Add a key…", "Add a key to", addKey) : null),
    ],
  };
}

// --- Issuers -----------------------------------------------------------------------------------

function issuerTable(readDocuments, signal) {
  return liveTable("Issuers", ["Issuer", "Verifies", "Grants", "Passes"], 5 * POLL_MS, signal, async () => {
    const prefix = bytesOf("gateway/issuers/");
    if (!can("read", prefix, endOf(prefix))) return emptyState(h("p", {}, "You need read permission on gateway/issuers/ to see issuers and auth services."));
    const { issuers } = await readDocuments();
    return issuers ? issuers.map(issuerRow) : noIssuer();
  });
}

function issuerRow(issuer) {
  return { id: issuer.name, signature: JSON.stringify(issuer), cells: () => [issuerLink(issuer.name), ...issuerCells(issuer)] };
}

function issuerCells(issuer) {
  if (issuer.problem) return [invalid("issuer", issuer), null, null];
  if (!issuer.service) return [["JWTs from ", h("span.mono", {}, printable(issuer.issuer))], null, null];
  return [
    ["requests, by asking ", serviceLink(issuer.service), " at ", h("span.mono", {}, issuer.path)],
    issuer.groups.map((group) => `group ${group}`).join(", "),
    issuer.headers.length ? h("span.mono", {}, issuer.headers.join(", ")) : h("span.quiet", {}, "no headers"),
  ];
}

function noIssuer() {
  if (!can("write", bytesOf("gateway/issuers/sso"))) return emptyState(h("p", {}, "No issuers."));
  return emptyState(
    h("p", {}, "No issuers. Add one to accept JWTs, or to let your own auth service admit requests:"),
    h("pre", {}, curl("PUT", "/v1/kv/gateway/issuers/sso", { body: "service: auth\npath: /verify\ngroups: [staff]" })),
  );
}
