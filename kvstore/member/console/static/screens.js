// The screens, in menu order. Those without a title are reachable only through links.
//
// `reads` adds the notice about rollouts: for the route's "key" or "prefix", or for a fixed prefix.

export const SCREENS = {
  cluster: { title: "Cluster", shortcut: "c" },
  usage: { title: "Usage", shortcut: "a" },
  keys: { title: "Keys", shortcut: "k", reads: "prefix" },
  key: { within: "keys", reads: "key" },
  search: { title: "Search", shortcut: "s", reads: "prefix" },
  changes: { title: "Changes", shortcut: "f", reads: "prefix" },
  past: { title: "History", shortcut: "p", reads: "prefix" },
  bulk: { within: "keys", reads: "prefix" },
  instances: { title: "Instances", shortcut: "i" },
  rollouts: { title: "Rollouts", shortcut: "r" },
  policies: { title: "Policies", shortcut: "o", reads: "prefix" },
  leases: { title: "Leases", shortcut: "l" },
  services: { title: "Services", shortcut: "v", reads: "services/" },
  gateway: { title: "Gateway", shortcut: "w", reads: "gateway/" },
  users: { title: "Users", shortcut: "u" },
  tokens: { title: "Tokens", shortcut: "t" },
};
