// The cluster's health report, and what the overview, the Cluster screen and the banner derive from it.

import { duration } from "./format.js";

export const HEALTH_PATH = "/v1/cluster/health";

export const nameOf = (member) => member.name || member.id;

/** Return the problems to display, most severe first. The finding about a dead member covers its symptoms. */
export const findingsOf = ({ problems }) => problems.filter((problem) => !problem.is_symptom);

/** Return the findings that are more than advice. */
export const pressingOf = (health) => findingsOf(health).filter(({ severity }) => severity !== "info");

/** Return the color class of the first, and therefore worst, of some problems. */
export const toneOf = ([worst]) => ({ critical: "bad", warning: "warning", info: "quiet" })[worst?.severity] ?? "good";

/** A learner is not expected to be ready, and its role already shows that. */
export const isFaulty = ({ reachable, problem, role }) => !reachable || (Boolean(problem) && role !== "learner");

/** Return the findings that affect availability. An old backup, for example, does not. */
export function degradationsOf(health) {
  const faulty = health.members.filter(isFaulty).map(nameOf);
  const isOutage = ({ id, severity }) => id === "members-disconnected" || (severity === "critical" && id !== "backup-old");
  return pressingOf(health).filter((problem) => isOutage(problem) || faulty.includes(problem.member));
}

export function roleOf(member) {
  const role = member.role || "member";
  if (member.reachable) return isFaulty(member) ? `${role}, not ready` : role;
  const seconds = member.unreachable_seconds;
  return seconds === null ? "unreachable" : `unreachable for ${duration(seconds)}`;
}

/** Return the seconds since the last backup; null if no reachable member knows of one. */
export function backupAge({ members }) {
  const ages = members.map((member) => member.backup_age_seconds).filter((age) => age !== null);
  return ages.length ? Math.min(...ages) : null;
}
