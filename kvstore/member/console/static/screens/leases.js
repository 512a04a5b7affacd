// The Leases screen: each lease's remaining time and attached keys.

import { bytesField, bytesOf, printable } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count, duration, plural } from "../lib/format.js";
import { call, fetchJson } from "../lib/http.js";
import { link, navigate } from "../lib/router.js";
import { command, curl } from "../lib/snippets.js";
import { can, session } from "../lib/session.js";
import { copyAs } from "../parts/copy_as.js";
import { confirmAction } from "../parts/consequences.js";
import { showMessage } from "../parts/dialog.js";
import { attempt, errorBox, notify } from "../parts/notice.js";
import { emptyState, pagination, table } from "../parts/table.js";
import { countdown, updateCountdowns } from "../parts/countdown.js";
import { poll } from "../parts/poll.js";

export const styles = ["parts/table.css", "screens/leases.css"];

const PAGE = 50;
const LIST_POLL_MS = 8000;
/** Longer lists reload only on request. Countdowns are always kept current. */
const LIVE_MAX = 5000;
const KEY_BATCH_SIZE = 200;
const KEYS_IN_DIALOG = 100;

export async function open(context) {
  const id = printable(context.route.key).trim();
  await (id ? openLease(id, context) : openList(context));
}

const linkTo = (lease) => link("leases", bytesOf(lease));
const keyLink = (key) => h("a.mono", { href: link("key", key) }, printable(key));

// --- All leases --------------------------------------------------------------------------------

async function openList({ view, route, signal, shortcut }) {
  const skip = Math.max(0, Number.parseInt(route.query.get("skip") ?? "0", 10) || 0);
  const summary = h("p.quiet");
  const pages = h("div");
  const rows = table("Leases", ["Lease", "Time left", "Keys", ""]);
  const empty = h("div");
  let details = new Map();
  let ids = [];
  let all = 0;
  let forceRefresh = true;

  const show = () => rows.show(ids.map((lease) => row(lease, details.get(lease.id), refresh)));
  const times = updateCountdowns(rows.element, signal, (result) => {
    details = new Map(ids.map(({ id }) => [id, result.get(id) ?? details.get(id)]));
    show();
  });
  const read = async () => {
    // Do not move rows under the pointer, or the wrong lease could be revoked. Long lists are also expensive for the
    // leader.
    if (!forceRefresh && (all > LIVE_MAX || rows.element.matches(":hover, :focus-within"))) return;
    forceRefresh = false;
    const result = await fetchJson("GET", `/v1/leases?limit=${PAGE}&skip=${skip}`, { signal });
    ids = result.leases;
    all = result.count;
    const order = all > 1 ? ", sorted by expiry. " : "";
    fill(summary, plural(all, "lease"), order, all > LIVE_MAX ? h("button.small", { type: "button", on: { click: refresh } }, "Refresh") : null);
    fill(pages, all > PAGE || skip ? pagesOf(skip, all) : null);
    fill(empty, ids.length ? null : none(result.count));
    show();
    await times.refresh();
  };
  const refresh = () => {
    forceRefresh = true;
    return attempt(empty, list.refresh);
  };
  const list = poll(LIST_POLL_MS, signal, read);
  const field = finder();
  const snippets = copyAs(listSnippets(skip));
  shortcut("i", "find a lease by ID", () => field.querySelector("input").focus());
  fill(
    view,
    h("div.toolbar", {}, summary, h("div.end", {}, field, snippets)),
    h("div", {}, list.element, " ", times.element),
    rows.element,
    empty,
    pages,
  );
  try {
    await list.refresh();
  } catch (error) {
    if (error.status !== 403) throw error;
    snippets.remove();
    list.element.remove();
    fill(empty, listDenied());
  }
}

function pagesOf(skip, all) {
  const end = Math.min(skip + PAGE, all);
  const to = (first) => link("leases", undefined, { skip: first || null });
  const label = `${count(Math.min(skip + 1, all))} to ${count(end)} of ${count(all)}`;
  return pagination(label, ["Previous", skip > 0 && to(Math.max(0, skip - PAGE))], ["Next", end < all && to(end)]);
}

