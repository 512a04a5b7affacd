// The current user and their permissions.

import { bytesField, compare, equal, startsWith, textOf } from "./bytes.js";
import { call, fetchJson } from "./http.js";

const USE_MS = 60000;
const LOGOUT_TIMEOUT_MS = 5000;
/** The local storage item of a logout that the node has not confirmed. Only the node can clear the session's cookie. */
const LOGGING_OUT = "kvstore-logging-out";

/** `current` is the response of GET /ui/session, or null before it arrives. `members` is the last known member list. */
export const session = { current: null, members: [] };

export async function readSession() {
  session.current = await fetchJson("GET", "/ui/session");
  return session.current;
}

/** Use the local storage; undefined if the browser blocks it. */
function withStorage(use) {
  try {
    return use(localStorage);
  } catch {
    return undefined;
  }
}

/** Check whether a page was closed or reloaded before the node confirmed its logout. */
export const isLoggingOut = () => Boolean(withStorage((storage) => storage.getItem(LOGGING_OUT)));

/** End the session, and retry until the node responds. */
export async function endSession() {
  withStorage((storage) => storage.setItem(LOGGING_OUT, "true"));
  // Ending a session twice is harmless, so it is retried like a read.
  await call("DELETE", "/ui/session", { reads: true, isLogin: true, timeoutMs: LOGOUT_TIMEOUT_MS });
  withStorage((storage) => storage.removeItem(LOGGING_OUT));
}

let used = 0;

/** Report user activity to the node. Background requests do not keep a session alive. */
export async function touchSession() {
  if (Date.now() < used + USE_MS) return;
  used = Infinity;
  try {
    await Promise.all([fetchJson("GET", "/ui/session"), readMembers()]);
  } finally {
    used = Date.now();
  }
}

async function readMembers() {
  session.members = (await fetchJson("GET", "/v1/cluster")).members;
}

/** Check whether the user can read or write an entire range, or a single key if `end` is null. */
export function can(what, key, end = null) {
  const { authentication, is_root: root, read_only: readOnly } = session.current;
  if (what === "write" && readOnly) return false;
  return !authentication || root || permitted(what).some((range) => covers(range, key, end));
}

/**
 * Return the ranges granted by the user's roles, ignoring root.
 * @returns {Array<{first: Uint8Array, end: Uint8Array | null}>} `end` is null for a single key
 */
export function permitted(what) {
  const { permissions, read_only: readOnly } = session.current;
  if (what === "write" && readOnly) return [];
  return permissions
    .filter(({ type }) => type === "admin" || type.includes(what))
    .map((permission) => {
      const end = bytesField(permission, "range_end");
      return { first: bytesField(permission, "key"), end: end.length ? end : null };
    });
}

function covers({ first, end: last }, key, end) {
  if (!last) return !end && equal(first, key);
  if (compare(first, key) > 0) return false;
  if (isOpen(last)) return true;
  return end ? !isOpen(end) && compare(end, last) <= 0 : compare(key, last) < 0;
}

/** Check whether a range end means "unbounded". */
export const isOpen = (end) => end.length === 1 && end[0] === 0;

/** Return the range end for a prefix; "\0" means unbounded. */
export function endOf(prefix) {
  const end = Array.from(prefix);
  while (end.length && end.at(-1) === 255) end.pop();
  if (!end.length) return Uint8Array.of(0);
  end[end.length - 1] += 1;
  return Uint8Array.from(end);
}

/** Check whether the user can manage users, members and alarms. */
export function isRoot() {
  const { authentication, is_root: root, read_only: readOnly } = session.current;
  return !readOnly && (!authentication || root);
}

/** Return the prefixes on which the user has the admin permission, ignoring root. */
export const administered = () => session.current.permissions.filter(({ type }) => type === "admin").map((permission) => bytesField(permission, "key"));

/** Return the name prefixes of the user's teams, such as "shop.", as in kvstore/types/teams.py. */
export const teams = () => [...new Set(administered().flatMap((prefix) => /^services\/([^/]+)$/.exec(textOf(prefix) ?? "")?.[1] ?? []))];

/** Check whether the user can create policies, on some prefixes at least. */
export const managesPolicies = () => isRoot() || (!session.current.read_only && administered().length > 0);

/** Check whether the user can change a stored policy. An admin can change those that an admin set on a longer prefix. */
export function canChangePolicy({ prefix, delegated }) {
  return isRoot() || (managesPolicies() && delegated && administered().some((own) => prefix.length > own.length && startsWith(prefix, own)));
}

export const separator = () => session.current.separator;
