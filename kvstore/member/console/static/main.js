// The console's entry point: navigation, login, shortcuts and screen loading.
//
// To add a screen, export `open` from `screens/NAME.js` and list it in `screens.js`:
//
//   export const styles = ["screens/NAME.css"];      // optional
//   export async function open({ view, route, signal, title, shortcut, guard, moved }) {
//     title("Keys under config/");                   // the heading and the tab title
//     fill(view, h("p", {}, textFromTheStore));      // never parsed as HTML
//     shortcut("e", "edit the value", () => edit()); // listed by "?"
//     guard(() => hasUnsavedChanges);                // confirms leaving; a string is shown as the warning
//     moved(link("keys", filtered));                 // updates the URL without navigating
//   }
//
// `route` is {screen, key, query}; see lib/router.js. Pass `signal` to every call: it aborts when the user leaves.

import { bytesOf } from "./lib/bytes.js";
import { fill, h, loading } from "./lib/dom.js";
import { untilReplaced } from "./lib/heartbeat.js";
import { cluster, fetchJson, login, sleep } from "./lib/http.js";
import { watchPermissions } from "./lib/permission_watch.js";
import { currentRoute, link, navigate } from "./lib/router.js";
import { endSession, isLoggingOut, readSession, session, touchSession } from "./lib/session.js";
import { toggleTheme } from "./lib/theme.js";
import { denied } from "./parts/denied.js";
import { confirm } from "./parts/dialog.js";
import { showReplaced, staleWarning } from "./parts/stale_warning.js";
import { logIn } from "./parts/login.js";
import { attempt, errorBox, notices, notify } from "./parts/notice.js";
import { canAccessPrefix } from "./parts/prefix.js";
import { shortcuts, showHelp } from "./parts/shortcuts.js";
import { isForCommand } from "./parts/sign_in.js";
import { SCREENS, menuItems } from "./screens.js";

const FIRST_MS = 3000;
const UNSAVED_POLL_MS = 500;
/** The session storage item that carries the reason across the reload. */
const REPLACED = "kvstore-replaced";

const heading = h("h1", { tabindex: "-1" });
const view = h("div.view");
const tabs = h("div.tabs", { role: "navigation", "aria-label": "Section", hidden: true });
const degraded = h("div.degraded");
const navigation = h("nav", { id: "screens", "aria-label": "Screens", on: { click: () => showMenu(false) } });
const bar = h("header.bar");
/** The rollouts that need attention, in the menu. */
const badges = h("span.badges");
/** On a phone, this button shows the menu and the rest of the header. */
const menuButton = h("button.small.menu-button", { type: "button", "aria-controls": "screens", "aria-expanded": "false", on: { click: toggleMenu } }, "Menu");
let opened = null;

function showMenu(isShown) {
  document.body.classList.toggle("menu-open", isShown);
  menuButton.setAttribute("aria-expanded", String(isShown));
}

function toggleMenu() {
  showMenu(!document.body.classList.contains("menu-open"));
}

function showBar() {
  const { label, color, user, member, read_only: readOnly } = session.current;
  const find = h("input", { type: "search", name: "find", placeholder: "Search keys and values  /", "aria-label": "Search keys and values" });
  const search = (event) => {
    event.preventDefault();
    navigate(link("search", undefined, { text: find.value }));
  };
  fill(
    bar,
    h("a.brand", { href: link("overview") }, h("img", { src: "icon.svg", alt: "", width: 24, height: 24 }), h("span", {}, "kvstore")),
    label ? h("strong.label", {}, label) : null,
    readOnly ? h("span.quiet", {}, "read-only") : null,
    h("form", { role: "search", on: { submit: search } }, find),
    menuButton,
    h(
      "div.account",
      {},
      h("span.quiet", {}, member.name),
      user ? h("button.small", { type: "button", on: { click: logOut } }, `Log out ${user}`) : null,
      h("button.small", { type: "button", "aria-label": "Toggle dark mode", on: { click: toggleTheme } }, "◐"),
      h("button.small", { type: "button", "aria-label": "Keyboard shortcuts", on: { click: showHelp } }, "?"),
    ),
  );
  document.body.classList.toggle("colored", Boolean(color));
  document.body.style.setProperty("--label", color);
}