function listSnippets(skip) {
  return {
    curl: curl("GET", `/v1/leases?limit=${PAGE}${skip ? `&skip=${skip}` : ""}`),
    kvstore: command("lease list", []),
  };
}

function finder(value = "") {
  const input = h("input.mono", { name: "lease", value, placeholder: "0x… or decimal", size: 18, required: true });
  const submit = (event) => {
    event.preventDefault();
    navigate(linkTo(input.value.trim()));
  };
  return h("form.finder", { on: { submit } }, h("label", {}, "Lease ", input), h("button.small", {}, "Show"));
}

function none(all) {
  if (all) return emptyState(h("p", {}, "This page is now empty. ", h("a", { href: link("leases") }, "Go to the first page")));
  if (!can("write", bytesOf("alive/web-1"))) return emptyState(h("p", {}, "There are no leases."));
  return emptyState(
    h("p", {}, "There are no leases. To create a key that expires:"),
    h("pre", {}, `${curl("PUT", "/v1/kv/alive/web-1?ttl=30s", { body: "10.0.0.7:8080" })}`),
  );
}

function listDenied() {
  return emptyState(
    h("p", {}, "Listing leases requires read permission on the keys of every lease."),
    h("p", {}, "If you can read a lease's keys, open it by ID or from the page of one of its keys."),
  );
}

function row(lease, details, changed) {
  const keys = (details?.keys ?? []).map((item) => bytesField(item, "key"));
  const more = (details?.key_count ?? 0) - keys.length;
  const mayRevoke = details && keys.every((key) => can("write", key));
  return {
    id: lease.id,
    signature: JSON.stringify([details?.key_count, details?.keys]),
    cells: () => [
      h("a.mono", { href: linkTo(lease.hex) }, lease.hex),
      countdown(lease.id),
      details ? shownKeys(keys, more, lease) : h("span.quiet", {}, "…"),
      mayRevoke ? h("div.actions", {}, revokeButton("button.danger.small", lease, changed)) : null,
    ],
  };
}

function shownKeys(keys, more, lease) {
  if (!keys.length) return h("span.quiet", {}, "none");
  return [
    keys.map((key) => h("div", {}, keyLink(key))),
    more > 0 ? h("a.quiet", { href: linkTo(lease.hex) }, `and ${count(more)} more`) : null,
  ];
}

// --- One lease ---------------------------------------------------------------------------------

async function openLease(id, { view, signal, title, shortcut }) {
  title(`Lease ${id}`);
  fill(view, finder(id));
  let result;
  try {
    result = await read(id, signal);
  } catch (error) {
    if (error.kind !== "permission_denied") throw error;
    view.append(emptyState(h("p", {}, "This lease has keys that you may not read, so its details are hidden.")));
    return;
  }
  if (!result) {
    view.append(notFound(id));
    return;
  }
  title(`Lease ${result.hex}`);
  const summary = h("div");
  const list = h("div");
  const ended = h("div");
  const show = (lease) => {
    const keys = lease.keys.map((item) => bytesField(item, "key"));
    fill(list, keys.length ? keyList(keys, "Attached keys") : h("p.quiet", {}, "No keys are attached to this lease."));
    const first = keys.length ? `${plural(keys.length, "key")}, deleted when the lease expires` : "Keys";
    fill(summary, h("h2", {}, first));
  };
  let shownCount = result.keys.length;
  const times = updateCountdowns(view, signal, async (leases) => {
    const now = leases.get(result.id);
    if (!now) fill(ended, notFound(id));
    else if (now.key_count !== shownCount) {
      const refresh = await read(id, signal);
      if (refresh) show(refresh);
      shownCount = now.key_count;
    }
  });
  const revoke = revokeButton("button.danger", result, () => navigate(link("leases")));
  fill(
    view,
    ended,
    h("dl.facts", {}, facts(result)),
    h(
      "div.buttons",
      {},
      mayWrite(result) ? [renewButton(result, times.refresh), revoke] : null,
      copyAs({ curl: curl("GET", `/v1/leases/${result.id}`), kvstore: command("lease timetolive", ["--keys"], result.hex.slice(2)) }),
      times.element,
    ),
    summary,
    list,
  );
  show(result);
  if (mayWrite(result)) shortcut("r", "revoke the lease", () => revoke.click());
  await times.refresh();
}

