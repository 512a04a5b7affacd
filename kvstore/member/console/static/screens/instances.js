// The Instances screen: the processes that report which configuration they run, and the rollouts that change it.

import { bytesField, bytesOf, pathOf, printable } from "../lib/bytes.js";
import { fill, h, setText } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { fetchJson } from "../lib/http.js";
import { displayName, isInProgress, registrationOf, rolloutsPath } from "../lib/rollouts.js";
import { ownPrefix } from "../lib/permissions.js";
import { link } from "../lib/router.js";
import { command, curl, shell } from "../lib/snippets.js";
import { copyAs } from "../parts/copy_as.js";
import { poll } from "../parts/poll.js";
import { prefixForm } from "../parts/prefix.js";
import { updateRelativeTimes } from "../parts/relative_time.js";
import { emptyState, table } from "../parts/table.js";
import { RolloutCard, endedRow, progressOf } from "./instances_rollout.js";

export const styles = ["parts/rows.css", "parts/table.css", "screens/instances.css"];

const POLL_MS = 1500;
const SHOWN = 200;
const ENDED_SHOWN = 20;
const TONES = { rejected: "bad", starting: "warning", applied: "good" };
const HEALTH_PROBLEMS = { failing: "fails its health check", ejected: "ejected after failed requests" };
const TURNS = { waiting: "waiting for its turn", down: "restarting", overdue: "turn overdue" };

export async function open({ view, route, signal, title, shortcut }) {
  title(route.key.length ? `Instances that read ${printable(route.key)}` : "Instances");
  const path = rolloutsPath(route.key);
  const cards = rolloutCards({ signal, done: () => poller.refresh().catch(() => {}) });
  const instances = instanceList();
  const ended = table("Finished rollouts", ["Prefix", "Result", "Author and message", "Time"]);
  const endedSection = h("section", { hidden: true }, h("h2", {}, "Finished rollouts"), ended.element);
  const poller = poll(POLL_MS, signal, async () => {
    const status = await fetchJson("GET", path, { signal });
    const running = status.rollouts.filter(isInProgress);
    cards.show(running, status.instances);
    instances.show(status.instances, running);
    const finished = status.rollouts.filter((rollout) => !isInProgress(rollout)).sort((first, second) => second.revision - first.revision);
    ended.show(finished.slice(0, ENDED_SHOWN).map(endedRow));
    endedSection.hidden = !finished.length;
  });
  shortcut("i", "find an instance", () => instances.filter.focus());
  const snippets = { curl: curl("GET", path), kvstore: command("rollout status", [], route.key) };
  const form = prefixForm(route.key, (prefix) => link("instances", prefix));
  const toolbar = h("div.toolbar", {}, h("label", {}, "Find ", instances.filter), instances.summary, poller.element, h("div.end", {}, copyAs(snippets)));
  fill(view, form, cards.element, h("h2", {}, "Live instances"), toolbar, instances.element, endedSection);
  updateRelativeTimes(view, signal);
  await poller.refresh();
}

/** Keep one card per rollout, so that opened diffs stay open. */
export function rolloutCards(options) {
  const element = h("div");
  let cards = new Map();
  const show = (rollouts, instances) => {
    const previous = cards;
    cards = new Map();
    for (const rollout of rollouts) {
      const id = `${rollout.id} ${pathOf(bytesField(rollout, "prefix"))}`;
      const card = previous.get(id) ?? new RolloutCard(rollout, options);
      card.update(rollout, instances);
      cards.set(id, card);
    }
    fill(element, Array.from(cards.values(), (card) => card.element));
  };
  return { element, show };
}

