// Keeps the session's roles and permissions current while the page is open.

import { attemptOnce, sleep } from "./http.js";
import { session } from "./session.js";

const POLL_MS = 3000;
const TIMEOUT_MS = 5000;

/** @param {Record<string, any>} access a response of /ui/session */
const signatureOf = ({ is_root: isRoot, roles, permissions }) => JSON.stringify(isRoot || [roles, permissions]);

/**
 * Update the session whenever the user's access changes, and then call `onChange`. This does not extend the session.
 * @param {() => void} onChange
 */
export async function watchPermissions(onChange) {
  /** @type {() => Record<string, any>} */
  const current = () => session.current ?? {};
  let known = signatureOf(current());
  while (current().user) {
    await sleep(POLL_MS);
    // Other calls report an unresponsive member, and an expired login.
    const latest = document.hidden ? null : await attemptOnce("GET", "/ui/permissions", { timeoutMs: TIMEOUT_MS }).catch(() => null);
    if (latest?.user !== current().user || signatureOf(latest) === known) continue;
    known = signatureOf(latest);
    Object.assign(current(), { is_root: latest.is_root, roles: latest.roles, permissions: latest.permissions });
    onChange();
  }
}
