// The advice that follows a note about compacted history.

import { h } from "../lib/dom.js";
import { link } from "../lib/router.js";
import { managesPolicies } from "../lib/session.js";

export const keepHistoryAdvice = () => [
  ` To keep more from now on, ${managesPolicies() ? "set" : "ask an administrator to set"} “Keep history for” in a `,
  h("a", { href: link("policies") }, "policy"),
  ".",
];
