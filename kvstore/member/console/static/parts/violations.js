// Reports of values that violate a policy.

import { printable } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { link } from "../lib/router.js";

/**
 * Render the result of `validate`.
 * @param {object} options `withKeys`: name the key of each violation
 */
export function violationList(title, { violations, more }, { withKeys = true } = {}) {
  const row = ({ key, location, rule, message = "" }) =>
    h(
      "li",
      {},
      withKeys ? [h("a.mono", { href: link(!key.length || key.at(-1) === 0x2f ? "keys" : "key", key) }, printable(key) || "all keys"), ": "] : null,
      location ? [h("code", {}, printable(location)), ": "] : null,
      printable(message),
      h("span.quiet", {}, ` (${printable(rule ?? "")})`),
    );
  const list = h("ul.violations", { "aria-label": "Violations" }, violations.map(row), more ? h("li", {}, "and more") : null);
  return h("div.problem", {}, h("strong", {}, title), list);
}
