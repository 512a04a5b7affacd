// The key browser: #/keys/PREFIX?revision=N&separator=/
//
// Anything after the prefix's last separator filters that level.

import { bytesOf, concat, printable, textOf } from "../lib/bytes.js";
import { fill, h, setText } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { ApiError } from "../lib/http.js";
import { pathTo } from "../lib/level.js";
import { RESERVED, isReserved } from "../lib/policies.js";
import { link, navigate } from "../lib/router.js";
import { command, curl, program, python, shell } from "../lib/snippets.js";
import { can, separator as usualSeparator } from "../lib/session.js";
import { kvPath } from "../lib/store.js";
import { refreshOnChange } from "../lib/long_poll.js";
import { canAccessPrefix, canAccessSome } from "../parts/prefix.js";
import { copyAs } from "../parts/copy_as.js";
import { breadcrumbs } from "../parts/breadcrumbs.js";
import { denied } from "../parts/denied.js";
import { showDialog } from "../parts/dialog.js";
import { menu } from "../parts/menu.js";
import { errorBox } from "../parts/notice.js";
import { updateRelativeTimes } from "../parts/relative_time.js";
import { KeyTree } from "./keys_tree.js";

export const styles = ["screens/keys.css"];

const KEPT_MAX = 10;
const DEBOUNCE_MS = 150;

/** Recently viewed trees by URL, so that the Back button restores them. */
const cache = new Map();

export async function open(context) {
  const { view, route, title, shortcut } = context;
  const separator = bytesOf(route.query.get("separator") ?? usualSeparator());
  const where = {
    separator: separator.length ? separator : bytesOf("/"),
    ownSeparator: route.query.get("separator"),
    revision: Number(route.query.get("revision")) || 0,
  };
  const base = pathTo(route.key, where.separator).at(-1) ?? new Uint8Array();
  title(base.length ? printable(base) : "Keys");

  const status = h("span.quiet", { role: "status" });
  const list = h("div");
  const screen = { ...context, where, base, status, list, menus: h("div.menus"), prefix: route.key, tree: null };
  const filter = filterField(screen);
  const mayCreate = !where.revision && canAccessSome("write", base);
  fill(
    view,
    where.revision ? pastNotice(where, route.key) : null,
    base.length ? breadcrumbs(base, where.separator, parameters(where)) : null,
    h("div.buttons", {}, filter, mayCreate ? h("button", { type: "button", on: { click: () => newKey(screen) } }, "New key") : null, screen.menus),
    h("p", {}, status),
    list,
  );
  shortcut("f", "filter by prefix", () => filter.querySelector("input").focus());
  shortcut("Backspace", "go up one level", () => base.length && navigate(link("keys", pathTo(base, where.separator).at(-2), parameters(where))));
  shortcut("ArrowDown", "focus the list; arrows expand and collapse, Enter opens a key", () => screen.tree.focus());
  if (mayCreate) shortcut("n", "new key", () => newKey(screen));
  updateRelativeTimes(list, context.signal);
  await show(screen);
}

const parameters = ({ revision, ownSeparator }) => ({ revision: revision || null, separator: ownSeparator });

/** Show the tree for the prefix, restoring a cached one if possible, and keep it current. */
async function show(screen) {
  const { where, base, prefix, signal } = screen;
  // Do not use location.hash, which may have changed while this screen was loading.
  const address = link("keys", prefix, parameters(where));
  fill(screen.menus, actions(screen));
  screen.end?.abort();
  screen.end = new AbortController();
  const both = AbortSignal.any([signal, screen.end.signal]);
  const previous = cache.get(address);
  const tree =
    previous?.tree ??
    new KeyTree(prefix, {
      base,
      separator: where.ownSeparator ?? usualSeparator(),
      revision: where.revision || null,
      hrefOf: (child) => link(child.keys ? "keys" : "key", child.name, parameters(where)),
    });
  screen.tree = tree;
  tree.options.onRead = () => render(screen, tree);
  tree.live(both);
  signal.addEventListener("abort", () => keep(address, { tree, top: scrollY }), { signal: screen.end.signal });
  if (previous) {
    render(screen, tree);
    scrollTo(0, previous.top);
    tree.draw();
    await tree.refresh();
  } else {
    await tree.load();
  }
  if (!where.revision) refreshOnChange(prefix, { prefix: true, after: tree.root.revision }, () => tree.refresh(), both);
}

function keep(address, left) {
  cache.delete(address);
  cache.set(address, left);
  if (cache.size > KEPT_MAX) cache.delete(cache.keys().next().value);
}

/** Render the key count, the tree and any error. */
function render(screen, tree) {
  const { status, prefix, base, list } = screen;
  const { root, error } = tree;
  if (error && !root.isRead) {
    fill(status);
    fill(list, error.status === 403 ? denied("read", prefix, { isPrefix: true }) : errorBox(error));
    return;
  }
  const is = prefix.length === base.length ? "under" : "starting with";
  const where = prefix.length ? ` ${is} ${printable(prefix)}` : "";
  const summary = [
    `${root.count ? plural(root.count, "key") : "No keys"}${where}`,
    canAccessPrefix("read", prefix) ? "" : " (limited by your permissions)",
    error ? `. The list may be out of date: ${error.message}` : "",
  ].join("");
  setText(status, summary);
  status.classList.toggle("warning", Boolean(error));
  if (!root.count) {
    fill(list, searchSuggestion(screen));
  } else if (list.firstChild !== tree.element) {
    fill(list, tree.element);
    tree.draw();
  }
}

