// The screens, in menu order. Those without a title are reachable only through links.
//
// `reads` adds the notice about rollouts: for the route's "key" or "prefix", or for a fixed prefix. `mayOpen` decides
// whether the menu lists the screen for the current user.

import { bytesOf } from "./lib/bytes.js";
import { session } from "./lib/session.js";
import { canAccessSome } from "./parts/prefix.js";

const readsUnder = (prefix) => () => canAccessSome("read", bytesOf(prefix));
const readsKeys = readsUnder("");
const hasRootRole = () => !session.current.authentication || session.current.is_root;

/** One group each for those who write a service, run the gateway and operate the cluster. */
const GROUPS = {
  Configuration: {
    keys: { title: "Keys", shortcut: "k", reads: "prefix", mayOpen: readsKeys },
    key: { within: "keys", reads: "key" },
    document: { within: "keys", reads: "prefix" },
    bulk: { within: "keys", reads: "prefix" },
    search: { title: "Search", shortcut: "s", reads: "prefix", mayOpen: readsKeys },
    changes: { title: "Changes", shortcut: "f", reads: "prefix", mayOpen: readsKeys },
    past: { title: "History", shortcut: "p", reads: "prefix", mayOpen: readsKeys },
    rollouts: { title: "Rollouts", shortcut: "r", mayOpen: readsKeys },
    instances: { title: "Instances", shortcut: "i", mayOpen: readsKeys },
    policies: { title: "Policies", shortcut: "o", reads: "prefix", mayOpen: readsKeys },
  },
  Traffic: {
    services: { title: "Services", shortcut: "v", reads: "services/", mayOpen: readsUnder("services/") },
    gateway: { title: "Gateway", shortcut: "w", reads: "gateway/", mayOpen: readsUnder("gateway/") },
  },
  Operations: {
    cluster: { title: "Cluster", shortcut: "c" },
    usage: { title: "Usage", shortcut: "a", mayOpen: hasRootRole },
    leases: { title: "Leases", shortcut: "l", mayOpen: readsKeys },
    users: { title: "Users", shortcut: "u" },
    tokens: { title: "Tokens", shortcut: "t", mayOpen: hasRootRole },
  },
};

export const SCREENS = Object.assign({}, ...Object.values(GROUPS));

/** Return the current user's menu as [group, screen names], without empty groups. */
export function menuGroups() {
  const isListed = (name) => SCREENS[name].title && (SCREENS[name].mayOpen?.() ?? true);
  return Object.entries(GROUPS)
    .map(([group, screens]) => [group, Object.keys(screens).filter(isListed)])
    .filter(([, names]) => names.length);
}
