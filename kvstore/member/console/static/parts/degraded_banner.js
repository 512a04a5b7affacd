// The line above every screen while the cluster is degraded.

import { fill, h, setText } from "../lib/dom.js";
import { HEALTH_PATH, degradationsOf, toneOf } from "../lib/health.js";
import { attemptOnce } from "../lib/http.js";
import { link } from "../lib/router.js";
import { poll } from "./poll.js";

const POLL_MS = 5000;
const TIMEOUT_MS = 8000;

/** Keep the banner in an element up to date. The element is hidden on screens that list the findings themselves. */
export function keepBanner(element) {
  const text = h("span");
  const banner = h("p", {}, h("strong", {}, "Cluster degraded: "), text, " ", h("a", { href: link("cluster") }, "Details"));
  const poller = poll(POLL_MS, new AbortController().signal, async () => {
    // The page has its own warning for an unresponsive node.
    const health = element.hidden ? null : await attemptOnce("GET", HEALTH_PATH, { timeoutMs: TIMEOUT_MS }).catch(() => null);
    const problems = health ? degradationsOf(health) : [];
    banner.className = `problem ${toneOf(problems)}`;
    if (problems.length) setText(text, `${problems[0].title}${problems.length > 1 ? ` (and ${problems.length - 1} more)` : ""}.`);
    fill(element, problems.length ? banner : null);
  });
  new MutationObserver(poller.refresh).observe(element, { attributeFilter: ["hidden"] });
  poller.refresh();
}
