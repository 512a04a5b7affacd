// Marks one key as secret, with a policy on its name.

import { printable, startsWith } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { policyOf, setPolicy } from "../lib/policies.js";
import { administered, canChangePolicy, isRoot, managesPolicies } from "../lib/session.js";
import { showDialog } from "../parts/dialog.js";
import { warningBox } from "../parts/notice.js";

/**
 * Check whether the user can set a policy on a key's name.
 * @param {Uint8Array} key
 * @param {import("../lib/policies.js").Policies} policies
 */
export function canMarkSecret(key, policies) {
  const stored = policies.get(key);
  if (stored) return canChangePolicy(stored);
  return isRoot() || (managesPolicies() && administered().some((/** @type {Uint8Array} */ own) => key.length > own.length && startsWith(key, own)));
}

/**
 * Show the policy's effects, such as other keys that it covers, and set it once the user confirms.
 * @param {Uint8Array} key
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>} whether it was set
 */
export async function markSecret(key, signal) {
  const policy = { ...policyOf({}), prefix: key, secret: true };
  const { warnings } = /** @type {{warnings: string[]}} */ (await setPolicy(policy, { dryRun: true, signal }));
  const about = "Its current and past values are then masked in the console, diffs, searches and exports. Users who may read the key can still reveal them.";
  const run = () => setPolicy(policy, { signal });
  const content = [warningBox(warnings), h("p", {}, about), h("p.quiet", {}, "This sets a policy on the key's name, which you can remove under Policies.")];
  return Boolean(await showDialog(`Mark ${printable(key)} as secret?`, content, [{ text: "Mark as secret", run }]));
}
