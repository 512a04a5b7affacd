// The services, clients and instances that read a document.

import { bytesOf, pathOf, printable, textOf } from "../lib/bytes.js";
import { readServicesOf } from "../lib/definitions.js";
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

/** Return a line that loads the defined services that an edit of a prefix reaches. */
export function servicesNote(prefix, signal) {
  const element = h("div.document-services");
  attempt(element, async () => {
    const names = await readServicesOf(textOf(prefix) ?? "", signal);
    const links = names.map((name, index) => [index ? ", " : "", h("a", { href: link("services", bytesOf(name)) }, text(name))]);
    if (names.length > 1) fill(element, h("p", {}, h("strong", {}, `${count(names.length)} services read these keys: `), links));
    else if (names.length) fill(element, h("p", {}, "Read by the service ", links));
  });
  return element;
}

/** Return a section that loads the readers of a prefix. */
export function readersSection(prefix, signal) {
  const body = h("div");
  const load = () =>
    attempt(body, async () => {
      const paths = [`/v1/readers/${pathOf(prefix)}`, `${rolloutsPath(prefix)}?keys_only`];
      const [listing, { instances }] = await Promise.all(paths.map((path) => fetchJson("GET", path, { signal })));
      fill(body, readerList(prefix, listing, instances), refresh);
    });
  const refresh = h("button.small", { type: "button", on: { click: load } }, "Refresh the readers");
  load();
  updateRelativeTimes(body, signal);
  return h("section.document-readers", {}, h("h2", {}, "Who reads this?"), body);
}

/** Pair each instance with its reads of /v1/config, if it polls that, and add the other clients. */
function combined(clients, instances) {
  const identity = ({ user, address, prefixes }, format) => JSON.stringify([user, address, prefixes, format]);
  // An instance that polls may name no format in its reports.
  const byIdentity = new Map(clients.flatMap((each) => [each.format, ""].map((format) => [identity(each, format), each])));
  const rows = instances.map((instance) => ({ instance, client: byIdentity.get(identity(instance, instance.format)) }));
  const shown = new Set(rows.map((row) => row.client));
  return [...rows, ...clients.filter((each) => !shown.has(each)).map((client) => ({ client }))];
}

function lastRead(client) {
  return [client.last_read ? relativeTime(client.last_read) : "unknown", client.failed ? h("span.warning", {}, " (failed)") : null];
}

function revisionOf({ instance, client }) {
  if (!instance) return client.revision ? count(client.revision) : "unknown";
  if (instance.applied_revision) return count(instance.applied_revision);
  return instance.error ? "none" : "starting";
}

function cellsOf(prefix, row) {
  const { instance, client } = row;
  const reader = client ?? instance;
  const rejection = instance?.error ? h("span.warning", {}, ` (rejected revision ${count(instance.revision)})`) : null;
  return [
    text(reader.user) || "anonymous",
    reader.address,
    layers(reader),
    reader.format,
    client ? lastRead(client) : "running",
    revisionOf(row),
    instance ? [h("a", { href: link("instances", prefix) }, text(instance.name)), rejection] : null,
  ];
}

function readerList(prefix, { readers, complete_since: since, missing_members: missing }, instances) {
  const rows = combined(readers, instances);
  const list = table("Readers", ["User", "Address", "Layers", "Format", "Last read", "Revision", "Instance"]);
  list.show(rows.slice(0, SHOWN).map((row, id) => ({ id, signature: "", cells: () => cellsOf(prefix, row) })));
  const summary = rows.length ? `Readers: ${count(rows.length)}.` : "No readers.";
  return [
    warningBox(missing.map((each) => `The list lacks the readers of ${each}.`)),
    h("p.quiet", {}, summary, since ? [" The list is complete since ", relativeTime(since), "."] : null),
    list.element,
    rows.length > SHOWN ? h("p.quiet", {}, `Only the first ${SHOWN} are shown; 'kvstore readers' lists all.`) : null,
  ];
}
