// The screens, by menu item. Those with a title are the item's tabs, and the others are reachable through links.
//
// `reads` adds the notice about rollouts: for the route's "key" or "prefix", or for a fixed prefix. `mayOpen` decides
// whether the menu lists the screen for the current user. `listsFindings` replaces the banner about a degraded cluster.

import { bytesOf } from "./lib/bytes.js";
import { session, teams } from "./lib/session.js";
import { canAccessSome } from "./parts/prefix.js";

const readsUnder = (prefix) => () => canAccessSome("read", bytesOf(prefix));
const readsKeys = readsUnder("");
const readsServices = () => ["services/", "service-definitions/"].some((prefix) => readsUnder(prefix)());
const hasRootRole = () => !session.current.authentication || session.current.is_root;

const MENU = {
  Overview: {
    overview: { title: "Overview", shortcut: "h", listsFindings: true },
  },
  Services: {
    services: { title: "Services", shortcut: "v", reads: "services/", mayOpen: readsServices },
    compare: { title: "Compare", shortcut: "p", mayOpen: readsServices },
  },
  Configuration: {
    keys: { title: "Keys", shortcut: "k", reads: "prefix", mayOpen: readsKeys },
    key: { within: "keys", reads: "key" },
    document: { within: "keys", reads: "prefix" },
    bulk: { within: "keys", reads: "prefix" },
    search: { title: "Search", shortcut: "s", reads: "prefix", mayOpen: readsKeys },
    explain: { title: "Explain", shortcut: "e", mayOpen: readsKeys },
    policies: { title: "Policies", shortcut: "o", reads: "prefix", mayOpen: readsKeys },
  },
  History: {
    changes: { title: "History", shortcut: "f", reads: "prefix", mayOpen: readsKeys },
    past: { within: "changes", reads: "prefix" },
  },
  Rollouts: {
    rollouts: { title: "Rollouts", shortcut: "r", mayOpen: readsKeys },
    instances: { title: "Instances", shortcut: "i", mayOpen: readsKeys },
  },
  Gateway: {
    gateway: { title: "Gateway", shortcut: "w", reads: "gateway/", mayOpen: readsUnder("gateway/") },
  },
  Access: {
    users: { title: "Users", shortcut: "u" },
    tokens: { title: "Tokens", shortcut: "t", mayOpen: () => hasRootRole() || teams().length > 0 },
  },
  Cluster: {
    cluster: { title: "Members", shortcut: "c", listsFindings: true },
    usage: { title: "Usage", shortcut: "a", mayOpen: hasRootRole },
    leases: { title: "Leases", shortcut: "l", mayOpen: readsKeys },
  },
};

export const SCREENS = Object.assign({}, ...Object.values(MENU));

export const mayOpen = (name) => SCREENS[name].mayOpen?.() ?? true;

/** Return the current user's menu as {label, screens, tabs}. The last two are names of screens. */
export function menuItems() {
  const isTab = (name) => SCREENS[name].title && mayOpen(name);
  return Object.entries(MENU)
    .map(([label, screens]) => ({ label, screens: Object.keys(screens), tabs: Object.keys(screens).filter(isTab) }))
    .filter(({ tabs }) => tabs.length);
}
