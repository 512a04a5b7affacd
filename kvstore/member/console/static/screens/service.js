// One service's page. Its definition, or else its instances' reports, link it to its configuration; names are never used to guess.

import { bytesField, bytesOf, printable, startsWith } from "../lib/bytes.js";
import { commonLayers, definitionKey, readDefinition, readsFiles } from "../lib/definitions.js";
import { fill, fillOnChange, h, loading, setText } from "../lib/dom.js";
import { fetchJson } from "../lib/http.js";
import { SERVICES } from "../lib/instances.js";
import { ALL_ROLLOUTS, isInProgress, recentRollbacks, rolloutsPath } from "../lib/rollouts.js";
import { link } from "../lib/router.js";
import { readRoutes, readService, readsInstances, serviceStatus, serviceTone } from "../lib/services.js";
import { can } from "../lib/session.js";
import { shell } from "../lib/snippets.js";
import { denied } from "../parts/denied.js";
import { layerFiles } from "../parts/layer_files.js";
import { attempt } from "../parts/notice.js";
import { origins } from "../parts/origins.js";
import { poll } from "../parts/poll.js";
import { canAccessPrefix, canAccessSome } from "../parts/prefix.js";
import { recentChanges } from "../parts/recent_changes.js";
import { updateRelativeTimes } from "../parts/relative_time.js";
import { emptyState, table } from "../parts/table.js";
import { undoAction } from "./changes_undo.js";
import { ROUTE_COLUMNS, routeRow } from "./gateway.js";
import { rolloutCards } from "./instances.js";
import { endedRow } from "./instances_rollout.js";
import { definitionPart } from "./service_definition.js";
import { showInstances } from "./service_instances.js";

const POLL_MS = 3000;

const section = (title, ...content) => h("section", { "aria-label": title }, h("h2", {}, title), content);

export async function openService({ view, route, signal, title }) {
  const name = new TextDecoder().decode(route.key);
  const prefix = bytesOf(`${SERVICES}${name}/`);
  title(`Service ${printable(route.key)}`);
  if (!readsInstances(name) && !can("read", definitionKey(name))) {
    fill(view, denied("read", prefix, { isPrefix: true }));
    return;
  }
  const state = h("p.state", { role: "status" }, "Checking…");
  const instances = h("section");
  const definition = definitionPart(name, { signal, onRemoval: () => poller.start() });
  const routes = routesPart(name, signal);
  const rollouts = rolloutsPart({ signal, done: () => poller.start() });
  const configuration = configurationPart(name, { signal, onChoice: () => poller.start() });
  let summary = null;
  const poller = poll(POLL_MS, signal, async () => {
    const stored = await readDefinition(name, signal);
    summary = await readService(name, Boolean(stored), signal);
    state.className = `state ${serviceTone(summary)}`;
    const reasons = () => [" · ", h("a", { href: link("instances") }, "See why")];
    fillOnChange(state, serviceStatus(summary), () => [serviceStatus(summary), summary.rejecting ? reasons() : null]);
    const views = viewsOf(stored?.definition, summary);
    await Promise.all([definition.refresh(stored), routes.refresh(), rollouts.refresh(views), configuration.refresh(views, summary.more)]);
  });
  fill(view, state, poller.element, definition.tasks, rollouts.element, definition.element, instances, routes.element, configuration.element);
  updateRelativeTimes(view, signal);
  await Promise.all([readsInstances(name) && showInstances(instances, prefix, { route, signal, latest: () => summary }), poller.start()]);
}

/** Return the distinct lists of layers as {layers, isFiles, isDefined}: the definition's, and then those that the instances report. */
function viewsOf(definition, { layers: reported, file_layers: fileLists = [] }) {
  const files = new Set(fileLists.map((layers) => JSON.stringify(layers)));
  const defined = definition ? commonLayers(definition) : null;
  const others = reported.filter((layers) => JSON.stringify(layers) !== JSON.stringify(defined)).sort();
  const view = (layers) => ({ layers, isDefined: layers === defined, isFiles: files.has(JSON.stringify(layers)) || (layers === defined && readsFiles(definition)) });
  return (defined ? [defined, ...others] : others).map(view);
}