function showNavigation(screen) {
  const items = menuItems();
  const current = items.find(({ screens }) => screens.includes(screen));
  const entry = (name, isCurrent, ...label) => h("a", { href: link(name), "aria-current": isCurrent ? "page" : null }, label);
  fill(navigation, items.map((item) => entry(item.tabs[0], item === current, item.label, item.tabs[0] === "rollouts" ? badges : null)));
  const names = SCREENS[screen]?.title ? (current?.tabs ?? []) : [];
  fill(tabs, names.map((name) => entry(name, name === screen, SCREENS[name].title)));
  tabs.hidden = names.every((name) => name === screen);
  degraded.toggleAttribute("hidden", Boolean(SCREENS[screen]?.listsFindings));
}

/** Clear the page first, because the node may be down, and the user may walk away. */
async function logOut() {
  if (!(await mayLeave(opened?.hasChanges?.()))) return;
  removeEventListener("hashchange", open);
  login.renew = null;
  opened?.end.abort(new DOMException("The user logged out", "AbortError"));
  opened = null;
  document.title = "kvstore";
  const failure = h("div");
  const pending = `The session ends as soon as ${session.current.member.name || "this node"} responds. If you close this page first, it ends when this browser opens the console again, or after 30 minutes of inactivity.`;
  fill(document.body, h("main", {}, h("h1", {}, "Logging out"), h("p", { role: "status" }, pending), failure));
  await attempt(failure, async () => {
    await endSession();
    location.reload();
  });
}

let renewing = null;

/** Log in again without leaving the screen. Pending calls then resume. */
function renew() {
  const { user } = session.current;
  renewing ??= logIn().then(() => {
    renewing = null;
    showBar();
    if (session.current.user === user) return undefined;
    // The screen and the pending calls belong to the previous user.
    location.reload();
    return new Promise(() => {});
  });
  return renewing;
}

/** Confirm leaving. `lost` is true for unsaved input, or a warning message. */
async function mayLeave(lost) {
  if (!lost) return true;
  const isWork = typeof lost === "string";
  const message = h("p", {}, isWork ? lost : "You have unsaved changes.");
  return confirm(isWork ? "Leave now?" : "Leave without saving?", message, "Leave", { danger: true });
}

async function open() {
  const route = currentRoute();
  const address = location.hash;
  if (opened?.address === address) return;
  if (!(await mayLeave(opened?.hasChanges?.()))) {
    history.replaceState(null, "", opened.address);
    return;
  }
  // The URL changed again during the prompt, and another call handles that.
  if (location.hash !== address) return;
  opened?.end.abort(new DOMException("The user left the screen", "AbortError"));
  const mine = { address, end: new AbortController() };
  opened = mine;
  const definition = SCREENS[route.screen];
  const title = (text) => {
    if (opened !== mine) return;
    fill(heading, text);
    document.title = `${text} – kvstore`;
  };
  title(definition?.title ?? SCREENS[definition?.within]?.title ?? "kvstore");
  showNavigation(route.screen);
  showMenu(false);
  const content = h("div.screen", { data: { screen: route.screen } });
  fill(view, content);
  heading.focus({ preventScroll: true });
  scrollTo(0, 0);
  shortcuts.screen.clear();
  if (!definition) {
    fill(content, errorBox({ message: "Page not found", detail: "Choose a screen from the menu." }));
    return;
  }
  const placeholder = loading();
  // An error goes below the screen's form, so that the user can correct what they typed.
  const failure = h("div");
  content.after(placeholder, failure);
  const explainFailure = (error) => {
    content.classList.add("failed");
    if (error.kind !== "permission_denied" || canAccessPrefix("read", route.key) || !content.querySelector("[name=prefix]")) throw error;
    fill(failure, denied("read", route.key, { isPrefix: true }));
  };
  await attempt(failure, async () => {
    const screen = await load(route.screen);
    if (opened !== mine) return;
    if (definition.reads) showRollouts(content, definition.reads, mine.end.signal);
    await screen.open({
      view: content,
      route,
      signal: mine.end.signal,
      title,
      shortcut: (key, does, run) => {
        if (opened === mine) shortcuts.screen.set(key, { does, run });
      },
      moved: (target) => {
        // The user may have navigated away before the hashchange event fires.
        if (opened !== mine || location.hash !== mine.address) return;
        history.replaceState(null, "", target);
        mine.address = location.hash;
      },
      guard: (hasChanges) => {
        mine.hasChanges = hasChanges;
      },
    }).catch(explainFailure);
  });
  placeholder.remove();
}

/** Offer what the user's new permissions allow. The screen waits until it has no input that would be lost. */
async function showNewPermissions() {
  notify("Your permissions have changed");
  showNavigation(currentRoute().screen);
  setScreenShortcuts();
  const outdated = opened;
  while (opened === outdated && (opened?.hasChanges?.() || document.querySelector("dialog[open]"))) await sleep(UNSAVED_POLL_MS);
  if (!opened || opened !== outdated) return;
  opened.address = "";
  await open();
}

