// The History screen: a live list of the revisions under a prefix, with author, diff and undo.

import { bytesField, printable } from "../lib/bytes.js";
import { isRunning } from "../lib/change.js";
import { fill, h, setText } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { LATE, lateCalls } from "../lib/http.js";
import { Policies, isReserved } from "../lib/policies.js";
import { ALL_TIME, RevisionFeed, emptyText, historyPath } from "../lib/revision_feed.js";
import { revisions } from "../lib/revisions.js";
import { link, navigate } from "../lib/router.js";
import { command, curl } from "../lib/snippets.js";
import { copyAs } from "../parts/copy_as.js";
import { denied } from "../parts/denied.js";
import { attempt } from "../parts/notice.js";
import { pagedList } from "../parts/paged_list.js";
import { poll } from "../parts/poll.js";
import { canAccessSome, prefixField, prefixForm } from "../parts/prefix.js";
import { updateRelativeTimes } from "../parts/relative_time.js";
import { revisionRow } from "../parts/revision_row.js";
import { undoAction } from "./changes_undo.js";

export const styles = ["parts/rows.css", "screens/changes.css"];

const PAGE = 50;
const POLL_MS = 1000;

/** Starting points for the list: [label, the `since` parameter]. */
const START_POINTS = {
  oldest: ["the beginning", ALL_TIME],
  day: ["a day ago", "24h"],
  hour: ["an hour ago", "1h"],
  recent: ["5 minutes ago", "5m"],
  now: ["now", ALL_TIME],
};

export async function open({ view, route, signal, title, shortcut, guard }) {
  const { key: prefix, query } = route;
  title(prefix.length ? `History of ${printable(prefix)}` : "History");
  if (!canAccessSome("read", prefix)) {
    fill(view, prefixForm(prefix, (other) => link("changes", other, Object.fromEntries(query))), denied("read", prefix, { isPrefix: true }));
    return;
  }
  guard(isRunning);
  const start = Object.hasOwn(START_POINTS, query.get("since")) ? query.get("since") : "oldest";
  const [, since] = START_POINTS[start];
  const after = start === "now" ? (await revisions({ signal })).current.revision : Number(query.get("revision")) || 0;
  const all = query.has("all") || isReserved(prefix);
  const list = new RevisionList(new RevisionFeed(prefix, { since, after, all, limit: PAGE, signal }), { offersUndo: !all, signal });
  shortcut("p", "pause or resume", () => list.togglePause());
  shortcut("i", "filter by key or author", () => list.filter.focus());
  const snippets = {
    curl: () => curl("GET", historyPath(prefix, { since, ...(all && { all }) })),
    kvstore: () => command("history", [`--since=${since}`, ...(all ? ["--all"] : [])], prefix),
  };
  const actions = h("div.buttons", {}, list.controls, h("a.button.restore", { href: link("past", prefix) }, "Restore a past state"), copyAs(snippets));
  fill(view, chooser(route, { start, all }, list.filter), actions, list.element);
  updateRelativeTimes(view, signal);
  await list.poller.refresh();
}

function chooser(route, { start, all }, filter) {
  const below = prefixField(route.key);
  const revision = route.query.get("revision");
  const choices = Object.entries(START_POINTS).map(([value, [label]]) => h("option", { value, selected: !revision && value === start }, label));
  if (revision) choices.push(h("option", { value: "", selected: true }, `after revision ${revision}`));
  const submit = (event) => {
    event.preventDefault();
    navigate(link("changes", below.bytes(), { ...(from.value ? { since: from.value } : { revision }), all: leased.checked }));
  };
  const from = h("select", { name: "since", on: { change: submit } }, choices);
  const leased = h("input", { type: "checkbox", name: "all", checked: all, on: { change: submit } });
  return h(
    "form.changes-form",
    { on: { submit } },
    below.element,
    h("label", {}, "Since", from),
    h("label", {}, "Filter", filter),
    h("label.inline", {}, leased, "Include leased and reserved keys"),
    // Enter submits a form with several fields only if it has a button.
    h("button.spoken", { tabindex: "-1" }, "Show"),
  );
}

class RevisionList {
  /** The entries on display while the list is paused; null while it is live. */
  #frozen = null;
  #isLoaded = false;

  constructor(feed, { offersUndo, signal }) {
    const context = { prefix: feed.prefix, policies: new Policies(feed.prefix, signal), signal };
    const failure = h("div");
    this.feed = feed;
    this.filter = h("input", { type: "search", name: "filter", placeholder: "Key or author", on: { input: () => this.#draw() } });
    this.rows = pagedList((entry) => revisionRow(entry, { ...context, action: offersUndo ? undoAction(entry, context) : null }), "Changes, newest first");
    this.state = h("span.live", { role: "status" }, "Connecting");
    this.pause = h("button.small", { type: "button", on: { click: () => this.togglePause() } }, "Pause");
    this.older = h("button", { type: "button", hidden: true, on: { click: () => attempt(failure, () => this.#loadOlder()) } }, "Older changes");
    this.notes = h("p.quiet.notes");
    this.poller = poll(POLL_MS, signal, async () => {
      await feed.refresh();
      this.#isLoaded = true;
      this.#draw();
    });
    this.controls = [this.state, this.pause, this.poller.element];
    this.element = h("div", {}, this.rows.element, this.notes, failure, this.older);
    addEventListener(LATE, () => this.#draw(), { signal });
  }

  togglePause() {
    this.#frozen = this.#frozen ? null : this.feed.entries;
    setText(this.pause, this.#frozen ? "Resume" : "Pause");
    this.#draw();
  }

  async #loadOlder() {
    await this.feed.loadOlder();
    this.#draw();
  }

  #draw() {
    if (!this.#isLoaded) return;
    const entries = this.#frozen ?? this.feed.entries;
    const text = this.filter.value.toLowerCase();
    const matching = text ? entries.filter((entry) => searchText(entry).includes(text)) : entries;
    if (matching !== this.rows.items) this.rows.show(matching);
    this.older.hidden = !this.feed.next || Boolean(this.#frozen);
    this.state.dataset.live = !this.#frozen && !lateCalls.size;
    setText(this.state, this.#stateText());
    const notes = [...this.feed.skipped.values()];
    if (text) notes.unshift(`${count(matching.length)} of the ${count(entries.length)} loaded revisions match.`);
    else if (!entries.length) notes.unshift(`${emptyText([this.feed])} New ones appear here as they happen.`);
    setText(this.notes, notes.join("\n"));
  }

  #stateText() {
    if (!this.#frozen) return lateCalls.size ? "Waiting for the member" : "Live";
    const waiting = this.feed.entries.filter(({ revision }) => revision > (this.#frozen[0]?.revision ?? 0)).length;
    return waiting ? `Paused, ${count(waiting)}${waiting < PAGE ? "" : " or more"} new` : "Paused";
  }
}

const searchText = ({ user, message, keys }) => [user, message, ...keys.map((change) => printable(bytesField(change, "key")))].join("\n").toLowerCase();