function routesPart(name, signal) {
  const rows = table("Routes", ROUTE_COLUMNS);
  const note = h("p.quiet", {}, loading());
  async function refresh() {
    const routes = await readRoutes(signal);
    const own = (routes ?? []).filter(({ targets = [] }) => targets.some(({ service }) => service === name));
    rows.show(own.map(routeRow));
    if (!routes) setText(note, "Viewing routes requires read permission on gateway/routes/.");
    else if (routes.some(({ problem }) => problem)) setText(note, "Invalid routes are not listed here; the Gateway screen shows them.");
    else setText(note, own.length ? "" : "No route names this service.");
  }
  return { element: section("Routes", rows.element, note), refresh };
}

/** Show the rollouts that change any of the service's layers, and recent rollbacks. */
function rolloutsPart(options) {
  const cards = rolloutCards(options);
  const rolledBack = table("Recent rollbacks", ["Rollout", "Result", "Author and message", "Time"]);
  const read = (path) => fetchJson("GET", path, { signal: options.signal });
  async function refresh(views) {
    const prefixes = views.flatMap(({ layers }) => layers).map(bytesOf);
    const isRelevant = ({ changes }) => changes.some((change) => prefixes.some((prefix) => startsWith(bytesField(change, "key"), prefix)));
    const listed = prefixes.length ? (await read(ALL_ROLLOUTS)).rollouts : [];
    // That list omits the instances, the values, and some keys of a large rollout.
    const candidates = listed.filter((rollout) => isInProgress(rollout) && (rollout.omitted_changes || isRelevant(rollout)));
    const details = await Promise.all(candidates.map((rollout) => read(rolloutsPath(bytesField(rollout, "prefix")))));
    cards.show(details.flatMap(({ rollouts }) => rollouts).filter(isInProgress).filter(isRelevant), details.flatMap(({ instances }) => instances));
    rolledBack.show(recentRollbacks(listed).filter(isRelevant).map(endedRow));
  }
  return { element: h("div.service-rollouts", {}, cards.element, rolledBack.element), refresh };
}

/** Show the files or the merged configuration, and the recent changes for one of the service's lists of layers. */
function configurationPart(name, { signal, onChoice }) {
  const select = h("select", { on: { change: onChoice } });
  const choice = h("label", { hidden: true }, "The instances read different prefixes", select);
  const limited = h("p.warning", { hidden: true }, "There are too many instances to list all their prefixes.");
  const [merged, history] = [h("div", {}, loading()), h("div")];
  let changes = null;

  async function refresh(views, more) {
    const option = ({ layers, isDefined }) =>
      h("option", { value: JSON.stringify(layers), selected: JSON.stringify(layers) === select.value }, printable(layers.join(" + ")), isDefined ? " (as defined)" : "");
    fillOnChange(select, views, () => views.map(option));
    choice.hidden = views.length < 2;
    limited.hidden = !more;
    const layers = JSON.parse(select.value || "[]");
    const readable = layers.map(bytesOf).filter((prefix) => canAccessSome("read", prefix));
    fillOnChange(history, layers, () => {
      changes = recentChanges(readable, signal, undoAction);
      const links = readable.map((prefix) => h("a", { href: link("changes", prefix) }, `History of ${printable(prefix) || "all keys"}`));
      return readable.length ? section("Recent changes", changes.element, h("div.buttons.histories", {}, links)) : null;
    });
    await changes.refresh();
    const view = views[select.selectedIndex]?.isFiles ? layerFiles : origins;
    // Merging is the costly call, so it is repeated only after a change.
    fillOnChange(merged, [layers, view.name, changes.newest()], () => configurationView(name, layers, view, signal));
  }

  return { element: [section("Configuration", choice, limited, merged), history], refresh };
}

function configurationView(name, layers, view, signal) {
  if (!layers.length) return howToLink(name);
  if (!layers.every((layer) => canAccessPrefix("read", bytesOf(layer)))) {
    return h("p.quiet", {}, "Viewing the merged configuration requires read permission on all its prefixes: ", h("span.mono", {}, printable(layers.join(" + "))));
  }
  const element = h("div");
  attempt(element, async () => {
    fill(element, loading());
    fill(element, await view(layers, signal));
  });
  return element;
}

function howToLink(name) {
  return emptyState(
    h("p", {}, h("strong", {}, "Unknown. "), "No instance of this service reports configuration that you may read. To link it, define the service, or start the program with:"),
    h("pre", {}, `kvstore run --prefix PREFIX --service ${shell(name)} --address HOST:PORT -- PROGRAM`),
    h("p", {}, "With kvstore render, db.settings or a REST report, set the service option to SERVICE/INSTANCE. If you know the prefixes, ", h("a", { href: link("explain") }, "explain them"), "."),
  );
}