function setScreenShortcuts() {
  for (const { shortcut } of Object.values(SCREENS)) shortcuts.all.delete(`g ${shortcut}`);
  for (const name of menuItems().flatMap((item) => item.tabs)) {
    const { title, shortcut } = SCREENS[name];
    shortcuts.all.set(`g ${shortcut}`, { does: title, run: () => navigate(link(name)) });
  }
}

/** Put the notice about rollouts above a screen. It loads on demand, to keep the first page small. */
async function showRollouts(content, reads, signal) {
  const element = h("div");
  content.before(element);
  const prefixOf = () => (reads.endsWith("/") ? bytesOf(reads) : currentRoute().key);
  await attempt(element, async () => {
    const { rolloutNotice } = await import("./parts/rollout_notice.js");
    signal.throwIfAborted();
    element.replaceWith(rolloutNotice(prefixOf, { signal, isKey: reads === "key" }));
  });
}

let probe = null;

/** Load a screen and its style sheets. */
async function load(name) {
  const read = () => import(`./screens/${name}.js`);
  const screen = await read().catch(async () => {
    // Wait until the node responds again. All screens share one probe.
    probe ??= fetchJson("GET", "/ui/session").finally(() => {
      probe = null;
    });
    await probe;
    return read();
  });
  await Promise.all((screen.styles ?? []).map(style));
  return screen;
}

const styles = new Map();

/** Load a style sheet once and wait for it, to avoid a flash of unstyled content. */
function style(path) {
  if (!styles.has(path)) {
    styles.set(
      path,
      new Promise((resolve) => {
        document.head.append(h("link", { rel: "stylesheet", href: path, on: { load: resolve, error: resolve } }));
      }),
    );
  }
  return styles.get(path);
}

/** Reload when the cluster is replaced, which invalidates everything the page has cached. */
async function reloadWhenReplaced() {
  const reason = await untilReplaced(session.current.cluster_id);
  cluster.isReplaced = true;
  showReplaced(reason);
  while (opened?.hasChanges?.()) await sleep(UNSAVED_POLL_MS);
  try {
    sessionStorage.setItem(REPLACED, reason);
  } finally {
    location.reload();
  }
}

function reportReload() {
  try {
    const reason = sessionStorage.getItem(REPLACED);
    sessionStorage.removeItem(REPLACED);
    if (reason) notify(`The cluster was replaced or restored, so this page was reloaded. ${reason}`, { sticky: true });
  } catch {
    // The browser blocks storage, so only the notice is lost.
  }
}

async function start() {
  const main = h("main", { id: "main" }, staleWarning(), tabs, degraded, heading, fill(view, loading()));
  fill(document.body, h("a.skip", { href: "#main", on: { click: skip } }, "Skip to content"), bar, navigation, main, notices);
  if (isLoggingOut()) await endSession();
  const { authentication, user } = await readSession();
  if (isForCommand) {
    const { logInCommand } = await import("./parts/command_login.js");
    await logInCommand(heading, view);
    return;
  }
  if (authentication && !user) await logIn();
  login.renew = renew;
  showBar();
  reportReload();
  reloadWhenReplaced();
  watchPermissions(showNewPermissions);
  addEventListener("hashchange", open);
  addEventListener("beforeunload", (event) => {
    if (opened?.hasChanges?.()) event.preventDefault();
  });
  for (const event of ["keydown", "pointerdown", "wheel"]) addEventListener(event, touchSession, { passive: true });
  setScreenShortcuts();
  shortcuts.all.set("/", { does: "search", run: () => bar.querySelector("input").focus() });
  shortcuts.all.set("t", { does: "toggle dark mode", run: toggleTheme });
  shortcuts.all.set("?", { does: "show this help", run: showHelp });
  // Load the member list early, so that the page can link to other members if this node fails.
  const used = touchSession().catch(() => {});
  await Promise.race([open(), sleep(FIRST_MS)]);
  const counted = import("./parts/rollout_badges.js").then(({ keepBadges }) => keepBadges(badges));
  const checked = import("./parts/degraded_banner.js").then(({ keepBanner }) => keepBanner(degraded));
  // Preload the other screens for the same reason. In parallel, they would delay the open screen's own requests.
  const background = Promise.allSettled([used, counted, checked]);
  for (const name of Object.keys(SCREENS)) await load(name).catch(() => {});
  await background;
}

function skip(event) {
  event.preventDefault();
  heading.focus();
}

attempt(view, start);
