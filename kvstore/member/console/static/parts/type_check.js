// The warning that a new value does not fit its key's type, or makes a document unreadable.

import { toBase64 } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { attemptOnce } from "../lib/http.js";
import { warningBox } from "./notice.js";

const CHECK_MS = 8000;

/**
 * Ask the node whether a value fits its key's type, or the type in `hint`, and the document around it.
 * @returns {{element, warned}} as for `consequences`
 */
export function typeCheck(key, value, hint) {
  const hints = hint === undefined ? [] : [{ key: toBase64(key), hint }];
  const element = h("div", { "aria-live": "polite" });
  const json = { puts: [{ key: toBase64(key), value: toBase64(value) }], hints };
  const warned = attemptOnce("POST", "/v3/config/check", { json, timeoutMs: CHECK_MS }).then(
    ({ findings = [] }) => {
      const warnings = findings.map(({ text }) => text).filter(Boolean);
      fill(element, warningBox(warnings));
      return warnings.length > 0;
    },
    (error) => {
      fill(element, h("p.quiet", {}, `The value's type was not checked: ${error.message}`));
      return false;
    },
  );
  return { element, warned };
}
