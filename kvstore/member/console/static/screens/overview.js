// The landing page: the state of the cluster and its services at a glance. Each part loads, and fails, on its own.

import { bytesField, bytesOf, printable } from "../lib/bytes.js";
import { DEFINITIONS } from "../lib/definitions.js";
import { fill, fillOnChange, h, loading, setText } from "../lib/dom.js";
import { count, duration, plural, size } from "../lib/format.js";
import { HEALTH_PATH, backupAge, isFaulty, nameOf, pressingOf, toneOf } from "../lib/health.js";
import { convert, fetchJson } from "../lib/http.js";
import { ALL_ROLLOUTS, isInProgress, progressText, recentRollbacks } from "../lib/rollouts.js";
import { link } from "../lib/router.js";
import { readServices, serviceStatus, serviceTone } from "../lib/services.js";
import { author } from "../parts/author.js";
import { findingList } from "../parts/findings.js";
import { prefixName } from "../parts/policy_summary.js";
import { poll } from "../parts/poll.js";
import { canAccessSome } from "../parts/prefix.js";
import { recentChanges } from "../parts/recent_changes.js";
import { updateRelativeTimes } from "../parts/relative_time.js";
import { lamp } from "../parts/table.js";
import { mayOpen } from "../screens.js";

export const styles = ["parts/rows.css", "parts/table.css", "screens/overview.css"];

const POLL_MS = 5000;
const SHOWN = 6;
/** The verdicts of a part that has not loaded yet, and of one that failed to. */
const PENDING = { tone: "quiet", text: "" };
const UNKNOWN = { tone: "warning", text: "Some of the status could not be read" };

export async function open({ view, signal }) {
  const state = h("p.state", { role: "status" }, "Checking…");
  const cluster = clusterPart(signal);
  const services = mayOpen("services") ? servicesPart(signal) : null;
  const rollouts = mayOpen("rollouts") ? rolloutsPart(signal) : null;
  const changes = mayOpen("changes") ? changesPart(signal) : null;
  const rejections = mayOpen("instances") ? rejectionsPart(signal) : null;
  const parts = [cluster, services, rejections, rollouts, changes].filter(Boolean);
  // A part's `refresh` returns a verdict, {tone, text}, if something needs attention.
  const verdicts = new Map(parts.map((part) => [part, PENDING]));
  const keep = (part) =>
    poll(POLL_MS, signal, async () => {
      let verdict = UNKNOWN;
      try {
        verdict = await part.refresh();
      } finally {
        verdicts.set(part, verdict);
        showState(state, Array.from(new Set(verdicts.values())).filter(Boolean));
      }
    });
  const pollers = parts.map(keep);
  fill(
    view,
    state,
    h("div.failures", {}, pollers.map(({ element }) => element)),
    cluster.findings,
    rejections?.element,
    h("div.tiles", {}, cluster.tiles),
    h("div.panels", {}, services?.element, rollouts?.element),
    changes?.element,
  );
  updateRelativeTimes(view, signal);
  for (const poller of pollers) poller.start();
}

/** Show the headline. It reads "No problems" only once every part has reported none. */
function showState(state, verdicts) {
  const tone = ["bad", "warning", "quiet"].find((each) => verdicts.some((verdict) => verdict.tone === each)) ?? "good";
  const phrases = verdicts.map(({ text }) => text).filter(Boolean);
  state.className = `state ${tone}`;
  setText(state, phrases.join(" · ") || (verdicts.length ? "Checking…" : "No problems"));
}

/** Create a card whose heading links to the screen with the details. */
function card(title, screen, body = h("div", {}, loading())) {
  const element = h("section.card", { "aria-label": title }, h("h2", {}, h("a", { href: link(screen) }, title)), body);
  return { element, show: (data, build) => fillOnChange(body, data, () => build(data)) };
}

const figure = (value, rest) => h("p.figure", {}, h("strong", {}, value), " ", h("span.quiet", {}, rest));

function shortList(items, row, screen) {
  const rest = items.length - SHOWN;
  return [items.length ? h("ul.rows", {}, items.slice(0, SHOWN).map(row)) : null, rest > 0 ? h("p.notes", {}, h("a", { href: link(screen) }, `and ${count(rest)} more`)) : null];
}

// --- Members, space and backups -------------------------------------------------------------------

function clusterPart(signal) {
  const findings = findingList();
  const [members, space, backup] = [card("Members", "cluster"), card("Space", mayOpen("usage") ? "usage" : "cluster"), card("Last backup", "cluster")];
  async function refresh() {
    const health = await fetchJson("GET", HEALTH_PATH, { signal });
    const problems = pressingOf(health);
    findings.show(problems);
    members.show(health.members.map(memberState), memberTile);
    space.show(fullestMember(health), spaceTile);
    backup.show({ age: backupAge(health), isComplete: health.members.every(({ reachable }) => reachable) }, backupTile);
    return problems.length ? { tone: toneOf(problems), text: plural(problems.length, "cluster problem") } : null;
  }
  return { findings: findings.element, tiles: [members.element, space.element, backup.element], refresh };
}

function memberState(member) {
  if (isFaulty(member)) return { name: nameOf(member), tone: "bad", note: member.reachable ? "not ready" : "down" };
  return { name: nameOf(member), tone: "good", note: member.role === "follower" ? "" : member.role };
}

