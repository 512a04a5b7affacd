// Modal dialogs. The <dialog> element traps focus and closes on Escape.

import { h } from "../lib/dom.js";
import { attempt, notify } from "./notice.js";

/**
 * Show a dialog and wait until it closes.
 * @param {Array<{text, value?, run?, danger?, plain?}>} buttons the first is the default; `run` computes the value, and if
 *     it fails, the dialog stays open and shows the error
 * @param {string} close the label of the dismiss button
 * @param {Promise<boolean>} warned resolves to whether a pending check added a warning to the content
 * @returns {Promise<*>} the value of the chosen button; undefined if dismissed
 */
export function showDialog(title, content, buttons, close = "Cancel", warned = null) {
  return new Promise((resolve) => {
    const heading = h("h2", { id: "dialog-title" }, title);
    const form = h("form", { method: "dialog" }, heading, content);
    const dialog = h("dialog", { "aria-labelledby": "dialog-title" }, form);
    const failure = h("div");
    let response;
    let isBusy = false;
    // Focus Cancel in destructive dialogs, so that a stray Enter deletes nothing.
    const isDestructive = buttons.some(({ danger }) => danger);
    const row = buttons.map(({ text, value, run, danger, plain }, index) =>
      h(
        `button${danger ? ".danger" : plain ? "" : ".primary"}`,
        { type: index ? "button" : "submit", on: { click: () => choose(value, run) } },
        text,
      ),
    );
    let pending = warned;
    // Unlike `disabled`, this keeps an early Enter, which takes effect if there is no warning.
    if (warned) row[0].setAttribute("aria-disabled", "true");
    warned?.then(() => {
      pending = null;
      row[0].removeAttribute("aria-disabled");
    });
    const choose = async (value, run) => {
      if (!form.reportValidity()) return;
      // A choice made before a warning appeared does not count.
      if (pending && (await pending)) return;
      if (isBusy || !dialog.open) return;
      isBusy = true;
      await attempt(failure, async () => {
        response = run ? await run() : value;
        dialog.close();
      });
      isBusy = false;
      // The user may have closed the dialog while the request was in flight.
      if (failure.firstChild && !dialog.open) notify(Array.from(failure.firstChild.children, (line) => line.textContent).join(": "), { sticky: true });
      else failure.firstChild?.scrollIntoView({ block: "nearest" });
    };
    form.append(failure, h("div.buttons", {}, row, h("button", { type: "button", autofocus: isDestructive, on: { click: () => dialog.close() } }, close)));
    form.addEventListener("submit", (event) => event.preventDefault());
    // Close the dialog when the user navigates away.
    const leave = () => dialog.close();
    addEventListener("hashchange", leave);
    dialog.addEventListener("close", () => {
      removeEventListener("hashchange", leave);
      dialog.remove();
      resolve(response);
    });
    document.body.append(dialog);
    dialog.showModal();
  });
}

/** Ask for confirmation; return true if it is given. */
export async function confirm(title, content, action, { danger = false, warned = null } = {}) {
  return (await showDialog(title, content, [{ text: action, value: true, danger }], "Cancel", warned)) === true;
}

/** Show a message that the user must dismiss. */
export const showMessage = (title, content) => showDialog(title, content, [], "Close");
