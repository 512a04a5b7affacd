// The menu's counts of rollouts that await approval or were rolled back.

import { fill, h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { attemptOnce, sleep } from "../lib/http.js";
import { ACTED, ALL_ROLLOUTS, recentRollbacks } from "../lib/rollouts.js";

const POLL_MS = 15_000;
const TIMEOUT_MS = 8000;

function badgesOf(rollouts) {
  const waiting = rollouts.filter(({ state }) => state === "awaiting_approval");
  const failed = recentRollbacks(rollouts);
  return [
    waiting.length ? h("span.warning", {}, ` ${count(waiting.length)} awaiting approval`) : null,
    failed.length ? h("span.bad", {}, ` ${count(failed.length)} rolled back`) : null,
  ];
}

/** Start keeping the counts in an element up to date, for as long as the page is open. */
export function keepBadges(element) {
  async function refresh() {
    // The page has its own warning for an unresponsive node, and some users may read no keys.
    const status = document.hidden ? null : await attemptOnce("GET", ALL_ROLLOUTS, { timeoutMs: TIMEOUT_MS }).catch(() => null);
    if (status) fill(element, badgesOf(status.rollouts));
  }

  addEventListener(ACTED, refresh);
  (async () => {
    for (;;) {
      await refresh();
      await sleep(POLL_MS);
    }
  })();
}
