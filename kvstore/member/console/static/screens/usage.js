// The Usage screen: this member's heaviest clients and busiest prefixes, and the largest prefixes.

import { bytesField, printable } from "../lib/bytes.js";
import { fill, h, loading, setText } from "../lib/dom.js";
import { count, duration, size } from "../lib/format.js";
import { fetchJson } from "../lib/http.js";
import { consoleUrl, link } from "../lib/router.js";
import { session } from "../lib/session.js";
import { command, curl } from "../lib/snippets.js";
import { copyAs } from "../parts/copy_as.js";
import { poll } from "../parts/poll.js";
import { emptyState, table } from "../parts/table.js";

export const styles = ["parts/table.css"];

const PAUSE_MS = 2000;
/** Measuring the space reads every key and its history. */
const SIZES_PAUSE_MS = 30000;
const DEPTHS = [1, 2, 3];
const DEFAULT_DEPTH = 2;
const ROWS = 20;
const LOAD_COLUMNS = ["CPU", "Reads/s", "Writes/s", "Bytes/s"];

export async function open({ view, route, signal }) {
  const depth = DEPTHS.find((each) => `${each}` === route.query.get("depth")) ?? DEFAULT_DEPTH;
  const path = `/v1/top?limit=${ROWS}&depth=${depth}`;
  const summary = h("p.quiet");
  const clients = section("Heaviest clients", ["Client", ...LOAD_COLUMNS, "Queued"], "No recent calls.");
  const busiest = section("Busiest prefixes", ["Prefix", ...LOAD_COLUMNS], "No recent reads or writes.");
  const largest = section("Largest prefixes", ["Prefix or key", "Size with history", "History", "Keys"], "There are no keys.", "h2");
  const others = h("p");

  const poller = poll(PAUSE_MS, signal, async () => {
    const report = await fetchJson("GET", path, { signal });
    const seconds = Math.max(report.window_ms / 1000, 1);
    setText(summary, `Estimates for the calls to this member in the last ${duration(Math.round(seconds))}.`);
    // The member list may arrive after the screen opens.
    if (!others.firstChild) fill(others, otherMembers(depth));
    clients.show(report.clients.map((client) => clientRow(client, seconds)));
    busiest.show(report.busiest.map((row) => prefixRow(row, loadOf(row, seconds))));
  });
  const measurer = poll(SIZES_PAUSE_MS, signal, async () => {
    let report;
    // On a large store, each call does a part of the work.
    do report = await fetchJson("GET", `${path}&space`, { signal });
    while (report.measuring);
    largest.show(report.space.map(spaceRow));
  });
  try {
    await poller.refresh();
  } catch (error) {
    if (error.status !== 403) throw error;
    fill(view, emptyState(h("p", {}, "Viewing usage requires the root role.")));
    return;
  }
  const snippets = { curl: curl("GET", `${path}&space`), kvstore: command("top", ["--cluster", `--depth=${depth}`]) };
  fill(
    view,
    largest.elements,
    h("p.quiet", {}, "A prefix includes its longer prefixes and keys. ", measurer.element),
    h("h2", {}, "Load"),
    h("div.toolbar", {}, summary, h("div.end", {}, depthLinks(depth), copyAs(snippets))),
    poller.element,
    others,
    clients.elements,
    busiest.elements,
  );
  await measurer.start();
}

function section(title, columns, emptyText, heading = "h3") {
  const rows = table(title, columns);
  const empty = h("div.quiet", {}, loading());
  return {
    elements: [h(heading, {}, title), rows.element, empty],
    show(items) {
      rows.show(items);
      setText(empty, emptyText);
      empty.hidden = items.length > 0;
    },
  };
}

function loadOf({ cost_us: cost, reads, writes, bytes }, seconds) {
  const rate = (total) => count(Math.round((10 * total) / seconds) / 10);
  return [`${(cost / 1e4 / seconds).toFixed(1)}%`, rate(reads), rate(writes), size(Math.round(bytes / seconds))];
}

function clientRow(client, seconds) {
  const { user, address } = client;
  const figures = [...loadOf(client, seconds), count(client.queued)];
  const name = () => [
    h("span.mono", {}, printable(user || address || "(Unix socket)")),
    user && address ? h("span.quiet", {}, ` from ${address}`) : null,
  ];
  return { id: user ? `user ${user}` : address, signature: `${address} ${figures}`, cells: () => [name(), ...figures] };
}

const spaceRow = (row) => prefixRow(row, [size(row.bytes), size(row.history_bytes), count(row.keys)], "all keys");

function prefixRow(row, figures, emptyName = "(no prefix)") {
  const prefix = bytesField(row, "prefix");
  const name = () => h("a.mono", { href: link(row.is_key ? "key" : "keys", prefix) }, printable(prefix) || emptyName);
  return { id: `${row.is_key} ${prefix}`, signature: `${figures}`, cells: () => [[name(), row.is_key ? h("span.quiet", {}, " (key)") : null], ...figures] };
}

function depthLinks(chosen) {
  const choice = (depth) =>
    depth === chosen
      ? h("strong", { "aria-current": "true" }, `${depth}`)
      : h("a", { href: link("usage", undefined, { depth }), "aria-label": `Prefix depth ${depth}` }, `${depth}`);
  return h("span", {}, "Prefix depth:", DEPTHS.map((depth) => [" ", choice(depth)]));
}

/** Link to this screen on the other members, because each one counts only its own calls. */
function otherMembers(depth) {
  const links = session.members
    .filter(({ id }) => id !== session.current.member.id)
    .map((member) => [member.name || member.id, consoleUrl(member, link("usage", undefined, { depth }))])
    .filter(([, url]) => url);
  if (!links.length) return null;
  return ["Other members:", links.map(([name, url]) => [" ", h("a", { href: url, rel: "noreferrer" }, name)])];
}