function memberTile(members) {
  const healthy = members.filter(({ tone }) => tone === "good").length;
  const item = ({ name, tone, note }) => lamp(tone, printable(name), note ? h("span.quiet", {}, ` ${note}`) : null);
  return [figure(`${healthy} of ${members.length}`, "healthy"), h("p.lamps", {}, members.map(item))];
}

function fullestMember({ members }) {
  const share = ({ used, quota }) => (quota ? used / quota : 0);
  const usages = members.map((member) => ({ used: member.db_size_bytes ?? 0, quota: member.db_quota_bytes }));
  return usages.sort((first, second) => share(second) - share(first) || second.used - first.used)[0] ?? { used: 0, quota: null };
}

function spaceTile({ used, quota }) {
  if (!quota) return figure(size(used), "without a quota");
  return [figure(size(used), `of ${size(quota)}`), h("meter", { max: 1, high: 0.8, optimum: 0, value: used / quota, "aria-label": "Quota usage" })];
}

function backupTile({ age, isComplete }) {
  const value = age === null ? figure("None", "since the members started") : figure(duration(Math.max(1, age)), "ago");
  const caveat = age === null ? null : h("p.quiet", {}, "Downloaded. The members cannot tell whether it was saved.");
  return [value, caveat, isComplete ? null : h("p.quiet", {}, "Counting reachable members only.")];
}

// --- Services, rollouts and changes ---------------------------------------------------------------

function servicesPart(signal) {
  const { element, show } = card("Services", "services");
  async function refresh() {
    const { services, defined, more, is_restricted: isRestricted, unserved_routes: unserved } = await readServices(signal);
    const others = services.filter(({ health }) => health !== "healthy");
    const pressing = services.filter((service) => service.needs_attention);
    // A team has few services, and wants a link to each.
    show({ total: services.length, healthy: services.length - others.length, listed: services.length + defined.length > SHOWN ? others : [...services, ...defined], defined: defined.length, more, isRestricted }, servicesPanel);
    const routes = unserved ? [`No gateway is running for ${plural(unserved, "route")}`] : [];
    if (pressing.length) return { tone: serviceTone(pressing[0]), text: [`${plural(pressing.length, "service needs", "services need")} attention`, ...routes].join(" · ") };
    if (unserved) return { tone: "warning", text: routes[0] };
    if (more) return UNKNOWN;
    return others.length ? { tone: "quiet", text: `${plural(others.length, "service is", "services are")} unchecked` } : null;
  }
  return { element, refresh };
}

function servicesPanel({ total, healthy, listed, defined, more, isRestricted }) {
  const name = ({ service }) => h("a.name", { href: link("services", bytesOf(service)) }, printable(service));
  const row = (summary) => h("li", {}, lamp(serviceTone(summary), name(summary)), h(summary.fails_requests ? "span.whole.byline" : "span.aside", {}, serviceStatus(summary)));
  return [
    total ? figure(`${count(healthy)} of ${count(total)}`, "healthy") : figure("None", "registered"),
    shortList(listed, row, "services"),
    defined && total + defined > SHOWN ? h("p.notes", {}, h("a", { href: link("services") }, `${plural(defined, "service")} without instances`)) : null,
    !total && !defined && canAccessSome("write", bytesOf(DEFINITIONS)) ? h("p.notes", {}, h("a", { href: link("services", undefined, { do: "add" }) }, "Add a service")) : null,
    isRestricted ? h("p.quiet.notes", {}, "Only the services that you may read are counted.") : null,
    more ? h("p.warning.notes", {}, "There are too many instances to check them all.") : null,
  ];
}

/** Show the finding of `kvstore doctor`, which includes the instances that belong to no service. */
function rejectionsPart(signal) {
  const { element, show } = findingList();
  async function refresh() {
    const problems = await convert("rejections", {}, signal);
    show(problems);
    const isRejected = problems.some(({ id }) => id === "instances-rejecting");
    return isRejected ? { tone: toneOf(problems), text: "A configuration was rejected" } : null;
  }
  return { element, refresh };
}

function rolloutsPart(signal) {
  const { element, show } = card("Rollouts", "rollouts");
  async function refresh() {
    const { rollouts } = await fetchJson("GET", ALL_ROLLOUTS, { signal });
    const listed = [...rollouts.filter(isInProgress), ...recentRollbacks(rollouts)];
    show(listed.map((rollout) => ({ ...rollout, progress: progressText(rollout) })), rolloutsPanel);
    const held = listed.filter(({ state }) => state !== "running").length;
    return held ? { tone: "warning", text: `${plural(held, "rollout needs", "rollouts need")} attention` } : null;
  }
  return { element, refresh };
}

function rolloutsPanel(rollouts) {
  const row = (rollout) => {
    const prefix = bytesField(rollout, "prefix");
    const name = h("a.mono.name", { href: link("rollouts", prefix) }, prefixName(prefix));
    const tone = { running: "good", rolled_back: "bad" }[rollout.state] ?? "warning";
    return h("li", {}, lamp(tone, name), h("span.aside", {}, rollout.progress), h("span.whole.byline", {}, author(rollout)));
  };
  const active = rollouts.filter(isInProgress).length;
  return [figure(active ? count(active) : "None", "in progress"), shortList(rollouts, row, "rollouts")];
}

function changesPart(signal) {
  const { element, refresh } = recentChanges([new Uint8Array()], signal);
  return { element: card("Latest changes", "changes", element).element, refresh };
}