const mayWrite = (lease) => !session.current.read_only && lease.keys.every((item) => can("write", bytesField(item, "key")));

function facts(lease) {
  return [
    [h("dt", {}, "Time left"), h("dd", {}, countdown(lease.id))],
    [h("dt", {}, "Granted TTL"), h("dd", {}, duration(lease.granted_seconds))],
    [h("dt", {}, "ID"), h("dd.mono", {}, lease.hex, h("span.quiet", {}, ` = ${lease.id}`))],
  ].map((pair) => h("div", {}, pair));
}

/** Fetch a lease; null if it no longer exists. */
async function read(id, signal) {
  try {
    return await fetchJson("GET", `/v1/leases/${encodeURIComponent(id)}`, { signal });
  } catch (error) {
    if (error.status === 404) return null;
    throw error;
  }
}

function notFound(id) {
  return h(
    "div.problem.warning",
    { role: "status" },
    h("strong", {}, `Lease ${id} not found`),
    h("p", {}, "It expired or was revoked, and its keys were deleted. ", h("a", { href: link("leases") }, "Show all leases")),
  );
}

/** Render keys as links, one batch at a time. */
function keyList(keys, label) {
  const list = h("ul.lease-keys", { "aria-label": label });
  const button = h("button.small", { type: "button", on: { click: () => more() } });
  const more = () => {
    const start = list.children.length;
    list.append(...keys.slice(start, start + KEY_BATCH_SIZE).map((key) => h("li", {}, keyLink(key))));
    const left = keys.length - list.children.length;
    fill(button, `Show ${count(Math.min(left, KEY_BATCH_SIZE))} more of ${count(left)}`);
    button.hidden = !left;
  };
  more();
  return [list, button];
}

// --- Actions -------------- --------------------------------------------------------------------

function renewButton(lease, then) {
  const renew = async () => {
    await call("POST", "/v3/lease/keepalive", { json: { ID: lease.id } });
    notify("Lease renewed");
    await then();
  };
  const failure = h("div");
  return [h("button", { type: "button", on: { click: () => attempt(failure, renew) } }, "Renew"), failure];
}

function revokeButton(kind, lease, then) {
  return h(kind, { type: "button", "aria-label": `Revoke ${lease.hex}`, on: { click: () => revoke(lease, then) } }, "Revoke…");
}

/** List the keys that would be deleted, and revoke the lease if the user confirms. */
async function revoke(lease, then) {
  const content = h("div");
  const now = await attempt(content, () => read(lease.id));
  if (now === undefined || now === null) {
    await showMessage("Revoke the lease", now === null ? notFound(lease.hex) : content);
    return then();
  }
  const keys = now.keys.map((item) => bytesField(item, "key"));
  const more = keys.length - KEYS_IN_DIALOG;
  fill(
    content,
    keys.length
      ? [
          h("p", {}, `This revokes the lease and deletes ${keys.length === 1 ? "this key" : `these ${count(keys.length)} keys`}:`),
          h(
            "ul.lease-keys.preview",
            { tabindex: "0", "aria-label": "Keys to delete" },
            keys.slice(0, KEYS_IN_DIALOG).map((key) => h("li.mono", {}, printable(key))),
          ),
          more > 0 ? h("p.quiet", {}, `and ${count(more)} more`) : null,
        ]
      : h("p", {}, "No keys are attached to this lease."),
    h("p.quiet", {}, "Clients that hold the lease will notice. Most acquire a new one and write their keys again."),
  );
  const label = keys.length ? `Delete ${plural(keys.length, "key")}` : "Revoke";
  const json = { ID: lease.id };
  if (!(await confirmAction({ path: "lease/revoke", json }, `Revoke lease ${lease.hex}?`, content, label))) return undefined;
  try {
    await call("POST", "/v3/lease/revoke", { json });
    notify(`Lease revoked and ${plural(keys.length, "key")} deleted`);
  } catch (error) {
    await showMessage("Could not revoke the lease", errorBox(error));
  }
  return then();
}
