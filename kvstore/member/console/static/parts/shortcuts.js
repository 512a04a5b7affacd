// Keyboard shortcuts: a single key, or "g" followed by a key. They are disabled in input fields.

import { h } from "../lib/dom.js";
import { showMessage } from "./dialog.js";

/** {does, run} by key. A screen's shortcuts take precedence over global ones. */
export const shortcuts = { all: new Map(), screen: new Map() };

const SECOND_KEY_MS = 1500;
let before = null;

addEventListener("keydown", (event) => {
  // The target of an event from a shadow root is only its host.
  const typing = event.composedPath()[0].closest?.("input, textarea, select, [contenteditable]");
  if (event.ctrlKey || event.metaKey || event.altKey || typing || document.querySelector("dialog[open]")) return;
  const isSecond = before && event.timeStamp - before < SECOND_KEY_MS;
  const key = isSecond ? `g ${event.key}` : event.key;
  before = key === "g" ? event.timeStamp : null;
  const shortcut = shortcuts.screen.get(key) ?? shortcuts.all.get(key);
  if (!shortcut) return;
  event.preventDefault();
  shortcut.run();
});

/** List the active shortcuts. */
export function showHelp() {
  const rows = [...shortcuts.screen, ...shortcuts.all].map(([key, { does }]) =>
    h("tr", {}, h("td", {}, key.split(" ").map((one) => [h("kbd", {}, one), " "])), h("td", {}, does)),
  );
  return showMessage("Keyboard shortcuts", h("table", {}, h("tbody", {}, rows)));
}
