// A service's instances, their status, and graceful draining.

import { bytesOf, printable } from "../lib/bytes.js";
import { fill, h, loading, setText } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { readGateways } from "../lib/gateways.js";
import { fetchJson } from "../lib/http.js";
import { instanceOf, readHealth, stateOf } from "../lib/instances.js";
import { link } from "../lib/router.js";
import { command, curl, program, python } from "../lib/snippets.js";
import { can } from "../lib/session.js";
import { kvPath } from "../lib/store.js";
import { refreshOnChange } from "../lib/long_poll.js";
import { copyAs } from "../parts/copy_as.js";
import { attempt } from "../parts/notice.js";
import { emptyState, noWrap, pagination, table } from "../parts/table.js";
import { countdown, updateCountdowns } from "../parts/countdown.js";
import { poll } from "../parts/poll.js";
import { TRAFFIC_COLUMNS, trafficCells, trafficText } from "../parts/traffic.js";
import { setDraining } from "./drain.js";

const PAGE = 100;
const GATEWAY_POLL_MS = 2000;

/** Fill `view` with the instances under a service's prefix, and keep them up to date. `latest` returns the service's last summary, if any. */
export async function showInstances(view, prefix, { route, signal, latest }) {
  const name = printable(route.key);
  const from = route.query.get("from");
  const rows = table(`Instances of ${name}`, ["Instance", "Address", "Zone", "Version", "Health", "State", ...TRAFFIC_COLUMNS, "Time left", ""]);
  const summary = h("p.quiet");
  const failure = h("div");
  const further = h("div", {}, loading());
  let instances = [];
  let gateways = null;
  let health = new Map();
  const readPageHealth = () => (instances.length ? readHealth({ service: instances[0].service, start: instances[0].key }, signal) : new Map());

  const show = () => {
    const traffic = new Map(Object.entries(latest()?.instance_traffic ?? {}));
    rows.show(instances.map((instance) => instanceRow(instance, health, gateways, traffic.get(instance.name), (draining) => drain(instance, draining))));
    setText(summary, trafficText(latest()?.traffic));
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
  const drain = (instance, draining) => attempt(failure, () => setDraining(instance, draining, signal).then(read));
  fill(
    view,
    h("div.toolbar", {}, h("h2", {}, "Instances"), summary, poller.element, times.element, h("div.end", {}, copyAs(snippetsOf(name)))),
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

function instanceRow(instance, health, gateways, traffic, drain) {
  const { kind, label, more } = stateOf(instance, health, gateways);
  const labels = [...instance.tags, instance.weight === 1 ? "" : `weight ${instance.weight}`].filter(Boolean);
  const cell = (text) => (text ? noWrap(printable(text)) : null);
  return {
    id: instance.key,
    signature: JSON.stringify([{ ...instance, bytes: null }, kind, label, more, traffic]),
    cells: () => [
      [h("a", { href: link("key", instance.bytes) }, printable(instance.name)), h("div", {}, labels.map((label) => h("span.tag.quiet", {}, noWrap(label))))],
      h("span.mono", {}, cell(instance.address)),
      cell(instance.zone),
      cell(instance.version),
      instance.health ? h("span.mono", {}, cell(instance.health)) : null,
      [h(`span.lamp.${kind}`, {}, h("span", {}, label)), more ? h("div.quiet", {}, more) : null],
      ...trafficCells(traffic),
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
