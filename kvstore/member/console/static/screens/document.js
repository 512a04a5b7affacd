// The Document screen: #/document/PREFIX?format=yaml. It edits all keys under a prefix as one file.

import { equal, printable } from "../lib/bytes.js";
import { readEditable } from "../lib/documents.js";
import { fill, h } from "../lib/dom.js";
import { withSlash } from "../lib/files/safeguards.js";
import { MASK } from "../lib/policies.js";
import { link, navigate } from "../lib/router.js";
import { attempt } from "../parts/notice.js";
import { prefixForm, requireReadAccess } from "../parts/prefix.js";
import { readersSection, servicesNote } from "./document_readers.js";

export const styles = ["parts/rows.css", "parts/table.css", "screens/key.css", "screens/document.css"];

const FORMATS = { yaml: "YAML", json: "JSON", properties: "Properties" };

export async function open({ view, route, signal, title, guard }) {
  const prefix = route.key;
  const format = Object.hasOwn(FORMATS, route.query.get("format")) ? route.query.get("format") : "yaml";
  if (!equal(withSlash(prefix), prefix)) {
    navigate(link("document", withSlash(prefix), { format }), { replace: true });
    return;
  }
  title(`Document ${printable(prefix)}`);
  if (!requireReadAccess(view, route)) return;
  const form = prefixForm(prefix, (other) => link("document", other, { format }));
  if (!prefix.length) {
    fill(view, form, h("p", {}, "Enter a prefix, such as config/shop/."));
    return;
  }
  const links = Object.entries(FORMATS).map(([name, label]) => h("a", { href: link("document", prefix, { format: name }), "aria-current": name === format ? "page" : null }, label));
  const tabs = h("div.tabs", { role: "navigation", "aria-label": "Formats" }, links);
  const content = h("div");
  fill(view, servicesNote(prefix, signal), form, tabs, content, readersSection(prefix, signal));
  await attempt(content, async () => {
    // Every page load preloads the screens, but only this one needs the large editor.
    const [{ DocumentEditor }, first] = await Promise.all([import("./document_editor.js"), readEditable(prefix, format, signal)]);
    signal.throwIfAborted();
    let editor = null;
    const show = (stored) => {
      editor?.close();
      tabs.hidden = Boolean(stored.isWhole);
      editor = stored.isWhole && stored.text === MASK ? null : new DocumentEditor(prefix, stored, signal, show);
      fill(content, editor?.element ?? h("p", {}, "This file is stored whole, and is secret. ", h("a", { href: link("key", prefix) }, "Open its key"), " to reveal and edit it."));
    };
    show(first);
    guard(() => editor?.hasChanges() ?? false);
    signal.addEventListener("abort", () => editor?.close());
  });
}
