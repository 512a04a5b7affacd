// The notice that the stored values on a screen are not what every instance runs.

import { bytesField, equal, printable, startsWith } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { sleep } from "../lib/http.js";
import { displayName, peekRollouts, stateOf } from "../lib/rollouts.js";
import { link } from "../lib/router.js";
import { author } from "./author.js";
import { prefixName } from "./policy_summary.js";
import { changeDetails } from "./rollout_change.js";

const POLL_MS = 3000;
/** The response lists every instance, so a large fleet is polled less often. */
const POLL_MS_PER_INSTANCE = 3;
const NAMED = 3;

/** Name the first few of a list. */
export function someOf(names) {
  return names.slice(0, NAMED).map((name) => printable(name)).join(", ") + (names.length > NAMED ? ` and ${plural(names.length - NAMED, "other")}` : "");
}

export const headline = (rollout) => `The rollout to ${prefixName(bytesField(rollout, "prefix"))} is ${stateOf(rollout)}`;

/** Say what a rollout does to some of its keys. */
export function effectOn({ canaries }, changes) {
  const keys = someOf(changes.map((change) => bytesField(change, "key")));
  if (!canaries.length) return `It will change ${keys}.`;
  const names = someOf(canaries.map(displayName));
  return `${plural(canaries.length, "canary", "canaries")} (${names}) ${canaries.length === 1 ? "runs" : "run"} ${changes.length === 1 ? "another value" : "other values"} for ${keys}.`;
}

/**
 * Return an element that lists the rollouts and the rejecting instances under a prefix, until the signal aborts.
 * @param {function(): Uint8Array} prefixOf returns the screen's current prefix
 * @param {object} options `signal`; `isKey`: the screen shows only that key
 */
export function rolloutNotice(prefixOf, { signal, isKey }) {
  const [list, rejections] = [h("div"), h("div")];
  let boxes = new Map();
  let rejected = "";

  function show(prefix, { rollouts, instances }) {
    const previous = boxes;
    boxes = new Map();
    for (const rollout of rollouts) {
      const changes = rollout.changes.filter((change) => (isKey ? equal : startsWith)(bytesField(change, "key"), prefix));
      const signature = JSON.stringify([rollout.id, rollout.state, rollout.revision, changes.map(({ key, masked }) => [key, masked])]);
      if (changes.length) boxes.set(signature, previous.get(signature) ?? rolloutBox(rollout, changes, { signal, isKey }));
    }
    fill(list, Array.from(boxes.values()));
    const names = instances.filter(({ state }) => state === "rejected").map(displayName);
    const text = names.length ? `${plural(names.length, "instance")} rejected the latest values: ${someOf(names)}. ` : "";
    if (text !== rejected) fill(rejections, text ? h("div.problem.warning", {}, text, h("a", { href: link("instances", prefix) }, "Show the reasons")) : null);
    rejected = text;
  }

  async function keep() {
    for (;;) {
      const prefix = prefixOf();
      // The page has its own warning for an unresponsive node, and older clusters have no rollouts.
      const status = document.hidden ? null : await peekRollouts(prefix).catch(() => null);
      if (status) show(prefix, status);
      await sleep(POLL_MS + POLL_MS_PER_INSTANCE * (status?.instances.length ?? 0), signal);
    }
  }

  keep().catch((error) => {
    if (!signal.aborted) throw error;
  });
  return h("div.rollout-notice", { "aria-live": "polite" }, list, rejections);
}

/** Remove some notifications about a rollout once it has ended. */
export async function dismissAtEnd(prefix, id, notices) {
  while (notices.some(({ isConnected }) => isConnected)) {
    await sleep(POLL_MS);
    const status = document.hidden ? null : await peekRollouts(prefix).catch(() => null);
    if (status?.rollouts.every((rollout) => rollout.id !== id)) for (const notice of notices) notice.remove();
    else await sleep(POLL_MS_PER_INSTANCE * (status?.instances.length ?? 0));
  }
}

function rolloutBox(rollout, changes, { signal, isKey }) {
  const by = author(rollout);
  const open = h("a", { href: link("rollouts", bytesField(rollout, "prefix")) }, "Show the rollout");
  return h(
    "div.problem.warning",
    {},
    h("strong", {}, headline(rollout)),
    by && [" · ", by],
    h("p", {}, effectOn(rollout, changes), " This screen shows only committed values. ", open),
    isKey ? changeDetails(rollout, changes[0], signal) : null,
  );
}
