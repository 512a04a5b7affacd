// The screens, in menu order. Those without a title are reachable only through links.

export const SCREENS = {
  cluster: { title: "Cluster", shortcut: "c" },
  usage: { title: "Usage", shortcut: "a" },
  keys: { title: "Keys", shortcut: "k" },
  key: { within: "keys" },
  search: { title: "Search", shortcut: "s" },
  changes: { title: "Changes", shortcut: "f" },
  past: { title: "History", shortcut: "p" },
  bulk: { within: "keys" },
  instances: { title: "Instances", shortcut: "i" },
  policies: { title: "Policies", shortcut: "o" },
  leases: { title: "Leases", shortcut: "l" },
  services: { title: "Services", shortcut: "v" },
  gateway: { title: "Gateway", shortcut: "w" },
  users: { title: "Users", shortcut: "u" },
};
