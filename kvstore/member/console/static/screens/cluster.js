// Cluster health: members, problems and suggested fixes. The page polls one node, which reports on all members.

import { fill, h, setText, svg } from "../lib/dom.js";
import { count, docsReference, duration, plural, size } from "../lib/format.js";
import { fetchJson } from "../lib/http.js";
import { consoleUrl } from "../lib/router.js";
import { command as commandHere } from "../lib/snippets.js";
import { copyButton } from "../parts/copy_as.js";
import { poll } from "../parts/poll.js";

export const styles = ["screens/cluster.css"];

const PAUSE_MS = 2000;
const PLOT = { width: 120, height: 28 };
const SEVERITIES = ["critical", "warning", "info"];

export async function open({ view, signal }) {
  const state = h("p.state", { role: "status" });
  const facts = h("dl.facts");
  const problems = h("div");
  const members = h("div.cards");
  const warnings = h("div");
  const setup = h("section", {}, h("h2", {}, "Setup warnings"), warnings);
  const showWarnings = list(warnings, problemItem);
  const showProblems = list(problems, problemItem);
  const showMembers = list(members, memberCard);

  const poller = poll(PAUSE_MS, signal, async () => {
    const health = await fetchJson("GET", "/v1/cluster/health", { signal });
    if (!state.isConnected) fill(view, state, poller.element, problems, facts, h("h2", {}, "Members"), members, setup);
    setText(state, summary(health));
    state.className = `state ${toneOf(health.problems)}`;
    showFacts(facts, clusterFacts(health));
    showProblems(numbered(health.problems, ({ id, member }) => `${id} ${member}`));
    showWarnings(numbered(health.warnings, ({ id }) => id));
    setup.hidden = !health.warnings.length;
    showMembers(health.members.map((member) => [member.id, { member, health }]));
  });
  await poller.refresh();
}

// --- Text -----------------------------------------------------------------------------------------

const nameOf = (member) => member.name || member.id;

const toneOf = (problems) => {
  const worst = SEVERITIES.find((severity) => problems.some((problem) => problem.severity === severity));
  return { critical: "bad", warning: "warning", info: "" }[worst] ?? "good";
};

function summary({ members, problems }) {
  const pressing = problems.filter(({ severity }) => severity !== "info").length;
  const reachable = members.filter(({ reachable }) => reachable).length;
  const all = reachable === members.length ? plural(members.length, "member") : `${reachable} of ${members.length} members`;
  return `${all} reachable. ${pressing ? plural(pressing, "problem") : "No problems"}.`;
}

function clusterFacts({ members, leader, revision }) {
  const known = (name) => members.map((member) => member[name]).filter((value) => value !== null);
  const backups = known("backup_age_seconds");
  const leading = members.find(({ id }) => id === leader);
  return [
    ["Leader", leading ? nameOf(leading) : "none"],
    ["Term", count(Math.max(0, ...known("term")))],
    ["Revision", count(revision)],
    ["Last backup", backups.length ? `${duration(Math.min(...backups))} ago` : "none since the members started"],
  ];
}

function memberFacts(member) {
  const { db_size_bytes: used, db_quota_bytes: quota, disk_free_bytes: free } = member;
  const { sync_seconds: usual, sync_p99_seconds: slow, clock_seconds: clock } = member;
  const share = quota ? ` of ${size(quota)} (${Math.round((100 * used) / quota)}%)` : "";
  const ends = member.certificates.map(({ seconds_left: left }) => left);
  return [
    ["Replication lag", lagOf(member)],
    ["Free disk space", free === null ? null : size(free)],
    ["WAL sync", usual === null ? null : `${duration(usual)}, p99 ${duration(slow)}`],
    ["Clients", member.connections === null ? null : `${plural(member.connections, "connection")}, ${plural(member.watchers, "watcher")}`],
    ["Alarms", member.alarms.join(", ") || null],
    ["Certificate expires", ends.length ? `in ${duration(Math.max(0, Math.min(...ends)))}` : null],
    ["Clock", clock === null || Math.abs(clock) < 0.5 ? null : `${duration(Math.abs(clock))} ${clock > 0 ? "ahead" : "behind"}`],
    ["Started", member.up_seconds === null ? null : `${duration(member.up_seconds)} ago`],
    ["Version", member.version || null],
    // Last, because the meter below shows the same figure.
    ["DB size", used === null ? null : `${size(used)}${share}`],
  ];
}

/** Format a member's lag, which is unknown while the member is unreachable. */
function lagOf({ reachable, lag }) {
  if (!reachable) return "– (not reachable)";
  return lag === null ? null : plural(lag, "entry", "entries");
}

/** A learner is not expected to be ready, and its role already shows that. */
function isUnready({ problem, role }) {
  return Boolean(problem) && role !== "learner";
}

function roleOf(member) {
  const role = member.role || "member";
  if (member.reachable) return isUnready(member) ? `${role}, not ready` : role;
  const seconds = member.unreachable_seconds;
  return seconds === null ? "unreachable" : `unreachable for ${duration(seconds)}`;
}

