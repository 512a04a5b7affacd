// Compares a prefix with a past revision and restores it.

import { equal, printable } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { ago, count, formatTime, plural } from "../lib/format.js";
import { withPastHints } from "../lib/hints.js";
import { lastVersion } from "../lib/history.js";
import { sleep } from "../lib/http.js";
import { itemsOf, listPrefix } from "../lib/listing.js";
import { link } from "../lib/router.js";
import { isRunning, leaseExists } from "../lib/plan.js";
import { Policies, isReserved } from "../lib/policies.js";
import { command, curl, program, python } from "../lib/snippets.js";
import { describeRevision, revisions } from "../lib/revisions.js";
import { leaseOf } from "../lib/guarded_write.js";
import { changedSince } from "../lib/changed_keys.js";
import { get, kvPath } from "../lib/store.js";
import { canAccessPrefix, prefixForm, requireReadAccess } from "../parts/prefix.js";
import { author } from "../parts/author.js";
import { changeSummaries } from "../parts/change_summary.js";
import { neighborWarning } from "../parts/consequences.js";
import { copyAs } from "../parts/copy_as.js";
import { attempt } from "../parts/notice.js";
import { pagedList } from "../parts/paged_list.js";
import { planForm } from "../parts/plan_form.js";
import { planView, tally } from "../parts/plan_view.js";
import { lazyDetails } from "../parts/disclosure.js";
import { Timeline } from "../parts/timeline.js";
import { revisionError } from "../parts/revision_error.js";
import { maskIfSecret } from "../parts/secret.js";
import { valueDiff } from "../parts/value_diff.js";
import { retainedKeys, retainedPlan, retainedSnippets } from "./past_retained.js";

export const styles = ["parts/rows.css", "screens/past.css"];

const SETTLE_MS = 250;
const COMPARED_MAX = 2000;
/** Maps each restore action to the change that it undoes. */
const SINCE = { deleted: "added", new: "deleted", changed: "changed" };

export async function open({ view, route, signal, title, shortcut, moved, guard }) {
  guard(isRunning);
  title(route.key.length ? `Past state of ${printable(route.key)}` : "Past state");
  if (!requireReadAccess(view, route)) return;
  const known = await revisions({ signal });
  const content = h("div", { "aria-live": "polite" });
  const policies = new Policies(route.key, signal);
  const summarize = changeSummaries(policies, signal);
  let latest = null;

  /** Show a revision once the slider settles. */
  async function show(revision, time) {
    latest?.abort();
    latest = new AbortController();
    const both = AbortSignal.any([signal, latest.signal]);
    moved(link("past", route.key, time ? { time: time.toISOString() } : { revision }));
    await attempt(content, async () => {
      await sleep(SETTLE_MS, both);
      fill(content, h("p.quiet", {}, "Comparing with the current revision"));
      const context = { prefix: route.key, policies, summarize, signal, refresh: () => show(revision, time) };
      const now = await revisions({ signal: both });
      const shown = revision < now.oldest.revision ? await compacted({ revision, time }, now, context, both) : differences(await stateAt(route.key, revision, both), context);
      both.throwIfAborted();
      fill(content, shown);
    });
  }

  const line = new Timeline(route.key, known, { signal, onChoice: show });
  shortcut("[", "previous change", () => line.earlier());
  shortcut("]", "next change", () => line.later());
  const form = prefixForm(route.key, (prefix) => link("past", prefix, { revision: line.revision }));
  const changes = h("div.buttons", {}, h("a", { href: link("changes", route.key) }, "All changes, including retained history"));
  fill(view, form, line.element, content, changes);
  const requested = Number(route.query.get("revision")) || known.current.revision;
  const blocker = revisionError(requested, known, (revision) => link("past", route.key, { revision }));
  if (requested > known.current.revision) fill(content, blocker);
  else if (route.query.has("time")) await line.chooseMoment(new Date(route.query.get("time")));
  else line.choose(requested);
}

/** Compare with a compacted revision, or explain why the retained history does not cover it. */
async function compacted(point, known, context, signal) {
  const { prefix, policies } = context;
  const { revision } = point;
  let plan;
  try {
    plan = await retainedPlan(prefix, { ...point, signal });
  } catch (error) {
    if (!/compacted/.test(error.serverMessage)) throw error;
    const box = revisionError(revision, known, (nearest) => link("past", prefix, { revision: nearest }));
    box.append(h("p", {}, error.serverMessage.replace(/^.*?compacted, and /, "It cannot be restored: "), "."));
    return box;
  }
  const written = await describeRevision(revision);
  const heading = h("div.buttons", {}, titleOf({ revision, time: written.time, written }), copyAs(retainedSnippets(prefix, revision)));
  const { entries, notices } = plan;
  const body = entries.length ? restoreForm(entries, revision, context) : h("p", {}, "No changes since this revision.");
  return [heading, notices, body, retainedKeys(prefix, { ...point, policies, signal: context.signal })];
}

function titleOf({ revision, time, written }) {
  const by = author(written);
  return [h("strong", {}, `Revision ${revision}, ${formatTime(time)}${time ? `, ${ago(time)}` : ""}`), by && h("span", {}, "· ", by)];
}

