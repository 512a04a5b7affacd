// The Services screen: all services that the user may read, the worst first. Those that are only defined come last.

import { bytesOf, printable } from "../lib/bytes.js";
import { DEFINITIONS } from "../lib/definitions.js";
import { fill, fillOnChange, h, setText } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { SERVICES } from "../lib/instances.js";
import { link } from "../lib/router.js";
import { readServices, serviceStatus, serviceTone } from "../lib/services.js";
import { teams } from "../lib/session.js";
import { command, curl, shell } from "../lib/snippets.js";
import { copyAs } from "../parts/copy_as.js";
import { denied } from "../parts/denied.js";
import { poll } from "../parts/poll.js";
import { canAccessSome } from "../parts/prefix.js";
import { emptyState, lamp, noWrap, table } from "../parts/table.js";
import { TRAFFIC_COLUMNS, trafficCells } from "../parts/traffic.js";
import { mayOpen } from "../screens.js";
import { openService } from "./service.js";
import { openForm } from "./service_form.js";

export const styles = ["parts/rows.css", "parts/table.css", "screens/instances.css", "screens/service.css"];

const SHOWN = 200;
const POLL_MS = 3000;

const mayAdd = () => canAccessSome("write", bytesOf(DEFINITIONS));

export async function open(context) {
  if (context.route.query.has("do") && mayAdd()) await openForm(context);
  else if (context.route.key.length) await openService(context);
  else if (mayOpen("services")) await openList(context);
  else fill(context.view, denied("read", bytesOf(SERVICES), { isPrefix: true }));
}

async function openList({ view, signal, shortcut }) {
  const summary = h("p.quiet");
  const further = h("div.quiet");
  const rows = table("Services", ["Service", "Instances", ...TRAFFIC_COLUMNS]);
  const filter = h("input", { type: "search", name: "filter", placeholder: "Filter by name", on: { input: show } });
  let listing = null;

  function show() {
    if (!listing) return;
    const services = [...listing.services, ...listing.defined];
    const matching = services.filter(({ service }) => service.includes(filter.value));
    rows.show(matching.slice(0, SHOWN).map(serviceRow));
    const all = plural(services.length, "service") + (listing.is_restricted ? " that you may read" : "");
    setText(summary, filter.value ? `${count(matching.length)} of ${all}` : all);
    const rest = matching.length - SHOWN;
    fillOnChange(further, [rest, listing.more, services.length], () => [
      rest > 0 ? h("p", {}, `${count(rest)} more; filter by name to see them`) : null,
      listing.more ? h("p.warning", {}, "There are too many instances to count them all. 'kvstore service list' shows the rest.") : null,
      services.length ? null : none(),
    ]);
  }

  const poller = poll(POLL_MS, signal, async () => {
    listing = await readServices(signal);
    show();
  });
  shortcut("i", "find a service", () => filter.focus());
  const add = mayAdd() ? h("a.button", { href: link("services", undefined, { do: "add" }) }, "Add a service") : null;
  const snippets = { curl: curl("GET", "/v1/service-summaries"), kvstore: command("service list", []) };
  fill(view, h("div.toolbar", {}, h("label", {}, "Find ", filter), summary, poller.element, h("div.end", {}, add, copyAs(snippets))), rows.element, further);
  await poller.refresh();
}

function serviceRow(summary) {
  const { service } = summary;
  return {
    id: service,
    signature: JSON.stringify(summary),
    cells: () => [
      h("a", { href: link("services", bytesOf(service)) }, noWrap(printable(service))),
      lamp(serviceTone(summary), serviceStatus(summary)),
      ...trafficCells(summary.traffic),
    ],
  };
}

function none() {
  return emptyState(
    h("p", {}, "There are no services yet. ", mayAdd() ? "Add one to give it a configuration. " : "", "To register any program for as long as it runs:"),
    h("pre", {}, command("service register", [`--name=${shell(`${teams()[0] ?? ""}web`)}`, "--address=127.0.0.1:9000"], "python3", "-m", "http.server", "9000")),
  );
}
