// The Services screen: instances, their status, and graceful draining.

import { bytesOf, printable } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { ratesOf, readGateways } from "../lib/gateways.js";
import { call, fetchJson } from "../lib/http.js";
import { SERVICES, instanceOf, isServing, readHealth, stateOf } from "../lib/instances.js";
import { link } from "../lib/router.js";
import { command, curl, program, python } from "../lib/snippets.js";
import { can } from "../lib/session.js";
import { kvPath } from "../lib/store.js";
import { refreshOnChange } from "../lib/long_poll.js";
import { copyAs } from "../parts/copy_as.js";
import { confirmIfWarned, keyChanges } from "../parts/consequences.js";
import { attempt, notify } from "../parts/notice.js";
import { emptyState, noWrap, pagination, table } from "../parts/table.js";
import { countdown, updateCountdowns } from "../parts/countdown.js";
import { poll } from "../parts/poll.js";

export const styles = ["parts/table.css"];

/** Above this many instances, only counts are shown, to avoid reading every key. */
const READ_MAX = 2000;
const SERVICES_SHOWN = 200;
const PAGE = 100;
const GATEWAY_POLL_MS = 2000;

export async function open(context) {
  await (context.route.key.length ? openService(context) : openList(context));
}

// --- All services ------------------------------------------------------------------------------

async function openList({ view, signal, shortcut }) {
  const summary = h("p.quiet");
  const further = h("div.quiet");
  const rows = table("Services", ["Service", "Instances", "Requests/s", "Errors/s"]);
  const filter = h("input", { type: "search", name: "filter", placeholder: "Filter by name" });
  let result = null;
  let gateways = null;
  let health = new Map();

  const show = () => {
    if (!result) return;
    const requested = result.services.filter(({ name }) => name.includes(filter.value));
    rows.show(requested.slice(0, SERVICES_SHOWN).map((service) => serviceRow(service, health, gateways)));
    const all = plural(result.services.length, "service");
    fill(summary, filter.value ? `${count(requested.length)} of ${all}` : all);
    const more = requested.length - SERVICES_SHOWN;
    fill(further, more > 0 ? `${count(more)} more; filter by name to see them` : null, result.services.length ? null : none());
  };
  const poller = poll(GATEWAY_POLL_MS, signal, async () => {
    if (!result) return;
    [gateways, health] = await Promise.all([readGateways(signal), readHealth({}, signal)]);
    show();
  });
  const read = async () => {
    [result, health] = await Promise.all([readServices(signal), readHealth({}, signal)]);
    show();
  };
  filter.addEventListener("input", show);
  shortcut("i", "find a service", () => filter.focus());
  const snippets = { curl: curl("GET", "/v1/services"), kvstore: command("service list", []) };
  fill(view, h("div.toolbar", {}, h("label", {}, "Find ", filter), summary, poller.element, h("div.end", {}, copyAs(snippets))), rows.element, further);
  try {
    await read();
  } catch (error) {
    if (error.status !== 403) throw error;
    fill(view, listDenied());
    return;
  }
  refreshOnChange(bytesOf(SERVICES), { prefix: true, after: result.revision }, () => attempt(further, read), signal);
  await poller.refresh();
}

/** List all services, including their instances if there are few enough. */
async function readServices(signal) {
  const whole = await fetchJson("GET", kvPath(bytesOf(SERVICES), { prefix: true, limit: READ_MAX }), { signal });
  if (whole.more) {
    const { revision, services } = await fetchJson("GET", "/v1/services", { signal });
    return { revision, services: services.map(({ service, instances }) => ({ name: service, all: instances })) };
  }
  const services = new Map();
  for (const instance of whole.kvs.map(instanceOf)) {
    if (!services.has(instance.service)) services.set(instance.service, { name: instance.service, all: 0, instances: [] });
    const service = services.get(instance.service);
    service.all += 1;
    service.instances.push(instance);
  }
  return { revision: whole.revision, services: Array.from(services.values()) };
}

function serviceRow(service, health, gateways) {
  const states = (service.instances ?? []).map((instance) => stateOf(instance, health, gateways));
  const [requests, errors] = ratesOf(gateways, service.name).map((rate) => rate.toFixed(1));
  const ready = service.instances?.filter((instance) => isServing(instance, health, gateways)).length;
  const trouble = ["failed", "starting", "unknown", "draining", "drained"]
    .map((label) => [states.filter((state) => state.label === label).length, label])
    .filter(([number]) => number)
    .map(([number, label]) => `${number} ${label}`);
  const kind = ready === 0 ? "bad" : trouble.length ? "warning" : "good";
  const label = ready === 0 ? "none serving" : trouble.join(", ");
  return {
    id: service.name,
    signature: JSON.stringify([service.all, kind, label, requests, errors, gateways?.length]),
    cells: () => [
      h("a", { href: link("services", bytesOf(service.name)) }, printable(service.name)),
      service.instances ? h(`span.lamp.${kind}`, {}, h("span", {}, count(service.all), label ? ` – ${label}` : "")) : count(service.all),
      gateways?.length ? requests : h("span.quiet", {}, "–"),
      gateways?.length ? h(Number(errors) ? "span.bad" : "span", {}, errors) : h("span.quiet", {}, "–"),
    ],
  };
}

