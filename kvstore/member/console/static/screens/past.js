// Compares a prefix with a past revision and restores it.

import { printable, toBase64 } from "../lib/bytes.js";
import { isRunning, planChange } from "../lib/change.js";
import { fill, h } from "../lib/dom.js";
import { ago, count, formatTime } from "../lib/format.js";
import { lastVersion } from "../lib/history.js";
import { isHistoryGone, sleep } from "../lib/http.js";
import { countPrefix, listPrefix } from "../lib/listing.js";
import { link } from "../lib/router.js";
import { Policies, isReserved } from "../lib/policies.js";
import { command, curl, program, python } from "../lib/snippets.js";
import { describeRevision, revisions } from "../lib/revisions.js";
import { get, kvPath } from "../lib/store.js";
import { canAccessPrefix, prefixForm, requireReadAccess } from "../parts/prefix.js";
import { author } from "../parts/author.js";
import { changeSummaries } from "../parts/change_summary.js";
import { planNotices } from "../parts/consequences.js";
import { copyAs } from "../parts/copy_as.js";
import { attempt } from "../parts/notice.js";
import { pagedList } from "../parts/paged_list.js";
import { planForm } from "../parts/plan_form.js";
import { hintNote, planView, tally } from "../parts/plan_view.js";
import { lazyDetails } from "../parts/disclosure.js";
import { Timeline } from "../parts/timeline.js";
import { revisionError } from "../parts/revision_error.js";
import { maskIfSecret } from "../parts/secret.js";
import { valueDiff } from "../parts/value_diff.js";
import { retainedKeys, retainedSnippets } from "./past_retained.js";

export const styles = ["parts/rows.css", "screens/past.css"];

const SETTLE_MS = 250;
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
      const shown = await compare({ revision, time }, now, context, both);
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

/** Compare with a revision, or explain why the retained history does not cover it. */
async function compare(point, known, context, signal) {
  const { prefix, policies } = context;
  const { revision, time } = point;
  const isCompacted = revision < known.oldest.revision;
  const title = titleOf(revision, await describeRevision(revision));
  const number = isCompacted ? null : (await countPrefix(prefix, { revision, signal })).count;
  if (number === 0) return [h("div.buttons", {}, title), h("p", {}, "The prefix had no keys at this revision, so there is nothing to restore.")];
  const request = { prefix: toBase64(prefix), revert: isCompacted && time ? { time: time.getTime() } : { revision }, all_keys: !prefix.length };
  let plan;
  try {
    plan = await planChange(request, signal);
  } catch (error) {
    if (!isHistoryGone(error)) throw error;
    const box = revisionError(revision, known, (nearest) => link("past", prefix, { revision: nearest }));
    box.append(h("p", {}, error.serverMessage.replace(/^.*?compacted, and /, "It cannot be restored: "), "."));
    return box;
  }
  const none = plan.kept_secrets?.length ? "Only secrets have changed since this revision. Restore one from its own history." : "No changes since this revision.";
  const unchanged = revision >= known.current.revision ? "This is the current revision. Choose an earlier revision or time." : none;
  const body = [planNotices(plan), plan.entries.length ? restoreForm(request, plan, revision, context) : h("p", {}, unchanged)];
  if (isCompacted) {
    const source = h("p.quiet", {}, "This revision was compacted, and is read from the history that policies keep.");
    return [h("div.buttons", {}, title, copyAs(retainedSnippets(prefix, revision))), source, body, retainedKeys(prefix, { ...point, policies, signal: context.signal })];
  }
  const save = h("a.button", { href: link("bulk", prefix, { do: "export", revision }) }, "Export this revision");
  return [h("div.buttons", {}, title, copyAs(snippets(prefix, revision)), save), body, allKeys(prefix, { number, revision, policies, signal: context.signal })];
}

function titleOf(revision, written) {
  const by = author(written);
  return [h("strong", {}, `Revision ${revision}, ${formatTime(written.time)}${written.time ? `, ${ago(written.time)}` : ""}`), by && h("span", {}, "· ", by)];
}

function restoreForm(request, { entries, base_revision: now }, revision, { prefix, policies, summarize, signal, refresh }) {
  const about = (chosen) => h("p", {}, `Restore to revision ${revision}: ${tally(chosen)}.`);
  const detail = (entry) => {
    const { key, before, after } = entry;
    const describe = async () => before ?? (await lastVersion(key, Number(now), { oldest: revision, signal })) ?? {};
    return [h("span.quiet", {}, "Later change: "), summarize({ key, before: after?.value ?? null, after: before?.value ?? null, isRetyped: Boolean(hintNote(entry)), describe })];
  };
  const plan = canAccessPrefix("write", prefix)
    ? [h("h2", {}, "Restore preview"), planForm(entries, { request, signal, verb: "Restore", prefix, about, refresh, policies, detail })]
    : [h("h2", {}, "Differences"), planView(entries, { signal, policies, detail, chooses: false }).element];
  return [h("p", {}, `Since then: ${tally(entries, SINCE)}.`), plan];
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