/** Suggest a search when the filter matches nothing. */
function searchSuggestion({ prefix, base, where }) {
  const text = textOf(prefix.subarray(base.length));
  if (!text) return null;
  const everywhere = link("search", undefined, { text, revision: where.revision || null });
  return h("p", {}, h("a", { href: everywhere }, `Search all keys and values for “${printable(bytesOf(text))}”`));
}

function filterField(screen) {
  const { base, route, moved, where } = screen;
  const rest = route.key.subarray(base.length);
  const input = h("input.mono", {
    type: "search",
    value: printable(rest),
    placeholder: "Filter by prefix  f",
    "aria-label": "Filter by prefix",
    autocomplete: "off",
    autocapitalize: "none",
    spellcheck: "false",
  });
  let typed;
  const run = () => {
    clearTimeout(typed);
    screen.prefix = concat(base, bytesOf(input.value));
    moved(link("keys", screen.prefix, parameters(where)));
    show(screen);
  };
  input.addEventListener("input", () => {
    clearTimeout(typed);
    typed = setTimeout(run, DEBOUNCE_MS);
  });
  input.addEventListener("keydown", (event) => {
    if (event.key === "ArrowDown" || event.key === "Enter") {
      event.preventDefault();
      screen.tree.focus();
    }
  });
  return h("div.filter", {}, input);
}

function pastNotice({ revision, ownSeparator }, key) {
  const now = h("a", { href: link("keys", key, { separator: ownSeparator }) }, "Show the current keys");
  return h("div.problem.warning", {}, h("strong", {}, `Viewing revision ${count(revision)}`), h("p", {}, now));
}

async function newKey({ base, prefix }) {
  // A binary prefix cannot be edited, so it is prepended to the input.
  const isText = textOf(base) !== null;
  const start = isText ? (textOf(prefix) ?? textOf(base)) : "";
  const label = isText ? "Name" : `Name under ${printable(base)}`;
  const input = h("input.mono", { name: "key", value: start, required: true, autocomplete: "off", autocapitalize: "none", spellcheck: "false" });
  const run = () => {
    const key = isText ? bytesOf(input.value) : concat(base, bytesOf(input.value));
    if (!can("write", key)) throw new ApiError(403, { kind: "permission_denied", hint: `You cannot write ${printable(key)}` });
    return key;
  };
  const confirmed = showDialog("New key", h("label", {}, label, input), [{ text: "Continue", run }]);
  input.focus();
  input.setSelectionRange(start.length, start.length);
  const key = await confirmed;
  if (key) navigate(link("key", key, { new: 1 }));
}

/** Build the menu of actions on the listed keys, so its prefix includes the filter. */
function actions(screen) {
  const { prefix, where } = screen;
  const past = { revision: where.revision || null };
  const item = (text, screenName, query) => h("a", { href: link(screenName, prefix, query) }, text);
  const bulk = (text, what) => item(text, "bulk", { do: what });
  const canWrite = !where.revision && canAccessPrefix("write", prefix);
  const what = prefix.length ? "these keys" : "all keys";
  const isDocument = prefix.length > 0 && !where.revision && !isReserved(prefix) && canAccessPrefix("read", prefix);
  return [
    isDocument ? h("a.button", { href: link("document", prefix) }, "Open as document") : null,
    menu(
      prefix.length ? "This prefix" : "All keys",
      item("Search", "search", past),
      item("Watch changes", "changes"),
      item("History", "past", past),
      item("Instances", "instances"),
      item("Policies", "policies"),
      !prefix.length && canAccessPrefix("read", RESERVED) ? h("a", { href: link("keys", RESERVED, past) }, "Reserved keys") : null,
      bulk("Export", "export"),
      canWrite ? [bulk("Import", "import"), bulk("Copy", "copy"), bulk("Rename", "rename"), bulk(`Delete ${what}`, "delete")] : null,
    ),
    copyAs(snippets(screen)),
  ];
}

function snippets({ base, where }) {
  const { revision, ownSeparator } = where;
  const at = revision ? `, revision=${revision}` : "";
  const by = ownSeparator ? `, separator=${python(ownSeparator)}` : "";
  const options = ["--depth=1", revision ? `--rev=${revision}` : "", ownSeparator ? `--separator=${shell(ownSeparator)}` : ""].filter(Boolean);
  return {
    curl: () => curl("GET", kvPath(base, { children: true, separator: ownSeparator, revision: revision || null })),
    ...(base.includes(0) ? {} : { kvstore: () => command("tree", options, ...(base.length ? [base] : [])) }),
    Python: () => program(`for child in db.children(${python(base)}${by}${at}):`, "    print(child)"),
  };
}