function restoreForm(entries, revision, { prefix, policies, signal, refresh, detail, warning }) {
  const about = (chosen) => h("p", {}, `Restore to revision ${revision}: ${tally(chosen)}.`);
  // Among all keys, some are always busy. A prefix is one configuration, which must not be restored in part.
  const skipsChanged = !prefix.length;
  const plan = canAccessPrefix("write", prefix)
    ? [h("h2", {}, "Restore preview"), neighborWarning(prefix, entries, signal), planForm(entries, { signal, verb: "Restore", prefix, about, refresh, policies, detail, skipsChanged })]
    : [h("h2", {}, "Differences"), planView(entries, { signal, policies, detail, chooses: false }).element];
  return [h("p", {}, `Since then: ${tally(entries, SINCE)}.`), warning, plan];
}

/** Return the state at a revision and the plan that restores it. */
async function stateAt(prefix, revision, signal) {
  const { now, count: number, keys } = await changedSince(prefix, revision, signal);
  const entries = keys.filter(({ key }) => !isReserved(key)).map(({ key, was, is }) => ({
    key,
    before: is ? { revision: is } : null,
    after: was ? { source: { key, revision }, keepsLease: true } : null,
  }));
  const { asked: requested } = await revisions({ revision, signal });
  const hinted = await withPastHints(entries, prefix, { revision, signal });
  return { revision, time: requested.time, written: requested, now, number, ...(await compared(hinted, signal)) };
}

/** Drop keys that were rewritten with their old value and hint, and flag expired leases. */
async function compared(entries, signal) {
  const [differing, leases, withoutLease] = [[], new Map(), []];
  const examined = entries.slice(0, COMPARED_MAX);
  const requested = examined.filter(({ after }) => after).flatMap(({ key, after }) => [{ key, revision: 0 }, after.source]);
  const items = itemsOf(requested, { signal });
  for (const entry of examined) {
    if (entry.after) {
      const now = (await items.next()).value;
      const then = (await items.next()).value;
      const isExpired = Boolean(leaseOf(then)) && !(await leaseExists(then.lease, leases, signal));
      const isSame = now !== null && equal(now.value, then.value) && entry.after.hint === undefined;
      if (isSame && leaseOf(now) === (isExpired ? undefined : leaseOf(then))) continue;
      if (isExpired) withoutLease.push(entry.key);
      entry.after.bytes = then.value.length;
      entry.note = isExpired ? "lease expired" : isSame ? "only the lease differs" : entry.note;
    }
    differing.push(entry);
  }
  return { entries: [...differing, ...entries.slice(COMPARED_MAX)], withoutLease };
}

function differences(state, { prefix, policies, summarize, signal, refresh }) {
  const { revision, now, entries, number } = state;
  const detail = ({ key, before, after }) => {
    const describe = async () => (before ? describeRevision(before.revision) : ((await lastVersion(key, now, { oldest: revision, signal })) ?? {}));
    return [h("span.quiet", {}, "Later change: "), summarize({ key, before: after && revision, after: before && now, describe })];
  };
  const copy = copyAs(snippets(prefix, revision));
  const save = link("bulk", prefix, { do: "export", revision });
  const heading = h("div.buttons", {}, titleOf(state), copy, number ? h("a.button", { href: save }, "Export this revision") : null);
  const all = number ? allKeys(prefix, { number, revision, policies, signal }) : null;
  if (!entries.length) {
    const label = revision >= now ? "This is the current revision. Choose an earlier revision or time." : "No changes since this revision.";
    return [heading, h("p", {}, label), all];
  }
  return [heading, restoreForm(entries, revision, { prefix, policies, signal, refresh, detail, warning: leaseWarning(state.withoutLease) }), all];
}

function leaseWarning(keys) {
  if (!keys.length) return null;
  return h(
    "div.problem.warning",
    {},
    h("strong", {}, `${plural(keys.length, "key")} had a lease that has expired`),
    h("p", {}, "They are restored without a lease, so they will not expire."),
  );
}

/** List all keys at the revision, loading values on demand. */
function allKeys(prefix, { number, revision, policies, signal }) {
  const value = async (key) => {
    const item = await get(key, { revision, signal });
    return h("div", {}, await maskIfSecret(policies, [key], valueDiff(null, item.value)), h("a", { href: link("key", key, { revision }) }, "Open the key"));
  };
  const title = number === 1 ? "1 key at this revision" : `All ${count(number)} keys at this revision`;
  const all = lazyDetails(title, async () => {
    const list = pagedList(({ key }) => h("li", {}, lazyDetails(h("span.mono.name", {}, printable(key)), () => value(key))), "All keys at this revision");
    list.show(Array.from((await listPrefix(prefix, { revision, signal })).keys.values()).filter(({ key }) => prefix.length || !isReserved(key)));
    return list.element;
  });
  all.classList.add("all-keys");
  return all;
}

function snippets(prefix, revision) {
  return {
    curl: () => curl("GET", kvPath(prefix, { prefix: true, revision })),
    kvstore: () => command("get", ["--prefix", `--rev=${revision}`], prefix),
    Python: () => program(`for item in db.items(${python(prefix)}, revision=${revision}):`, "    print(item.key, item.text)"),
  };
}
