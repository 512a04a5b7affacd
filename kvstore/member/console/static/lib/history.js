// A key's versions, newest first. The server returns them oldest first, so this module searches for a revision range
// that holds about one page.

import { bytesField, printable } from "./bytes.js";
import { ApiError, fetchJson } from "./http.js";
import { kvPath } from "./store.js";

const PAGE = 20;
const RESPONSE_LIMIT = 100;
const RESPONSES_MAX = 4;
const REVISIONS_FIRST = 256;
const GROWTH = 8;

/**
 * Return the newest versions before a revision.
 * @param {object} options `oldest`: the oldest readable revision; `spacing`: the typical number of revisions between
 *     versions, if known; `signal`
 * @returns {Promise<{versions: Array<{revision, time, value, user, message, commit}>, isAll: boolean}>} `value` is
 *     null for a deletion, and `time` if unknown; `isAll` means that no older versions exist. Secrets are not masked.
 */
export async function versionsBefore(key, before, { oldest, spacing, signal }) {
  let width = spacing ? Math.ceil(PAGE * spacing) : REVISIONS_FIRST;
  let tooNarrow = 0;
  let tooWide = Infinity;
  for (;;) {
    const start = before - 1 - width;
    // A policy can retain any number of versions from before the oldest revision.
    const after = start <= oldest && tooWide === Infinity ? 0 : Math.max(0, start);
    const collected = await between(key, after, before, signal);
    if (!collected) {
      tooWide = before - 1 - after;
      width = Math.max(tooNarrow + 1, Math.floor(tooWide / GROWTH));
    } else if (!after || collected.length >= PAGE || (collected.length && tooWide < Infinity)) {
      return { versions: collected.reverse(), isAll: !after };
    } else {
      tooNarrow = width;
      width = Math.min(width * GROWTH, Math.ceil((width + tooWide) / 2));
    }
  }
}

/** Return a key's last version up to a revision; undefined if there is none. */
export async function lastVersion(key, revision, { oldest, signal }) {
  return (await versionsBefore(key, revision + 1, { oldest, signal })).versions[0];
}

/** Return all versions strictly between two revisions; null if there are too many. */
async function between(key, after, before, signal) {
  const collected = [];
  let last = after;
  for (let responses = 0; responses < RESPONSES_MAX; responses += 1) {
    const { versions, more } = await read(key, last, signal);
    collected.push(...versions.filter(({ revision }) => revision < before));
    last = versions.at(-1)?.revision ?? before;
    if (!more || last >= before - 1) return collected;
  }
  return null;
}

async function read(key, after, signal) {
  const path = kvPath(key, { history: true, reveal: true, revision: after, limit: RESPONSE_LIMIT });
  try {
    const { versions, more } = await fetchJson("GET", path, { signal });
    const read = versions.map((version) => ({ ...version, value: version.deleted ? null : bytesField(version, "value") }));
    return { versions: read, more };
  } catch (error) {
    if (error.status === 404) return { versions: [], more: false };
    throw error;
  }
}

/**
 * Return the versions of a key before and after a revision changed it. Either is null if the key did not exist.
 * @param {object} change a key of an entry of a `RevisionFeed`
 */
export async function versionsAround(change, revision, signal) {
  const key = bytesField(change, "key");
  const { versions } = await versionsBefore(key, revision + 1, { oldest: 0, signal });
  const [after] = versions;
  const before = change.action === "added" ? null : (versions[1] ?? (await lastVersion(key, revision - 1, { oldest: 0, signal })));
  if (after?.revision !== revision || (before !== null && !before?.value)) {
    throw new ApiError(410, { title: `The previous value of ${printable(key)} was compacted`, detail: "A backup may still have it." });
  }
  return [before, after.value ? after : null];
}
