// Polling that runs while a screen is open and visible.

import { fill, h } from "../lib/dom.js";
import { sleep } from "../lib/http.js";

/**
 * Call `work` repeatedly until the signal aborts. If it fails, the current content stays.
 * @param {number} milliseconds the pause between calls
 * @returns {{element: Element, refresh, start}} `element` warns when the content is stale; `refresh` runs
 *     `work` immediately and propagates its errors; `start` does the same, but shows them in `element`
 */
export function poll(milliseconds, signal, work) {
  const element = h("span.warning", { role: "status" });
  let running = null;

  /** Serialize concurrent calls, so that the last one sees the latest state. */
  async function refresh() {
    while (running) await running.catch(() => {});
    running = work();
    try {
      await running;
      if (element.firstChild) fill(element);
    } finally {
      running = null;
    }
  }

  async function start() {
    try {
      await refresh();
    } catch (error) {
      if (signal.aborted) return;
      if (error.status === undefined) console.error(error);
      fill(element, `May be out of date: ${error.message}`);
    }
  }

  async function keep() {
    while (!signal.aborted) {
      await sleep(milliseconds, signal);
      if (!document.hidden) await start();
    }
  }

  keep().catch(() => {});
  return { element, refresh, start };
}
