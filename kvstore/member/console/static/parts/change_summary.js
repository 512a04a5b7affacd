// The author and short diff of a change in a list. They load when the row scrolls into view.

import { fill, h } from "../lib/dom.js";
import { author } from "./author.js";
import { mask } from "./secret.js";
import { shortDiff } from "./short_diff.js";

/**
 * Return a function that builds the summary of one change from:
 * - `key`
 * - `before` and `after`: each a value, or null if the key did not exist
 * - `isRetyped`: see `shortDiff`
 * - `describe`: returns a promise of the user, message and commit
 */
export function changeSummaries(policies, signal) {
  const loaders = new WeakMap();
  const onVisible = (entries) => {
    for (const { target } of entries.filter(({ isIntersecting }) => isIntersecting)) {
      observer.unobserve(target);
      loaders.get(target)();
    }
  };
  const observer = new IntersectionObserver(onVisible, { rootMargin: "50%" });
  signal.addEventListener("abort", () => observer.disconnect());

  async function difference({ key, before, after, isRetyped }) {
    await policies.refresh();
    return policies.isSecret(key) ? mask() : shortDiff(before, after, isRetyped);
  }

  return (change) => {
    const [what, who] = [h("span", {}, "…"), h("span")];
    const element = h("span.change-summary", {}, what, " ", who);
    const failed = (error) => h("span.quiet", {}, error.message);
    loaders.set(element, () => {
      difference(change).catch(failed).then((content) => fill(what, content));
      change.describe().then(author, failed).then((content) => fill(who, content));
    });
    observer.observe(element);
    return element;
  };
}
