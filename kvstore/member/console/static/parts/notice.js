// Toast notifications, which screen readers announce, and inline errors.

import { reworded } from "../lib/advice.js";
import { fill, h } from "../lib/dom.js";

const SHOWN_MS = 6000;

export const notices = h("div.notices", { role: "status", "aria-live": "polite" });

/** Show a notification, and return its element. A sticky one stays until it is dismissed. */
export function notify(text, { sticky = false } = {}) {
  const dismiss = () => notice.remove();
  const notice = h("p.notice", {}, text, sticky ? [" ", h("button.small", { type: "button", on: { click: dismiss } }, "Dismiss")] : null);
  notices.append(notice);
  if (!sticky) setTimeout(dismiss, SHOWN_MS);
  return notice;
}

/** Render an error with its details. */
export function errorBox(error) {
  return h(
    "div.problem",
    { role: "alert" },
    h("strong", {}, error.message),
    error.detail ? h("p", {}, typeof error.detail === "string" ? reworded(error.detail) : error.detail) : null,
  );
}

/** Render warnings; null if there are none. */
export function warningBox(warnings) {
  return warnings.length ? h("div.problem.warning", {}, h("strong", {}, warnings.length > 1 ? "Warnings" : "Warning"), warnings.map((text) => h("p", {}, reworded(text)))) : null;
}

/** Run `work` and show any error in `container`. Aborts are ignored. */
export async function attempt(container, work) {
  fill(container);
  try {
    return await work();
  } catch (error) {
    if (error.name === "AbortError") return undefined;
    if (error.status === undefined) console.error(error);
    fill(container, errorBox(error));
    return undefined;
  }
}