function none() {
  return emptyState(
    h("p", {}, "No services are registered. To register any program for as long as it runs:"),
    h("pre", {}, command("service register", ["--name=web", "--address=127.0.0.1:9000"], "python3", "-m", "http.server", "9000")),
  );
}

function listDenied() {
  return emptyState(
    h("p", {}, "Listing services requires read permission on all keys under services/."),
    h("p", {}, "If you can read a service's keys, open it directly at #/services/NAME."),
  );
}

// --- One service -------------------------------------------------------------------------------

async function openService({ view, route, signal, title }) {
  const name = printable(route.key);
  const prefix = bytesOf(`${SERVICES}${name}/`);
  const from = route.query.get("from");
  title(`Service ${name}`);
  const rows = table(`Instances of ${name}`, ["Instance", "Address", "Zone", "Version", "Health", "State", "Time left", ""]);
  const summary = h("p.quiet");
  const failure = h("div");
  const further = h("div");
  let instances = [];
  let gateways = null;
  let health = new Map();
  const readPageHealth = () => (instances.length ? readHealth({ service: instances[0].service, start: instances[0].key }, signal) : new Map());

  const show = () => {
    const ready = instances.filter((instance) => isServing(instance, health, gateways)).length;
    rows.show(instances.map((instance) => instanceRow(instance, health, gateways, (draining) => drain(instance, draining))));
    const rates = gateways?.length ? `, ${ratesOf(gateways, name)[0].toFixed(1)} requests per second` : "";
    fill(summary, `${plural(instances.length, "instance")}, ${count(ready)} serving${rates}`);
  };
  const times = updateCountdowns(rows.element, signal);
  const poller = poll(GATEWAY_POLL_MS, signal, async () => {
    [gateways, health] = await Promise.all([readGateways(signal), readPageHealth()]);
    show();
  });
  const read = async () => {
    const result = await fetchJson("GET", kvPath(prefix, { prefix: true, limit: PAGE, from }), { signal });
    instances = result.kvs.map(instanceOf);
    health = await readPageHealth();
    show();
    fill(further, instances.length ? null : notFound(name), furtherPages(result, route, from));
    await times.refresh();
    return result.revision;
  };
  const drain = async (instance, draining) => {
    // For traffic, draining an instance is the same as deleting it.
    const removal = keyChanges([{ key: instance.bytes, after: null }]);
    if (draining && !(await confirmIfWarned(removal, `Drain ${printable(instance.name)}?`, "Drain"))) return;
    await attempt(failure, async () => {
      const path = `/v1/services/${encodeURIComponent(instance.service)}/${encodeURIComponent(instance.name)}`;
      await call("PUT", `${path}?draining=${draining}`);
      notify(draining ? `Draining ${instance.name}` : `${instance.name} is serving again`);
      await read();
    });
  };
  fill(
    view,
    h("div.toolbar", {}, summary, poller.element, times.element, h("div.end", {}, copyAs(snippetsOf(name)))),
    failure,
    rows.element,
    further,
  );
  const revision = await read();
  refreshOnChange(prefix, { prefix: true, after: revision }, () => attempt(further, read), signal);
  await poller.refresh();
}

function snippetsOf(name) {
  return {
    curl: curl("GET", `/v1/services/${encodeURIComponent(name)}`),
    kvstore: command("service list", [], name),
    Python: program(`for instance in db.instances(${python(name)}):`, "    print(instance)"),
  };
}

function instanceRow(instance, health, gateways, drain) {
  const { kind, label, more } = stateOf(instance, health, gateways);
  const labels = [...instance.tags, instance.weight === 1 ? "" : `weight ${instance.weight}`].filter(Boolean);
  const cell = (text) => (text ? noWrap(printable(text)) : null);
  return {
    id: instance.key,
    signature: JSON.stringify([{ ...instance, bytes: null }, kind, label, more]),
    cells: () => [
      [h("a", { href: link("key", instance.bytes) }, printable(instance.name)), h("div", {}, labels.map((label) => h("span.tag.quiet", {}, noWrap(label))))],
      h("span.mono", {}, cell(instance.address)),
      cell(instance.zone),
      cell(instance.version),
      instance.health ? h("span.mono", {}, cell(instance.health)) : null,
      [h(`span.lamp.${kind}`, {}, h("span", {}, label)), more ? h("div.quiet", {}, more) : null],
      instance.lease === "0"
        ? h("span.quiet", {}, "no expiry")
        : h("a.plain", { href: link("leases", bytesOf(instance.lease)) }, countdown(instance.lease)),
      can("write", instance.bytes) ? drainButton(instance, drain) : null,
    ],
  };
}

function drainButton(instance, drain) {
  const text = instance.draining ? "Resume" : "Drain";
  const button = h("button.small", { type: "button", "aria-label": `${text} ${instance.name}`, on: { click: () => drain(!instance.draining) } }, text);
  return h("div.actions", {}, button);
}

function notFound(name) {
  const all = h("a", { href: link("services") }, "Show all services");
  return emptyState(h("p", {}, `The service ${name} has no instances. New ones appear here when they register. `, all));
}

function furtherPages(result, route, from) {
  if (!result.more && !from) return null;
  const to = (start) => link("services", route.key, { from: start });
  return pagination(`${count(result.count)} instances`, ["First page", from && to(null)], ["Next", result.more && to(result.next)]);
}
