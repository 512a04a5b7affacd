// The Rollouts screen: approvals, rollouts in progress, and the history of finished ones.

import { bytesField, pathOf, printable } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { fetchJson } from "../lib/http.js";
import { isInProgress, rolloutsPath, valuesOf } from "../lib/rollouts.js";
import { link } from "../lib/router.js";
import { command, curl } from "../lib/snippets.js";
import { copyAs } from "../parts/copy_as.js";
import { lazyDetails } from "../parts/disclosure.js";
import { poll } from "../parts/poll.js";
import { prefixForm } from "../parts/prefix.js";
import { updateRelativeTimes } from "../parts/relative_time.js";
import { hintNote } from "../parts/rollout_change.js";
import { mask } from "../parts/secret.js";
import { emptyState, table } from "../parts/table.js";
import { valueDiff } from "../parts/value_diff.js";
import { rolloutCards } from "./instances.js";
import { endedRow } from "./instances_rollout.js";

export const styles = ["parts/rows.css", "parts/table.css", "screens/instances.css"];

const POLL_MS = 3000;

export async function open({ view, route, signal, title }) {
  title(route.key.length ? `Rollouts under ${printable(route.key)}` : "Rollouts");
  const path = `${rolloutsPath(route.key)}?history`;
  const cards = rolloutCards({ signal, done: () => poller.refresh().catch(() => {}) });
  const rows = table("Finished rollouts", ["Prefix", "Result", "Author and message", "Time", "Changes"]);
  const empty = emptyState(h("p", {}, "No finished rollouts yet. The last 50 of each prefix are kept."));
  empty.hidden = true;
  const poller = poll(POLL_MS, signal, async () => {
    const { rollouts } = await fetchJson("GET", path, { signal });
    // The history omits the instances, which the cards need.
    const current = rollouts.some(isInProgress) ? await fetchJson("GET", rolloutsPath(route.key), { signal }) : { rollouts: [], instances: [] };
    const awaits = ({ state }) => state === "awaiting_approval";
    cards.show(current.rollouts.filter(isInProgress).sort((first, second) => awaits(second) - awaits(first)), current.instances);
    const finished = rollouts.filter((rollout) => !isInProgress(rollout));
    rows.show(finished.map(row));
    empty.hidden = finished.length > 0;
  });
  const snippets = { curl: curl("GET", path), kvstore: command("rollout list", [], route.key) };
  const toolbar = h("div.toolbar", {}, poller.element, h("div.end", {}, copyAs(snippets)));
  fill(view, prefixForm(route.key, (prefix) => link("rollouts", prefix)), cards.element, h("h2", {}, "Finished rollouts"), toolbar, rows.element, empty);
  updateRelativeTimes(view, signal);
  await poller.refresh();
}

function row(rollout) {
  return {
    id: `${rollout.revision} ${pathOf(bytesField(rollout, "prefix"))}`,
    signature: JSON.stringify([rollout.state, rollout.changes.map(({ masked }) => masked)]),
    cells: () => [...endedRow(rollout).cells(), changes(rollout)],
  };
}

function changes({ changes: listed, omitted_changes: omitted }) {
  const diff = (change) =>
    h(
      "div",
      {},
      h("p", {}, h("span.mono", {}, printable(bytesField(change, "key"))), change.truncated ? h("span.quiet", {}, " (excerpt)") : hintNote(change)),
      change.masked ? mask() : valueDiff(...valuesOf(change)),
    );
  const rest = () => (omitted ? h("p.quiet", {}, `and ${plural(omitted, "more key")}`) : null);
  return lazyDetails(plural(listed.length + omitted, "key"), () => h("div", {}, listed.map(diff), rest()));
}
