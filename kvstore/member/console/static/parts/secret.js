// Masks for secret values.

import { fill, h } from "../lib/dom.js";
import { MASK } from "../lib/policies.js";
import { attempt } from "./notice.js";

export const mask = () => h("span.mono.mask", { role: "img", "aria-label": "Secret value" }, MASK);

/** Show a mask and a button that replaces `preview` with the result of `load`. Nothing secret is in the DOM while it is hidden. */
export function revealable(load, preview = null) {
  const content = h("div", {}, preview);
  const hidden = mask();
  const toggle = () => {
    hidden.hidden = !hidden.hidden;
    fill(button, hidden.hidden ? "Hide" : "Reveal");
    // A load that ends after Hide writes to an element that is no longer on the page.
    const container = h("div");
    fill(content, hidden.hidden ? container : preview);
    if (!hidden.hidden) return;
    attempt(container, async () => {
      fill(container, await load());
      // A private key under a secret policy has a second mask, which needs no second click.
      container.querySelector(".secret > .mask:not([hidden]) + button")?.click();
    });
  };
  const button = h("button.small", { type: "button", on: { click: toggle } }, "Reveal");
  return h("div", {}, h("div.buttons.secret", {}, hidden, button), content);
}

/** Return `content`, behind a mask if any of the keys is secret. Read the values before calling this. */
export async function maskIfSecret(policies, keys, content) {
  await policies.refresh();
  return keys.some((key) => policies.isSecret(key)) ? revealable(() => content) : content;
}
