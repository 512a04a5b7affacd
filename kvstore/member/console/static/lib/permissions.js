// Users, roles and permissions: descriptions and access checks.

import { bytesOf, compare, concat, equal, fromBase64, printable, startsWith, textOf } from "./bytes.js";
import { fetchJson } from "./http.js";
import { endOf, isOpen, permitted, session } from "./session.js";

export const ROOT = "root";

const ZERO = Uint8Array.of(0);
const KINDS = { READ: ["read"], WRITE: ["write"], READWRITE: ["read", "write"] };

/** Call the auth API. */
export const auth = (path, json = {}, options = {}) => fetchJson("POST", `/v3/auth/${path}`, { json, ...options });

/** Return a user's roles. A person who signed in through an issuer has no user, but their session has roles. */
export async function readUser(name, signal) {
  const { issuer, user, roles } = session.current;
  return issuer && name === user ? roles : ((await auth("user/get", { name }, { signal, reads: true })).roles ?? []);
}

/** Return a role's permissions as {kinds, key, end}. An empty `end` means a single key. */
export async function readRole(role, signal) {
  return permissionsOf(await auth("role/get", { role }, { signal, reads: true }));
}

/** Read the roles of some users and the permissions of some roles in one request; see kvstore/member/console/accounts.py. */
export async function readAccounts(names, signal) {
  const { users, roles } = await fetchJson("POST", "/ui/accounts", { json: names, signal, reads: true });
  return { users: users.map((user) => user.roles ?? []), roles: roles.map(permissionsOf) };
}

function permissionsOf({ perm = [] }) {
  return perm.map(({ permType = "READ", key = "", range_end: end = "", admin = false }) => ({
    type: admin ? "ADMIN" : permType,
    kinds: KINDS[permType] ?? [],
    key: fromBase64(key),
    end: fromBase64(end),
  }));
}

/** Describe a key range as {label, text}, where `text` is the prefix or key. */
export function describeRange({ key, end }) {
  if (!end.length) return { label: "the key", text: printable(key) };
  if (isOpen(end)) {
    if (!key.length || equal(key, ZERO)) return { label: "all keys", text: "" };
    return { label: "all keys from", text: printable(key) };
  }
  if (equal(endOf(key), end)) return { label: "keys with prefix", text: printable(key) };
  return { label: "keys in the range (end exclusive)", text: `${printable(key)} … ${printable(end)}` };
}

export const kindsOf = ({ type, kinds }) => (type === "ADMIN" ? "administer" : kinds.join(" and "));

/** Return the prefixes that the user's roles allow to read or write, ignoring root. */
export const permittedPrefixes = (what) => permitted(what).filter(({ first, end }) => end && equal(endOf(first), end)).map(({ first }) => first);

/** Return the start of the names that the user may write under a folder, such as a team's "shop."; "" if any will do. */
export function ownPrefix(folder) {
  const own = permittedPrefixes("write").find((prefix) => startsWith(prefix, bytesOf(folder)));
  return own ? (textOf(own)?.slice(folder.length) ?? "") : "";
}

/** Return the range for a single key or a prefix. */
export function rangeOf(text, isPrefix) {
  const key = bytesOf(text);
  if (!isPrefix) return { key, end: new Uint8Array() };
  return { key: key.length ? key : ZERO, end: endOf(key) };
}

/**
 * Check a user's access to a range, and explain the result. As in the store, adjacent permissions combine: two roles
 * can each grant half of a range.
 * @param {"read"|"write"} kind
 * @param {{key, end}} wanted
 * @param {Array<{name, permissions}>} roles the user's roles
 * @returns {{yes: boolean, by: Array<{role, permission}>, missing: Uint8Array}} `missing` is the first key that no
 *     permission covers
 */
export function checkAccess(kind, requested, roles) {
  if (roles.some(({ name }) => name === ROOT)) return { yes: true, by: [{ role: ROOT, permission: null }] };
  const ranges = roles.flatMap(({ name, permissions }) =>
    permissions.filter((permission) => permission.kinds.includes(kind)).map((permission) => ({ role: name, permission })),
  );
  const last = endAfter(requested);
  const by = [];
  let reached = requested.key;
  while (last === null || compare(reached, last) < 0) {
    const next = furthest(ranges, reached);
    if (!next) return { yes: false, by, missing: reached };
    by.push(next);
    const end = endAfter(next.permission);
    if (end === null) break;
    reached = end;
  }
  return { yes: true, by };
}

/** Return a range's exclusive end; null if it is unbounded. */
function endAfter({ key, end }) {
  if (!end.length) return concat(key, ZERO);
  return isOpen(end) ? null : end;
}

/** Among the ranges that contain a key, return the one that extends furthest. */
function furthest(ranges, key) {
  let best = null;
  for (const range of ranges) {
    const end = endAfter(range.permission);
    if (compare(range.permission.key, key) > 0 || (end !== null && compare(end, key) <= 0)) continue;
    const before = best && endAfter(best.permission);
    if (!best || (before !== null && (end === null || compare(end, before) > 0))) best = range;
  }
  return best;
}
