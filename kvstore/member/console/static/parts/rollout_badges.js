// The menu's counts of rollouts that await approval or were rolled back.

import { bytesField, pathOf } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { attemptOnce, sleep } from "../lib/http.js";
import { isInProgress } from "../lib/rollouts.js";

const POLL_MS = 15_000;
const TIMEOUT_MS = 8000;
/** As in the metric and in `doctor`. */
const RECENT_MS = 3_600_000;

function badgesOf(rollouts) {
  const waiting = rollouts.filter(({ state }) => state === "awaiting_approval");
  // The list is newest first, so reversing it leaves each prefix's last result in the map.
  const last = new Map(rollouts.filter((rollout) => !isInProgress(rollout)).reverse().map((rollout) => [pathOf(bytesField(rollout, "prefix")), rollout]));
  const failed = Array.from(last.values()).filter(({ state, time }) => state === "rolled_back" && Date.now() - Date.parse(time) < RECENT_MS);
  return [
    waiting.length ? h("span.warning", {}, ` ${count(waiting.length)} awaiting approval`) : null,
    failed.length ? h("span.bad", {}, ` ${count(failed.length)} rolled back`) : null,
  ];
}

/** Start keeping the counts in an element up to date, for as long as the page is open. */
export function keepBadges(element) {
  const { signal } = new AbortController();
  (async () => {
    for (;;) {
      // The page has its own warning for an unresponsive node, and some users may read no keys.
      const status = document.hidden ? null : await attemptOnce("GET", "/v1/rollouts/?history&keys_only", { timeoutMs: TIMEOUT_MS }).catch(() => null);
      if (status) fill(element, badgesOf(status.rollouts));
      await sleep(POLL_MS, signal);
    }
  })();
}
