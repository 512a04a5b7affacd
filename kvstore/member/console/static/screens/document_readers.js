// The clients and instances that read a document.

import { bytesOf, pathOf, printable } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { fetchJson } from "../lib/http.js";
import { rolloutsPath } from "../lib/rollouts.js";
import { link } from "../lib/router.js";
import { attempt, warningBox } from "../parts/notice.js";
import { explainLink } from "../parts/origins.js";
import { canAccessPrefix } from "../parts/prefix.js";
import { relativeTime, updateRelativeTimes } from "../parts/relative_time.js";
import { table } from "../parts/table.js";

const SHOWN = 100;

const text = (value) => printable(bytesOf(value));

/** Name a reader's layers, with a link to their merged document or files if the user may read it. */
function layers({ prefixes, format }) {
  const label = prefixes.map(text).join(" + ") + (format === "files" ? " as files" : "");
  const href = explainLink(prefixes) + (format === "files" ? "&files" : "");
  return prefixes.every((prefix) => canAccessPrefix("read", bytesOf(prefix))) ? h("a.mono", { href }, label) : h("span.mono", {}, label);
}

/** Return a section that loads the readers of a prefix. */
export function readersSection(prefix, signal) {
  const body = h("div");
  const load = () =>
    attempt(body, async () => {
      const paths = [`/v1/readers/${pathOf(prefix)}`, `${rolloutsPath(prefix)}?keys_only`];
      const [listing, { instances }] = await Promise.all(paths.map((path) => fetchJson("GET", path, { signal })));
      fill(body, readerList(listing), instanceList(prefix, instances), refresh);
    });
  const refresh = h("button.small", { type: "button", on: { click: load } }, "Refresh the readers");
  load();
  updateRelativeTimes(body, signal);
  return h("section.document-readers", {}, h("h2", {}, "Who reads this?"), body);
}

function readerList({ readers, complete_since: since, missing_members: missing }) {
  const cells = (each) => [
    text(each.user) || "anonymous",
    each.address,
    layers(each),
    each.format,
    [each.last_read ? relativeTime(each.last_read) : "unknown", each.failed ? h("span.warning", {}, " (failed)") : null],
    each.revision ? count(each.revision) : "unknown",
  ];
  const summary = readers.length ? `Readers of /v1/config: ${count(readers.length)}.` : "No readers of /v1/config.";
  return [
    warningBox(missing.map((each) => `The list lacks the readers of ${each}.`)),
    h("p.quiet", {}, summary, since ? [" The list is complete since ", relativeTime(since), "."] : null),
    listOf("Readers", ["User", "Address", "Layers", "Format", "Last read", "Revision"], readers, cells),
  ];
}

function instanceList(prefix, instances) {
  const cells = (each) => [text(each.name), text(each.user) || "anonymous", layers(each), each.state, each.revision ? count(each.revision) : ""];
  const summary = instances.length ? h("a", { href: link("instances", prefix) }, `Instances that report: ${count(instances.length)}`) : "No instance reports.";
  return [h("p.quiet", {}, summary), listOf("Instances that report", ["Instance", "User", "Layers", "State", "Revision"], instances, cells)];
}

function listOf(label, columns, items, cells) {
  const list = table(label, columns);
  list.show(items.slice(0, SHOWN).map((each, id) => ({ id, signature: "", cells: () => cells(each) })));
  return [list.element, items.length > SHOWN ? h("p.quiet", {}, `Only the first ${SHOWN} are shown; 'kvstore readers' lists all.`) : null];
}
