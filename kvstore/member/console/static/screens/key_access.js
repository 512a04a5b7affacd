// The dialog that lists who may read a key.

import { printable, toBase64 } from "../lib/bytes.js";
import { auth } from "../lib/permissions.js";
import { showMessage } from "../parts/dialog.js";
import { table } from "../parts/table.js";

/**
 * @param {Uint8Array} key
 * @param {AbortSignal} signal
 */
export async function showAccess(key, signal) {
  /** @type {{holders?: Array<{kind: string, name: string, conditions?: string[], access: string, roles?: string[]}>}} */
  const { holders = [] } = await auth("access", { key: toBase64(key) }, { signal, reads: true });
  const list = table("Who may read the key", ["Kind", "Name", "Access", "Roles"]);
  list.show(
    holders.map(({ kind, name, conditions = [], access, roles = [] }, index) => ({
      id: String(index),
      signature: "",
      cells: () => [kind, printable([name, ...conditions].join(" ")), access, printable(roles.join(", "))],
    })),
  );
  await showMessage(`Who may read ${printable(key)}`, list.element);
}
