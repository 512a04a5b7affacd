// The field for the message that explains why a change is made.

import { bytesOf } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";

const BYTES_MAX = 1024;

/** @returns {{element: Element, input: Element, value: function(): string}} */
export function messageField(isRequired) {
  const input = h("input", { name: "message", required: isRequired, spellcheck: "true", placeholder: "Why are you making this change?" });
  const value = () => input.value.trim().toWellFormed();
  const check = () => {
    if (bytesOf(value()).length > BYTES_MAX) input.setCustomValidity(`A message can have at most ${count(BYTES_MAX)} bytes`);
    else input.setCustomValidity(isRequired && !value() ? "The policy requires a message" : "");
  };
  input.addEventListener("input", check);
  check();
  const hint = h("span.quiet", {}, isRequired ? " (required by the policy)" : " (optional)");
  return { element: h("label.message-field", {}, "Message", hint, input), input, value };
}
