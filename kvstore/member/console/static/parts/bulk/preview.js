// The preview of a bulk action, which always matches the form above it.

import { isRunning } from "../../lib/change.js";
import { fill, h } from "../../lib/dom.js";
import { attempt } from "../notice.js";
import { pagedList } from "../paged_list.js";

const OPEN_MAX = 10;

/**
 * Build a form with a preview. Editing a field discards the preview, so that its button never runs
 * a plan for other settings; a checkbox builds a new one.
 * @param {Array<Element>} fields
 * @param {AbortSignal} signal
 * @param {function({signal, report}): Promise} build returns the content; `report` shows progress
 * @returns {{form: Element, preview: Element, refresh: function(): Promise}}
 */
export function previewForm(fields, signal, build) {
  const preview = h("div", { "aria-live": "polite" });
  let latest = null;

  async function refresh() {
    if (isRunning()) return;
    latest?.abort();
    latest = new AbortController();
    // A build that was superseded writes to an element that is no longer on the page.
    const container = h("div");
    fill(preview, container);
    const report = (label) => fill(container, h("p.quiet", { role: "status" }, label));
    await attempt(container, async () => fill(container, await build({ signal: AbortSignal.any([signal, latest.signal]), report })));
  }

  function input({ target }) {
    if (!latest || isRunning()) return;
    latest.abort();
    if (target.type === "checkbox") refresh();
    else fill(preview);
  }

  function submit(event) {
    event.preventDefault();
    refresh();
  }

  return { form: h("form.line-form", { on: { submit, input } }, fields, h("button", {}, "Preview")), preview, refresh };
}

/** List skipped items under a summary; null if there are none. */
export function skippedList(summary, names) {
  if (!names.length) return null;
  const list = pagedList(({ name }) => h("li.mono", {}, name), summary);
  list.show(names.map((name) => ({ name })));
  return h("details", { open: names.length <= OPEN_MAX }, h("summary", {}, summary), list.element);
}
