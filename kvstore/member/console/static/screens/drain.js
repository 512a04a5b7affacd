// Drains or resumes an instance, after a dialog if there is a warning or a policy requires a message.

import { printable, toBase64 } from "../lib/bytes.js";
import { call } from "../lib/http.js";
import { readPolicies } from "../lib/policies.js";
import { consequences } from "../parts/consequences.js";
import { showDialog } from "../parts/dialog.js";
import { messageField } from "../parts/message_field.js";
import { notify } from "../parts/notice.js";

/**
 * @param {{service: string, name: string, bytes: Uint8Array}} instance `bytes` is its key
 * @param {boolean} draining
 * @param {AbortSignal} signal
 */
export async function setDraining({ service, name, bytes: key }, draining, signal) {
  // For traffic, draining an instance is the same as deleting it.
  const effects = draining ? consequences({ request: { batch: { success: [{ request_delete_range: { key: toBase64(key) } }] }, force: true } }) : null;
  const [policies, isWarned] = await Promise.all([readPolicies(key, signal), effects?.warned]);
  const needsMessage = policies.requiresMessage(key);
  const message = messageField(needsMessage);
  const run = async () => {
    await call("PUT", `/v1/services/${encodeURIComponent(service)}/${encodeURIComponent(name)}?draining=${draining}`, { message: message.value() });
    notify(draining ? `Draining ${name}` : `${name} is serving again`);
  };
  if (signal.aborted || document.querySelector("dialog[open]")) return;
  const text = draining ? "Drain" : "Resume";
  if (isWarned || needsMessage) await showDialog(`${text} ${printable(name)}?`, [effects?.element, message.element], [{ text, run, danger: isWarned }]);
  else await run();
}