// --- Rendering ------------------------------------------------------------------------------------

function problemItem() {
  const title = h("strong");
  const fix = h("p");
  const command = h("code");
  const runbook = h("p.quiet");
  const element = h(
    "div.problem",
    {},
    title,
    fix,
    h("p.command", {}, command, copyButton(() => command.textContent)),
    runbook,
  );
  return {
    element,
    show(problem) {
      element.className = `problem ${problem.severity === "critical" ? "" : "warning"} ${problem.severity}`;
      setText(title, problem.title);
      setText(fix, problem.remedy);
      setText(command, typed(problem.command));
      setText(runbook, docsReference(problem.runbook));
    },
  };
}

/** Add this node's endpoint and the user to a kvstore command, so that it works from anywhere. */
function typed(command) {
  return command.startsWith("kvstore ") ? commandHere(command.slice("kvstore ".length), []) : command;
}

function memberCard() {
  const name = h("h3");
  const role = h("p.role");
  const facts = h("dl.facts");
  const plots = h("div.plots");
  const used = h("meter", { max: 1, high: 0.8, optimum: 0, "aria-label": "Quota usage" });
  const page = h("p");
  const element = h("section.card", {}, name, role, plots, facts, used, page);
  return {
    element,
    show({ member, health }) {
      const called = nameOf(member);
      const own = health.problems.filter((problem) => problem.member === called);
      element.className = `card ${own.length ? toneOf(own) : ""}`;
      setText(name, called);
      setText(role, roleOf(member));
      role.className = `role ${member.reachable && !isUnready(member) ? (member.role === "leader" ? "good" : "quiet") : "bad"}`;
      showFacts(facts, memberFacts(member));
      fill(plots, member.reachable ? plotsOf(member) : null);
      used.hidden = !member.db_quota_bytes || member.db_size_bytes === null;
      used.value = used.hidden ? 0 : member.db_size_bytes / member.db_quota_bytes;
      const url = (member.reachable && member.id !== health.answered_by && consoleUrl(member)) || "";
      if (page.dataset.url !== url) {
        page.dataset.url = url;
        fill(page, url ? h("a", { href: url, rel: "noreferrer" }, `Open the console on ${called}`) : null);
      }
    },
  };
}

function plotsOf({ series, puts_per_second: puts, gets_per_second: gets, db_size_bytes: used, lag }) {
  const minutes = duration(series.interval_seconds * series.puts_per_second.length);
  return [
    plot("puts/s", series.puts_per_second, puts, count, minutes),
    plot("gets/s", series.gets_per_second, gets, count, minutes),
    plot("size", series.db_size_bytes, used, size, minutes),
    series.lag.length ? plot("lag", series.lag, lag, count, minutes) : null,
  ];
}

/** Draw a sparkline that ends at the current value. */
function plot(name, series, now, format, minutes) {
  if (now === null) return null;
  const figures = [...series, now];
  const most = Math.max(...figures, 1e-9);
  const across = (index) => ((PLOT.width * index) / Math.max(figures.length - 1, 1)).toFixed(1);
  const down = (figure) => (PLOT.height - 1 - ((PLOT.height - 2) * figure) / most).toFixed(1);
  const points = figures.map((figure, index) => `${across(index)},${down(figure)}`).join(" ");
  const label = `${name} in the last ${minutes}: ${format(Math.min(...figures))} to ${format(Math.max(...figures))}`;
  return h(
    "figure",
    {},
    h("figcaption", {}, h("span.quiet", {}, name), " ", format(now)),
    svg(
      "svg",
      { viewBox: `0 0 ${PLOT.width} ${PLOT.height}`, preserveAspectRatio: "none", role: "img", "aria-label": label },
      svg("polygon", { points: `0,${PLOT.height} ${points} ${PLOT.width},${PLOT.height}` }),
      svg("polyline", { points }),
    ),
  );
}

// --- Incremental updates --------------------------------------------------------------------------

function showFacts(element, facts) {
  const known = facts.filter(([, text]) => text !== null);
  const signature = JSON.stringify(known);
  if (element.dataset.signature === signature) return;
  element.dataset.signature = signature;
  fill(element, known.map(([name, text]) => h("div", {}, h("dt", {}, name), h("dd", {}, text))));
}

/** Pair items with unique keys, numbering duplicates. */
function numbered(items, keyOf) {
  const seen = new Map();
  return items.map((item) => {
    const key = keyOf(item);
    seen.set(key, (seen.get(key) ?? 0) + 1);
    return [`${key} ${seen.get(key)}`, item];
  });
}

/** Return a function that renders keyed items. Existing items keep their element and focus. */
function list(parent, make) {
  let rows = new Map();
  return (pairs) => {
    rows = new Map(pairs.map(([key, item]) => {
      const row = rows.get(key) ?? make();
      row.show(item);
      return [key, row];
    }));
    fill(parent, Array.from(rows.values(), ({ element }) => element));
  };
}