function instanceList() {
  const rows = table("Instances", ["Instance", "Prefixes", "Status", "Runs revision", "Workers", "Restarts", "Rollout"]);
  const filter = h("input", { type: "search", name: "filter", placeholder: "Filter by name", on: { input: () => draw() } });
  const summary = h("p.quiet");
  const pacing = h("p.quiet.pacing");
  const further = h("div.quiet");
  const empty = emptyState(
    h("p", {}, "No instance reports. Python services report through db.settings(…, instance=NAME), and any other program through:"),
    h("pre", {}, `${command("run", [`--prefix=${shell(`config/${ownPrefix("config/")}web/`)}`])} -- ./server`),
  );
  empty.hidden = true;
  let all = [];

  function draw() {
    const matching = all.filter((instance) => displayName(instance).toLowerCase().includes(filter.value.toLowerCase()));
    rows.show(matching.slice(0, SHOWN).map(instanceRow));
    setText(further, matching.length > SHOWN ? `${count(matching.length - SHOWN)} more; filter by name to see them` : "");
  }

  function show(instances, rollouts) {
    const canaries = new Map(rollouts.flatMap((rollout) => rollout.canaries.map(({ id }) => [id, rollout])));
    all = instances.map((instance) => ({ ...instance, canary: canaries.has(instance.id) ? progressOf(instance, canaries.get(instance.id)) : null }));
    // Rejections, canaries and restarts come first, so that they are visible among thousands.
    const rank = ({ state, canary, turn }) => (state === "rejected" ? 0 : canary ? 1 : turn ? 2 : 3);
    all.sort((first, second) => rank(first) - rank(second));
    const states = Object.keys(TONES).map((state) => [all.filter((instance) => instance.state === state).length, state]);
    const parts = states.filter(([number]) => number).map(([number, state]) => `${count(number)} ${state}`);
    setText(summary, all.length ? `${plural(all.length, "instance")}: ${parts.join(", ")}` : "");
    empty.hidden = all.length > 0;
    setText(pacing, pacingSummary(all));
    draw();
  }

  return { element: h("div", {}, rows.element, further, pacing, empty), filter, summary, show };
}

/** Count the instances that take turns now, and those that never do. */
function pacingSummary(instances) {
  const having = (...turns) => instances.filter(({ turn }) => turns.includes(turn)).length;
  const [down, waiting, unpaced] = [having("down", "overdue"), having("waiting"), instances.filter(({ reload }) => !reload).length];
  const turns = down || waiting ? `Turns: ${count(down)} restarting, ${count(waiting)} waiting. ` : "";
  const note = `${plural(unpaced, "instance does", "instances do")} not wait for a turn to restart, so a change can restart all such instances together.`;
  return turns + (unpaced ? note : "");
}

function pacingOf({ reload, turn, state }) {
  if (!reload) return h("span.warning", {}, "does not take turns");
  if (turn === "down" && state === "starting") return h("strong", {}, "starting");
  if (turn) return h(turn === "overdue" ? "span.bad" : "strong", {}, TURNS[turn] ?? turn);
  return h("span.quiet", {}, reload === "live" ? "reloads live" : "takes turns");
}

function instanceRow(instance) {
  const { id, name, user, prefixes, state, revision, applied_revision: applied, error, canary, address, processes, health, unready, requests, failures } = instance;
  const status = state === "rejected" ? `rejected revision ${count(revision)}` : state;
  const problem = unready ? `not ready: ${unready}` : HEALTH_PROBLEMS[health];
  const traffic = requests ? h("div.quiet", {}, `${count(failures)} of ${count(requests)} requests failed`) : null;
  const kept = instance.kept_files ? h("div.warning", {}, `keeps files of deleted keys: ${instance.kept_files.map((file) => printable(file)).join(", ")}`) : null;
  const files = instance.file_warning ? h("div.warning", {}, printable(instance.file_warning)) : null;
  const places = [registrationOf(instance), address].filter(Boolean).map((place) => h("div.quiet", {}, printable(place)));
  return {
    id,
    signature: JSON.stringify(instance),
    cells: () => [
      [printable(name), user ? h("span.quiet", {}, ` as ${printable(user)}`) : null, ...places],
      prefixes.map((prefix) => h("div", {}, h("a.mono", { href: link("keys", bytesOf(prefix)) }, printable(prefix) || "all keys"))),
      [h(`span.lamp.${TONES[state]}`, {}, h("span", {}, status)), error ? h("pre.reason", {}, error) : null, problem ? h("div.bad", {}, problem) : null, kept, files, traffic],
      applied ? count(applied) : h("span.quiet", {}, "none yet"),
      processes ? count(processes) : h("span.warning", {}, "all exited"),
      pacingOf(instance),
      canary ? h("span.tag", {}, `canary, ${canary}`) : null,
    ],
  };
}
