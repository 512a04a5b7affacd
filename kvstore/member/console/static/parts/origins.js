// The merged document of some layers, with the origin of each value. The member merges, and masks the secrets.

import { bytesOf, pathOf, printable } from "../lib/bytes.js";
import { h, setText } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { call } from "../lib/http.js";
import { readPolicies } from "../lib/policies.js";
import { anyPrivateKey } from "../lib/private_keys.js";
import { link } from "../lib/router.js";
import { can } from "../lib/session.js";
import { command, curl } from "../lib/snippets.js";
import { author } from "./author.js";
import { copyAs } from "./copy_as.js";
import { warningBox } from "./notice.js";
import { relativeTime } from "./relative_time.js";
import { mask } from "./secret.js";
import { noWrap, table } from "./table.js";

const SHOWN = 200;
const VALUE_LENGTH_MAX = 200;

const queryOf = (layers) => layers.map((layer) => `prefix=${pathOf(bytesOf(layer))}`).join("&");

export const explainLink = (layers) => `${link("explain")}?${queryOf(layers)}`;

/** Keep each number as the member wrote it: JavaScript would round a 64-bit ID. */
const exactly = (_, value, context) => (typeof value === "number" && context ? JSON.rawJSON(context.source) : value);

export const readExplanation = async (path, signal) => JSON.parse(await (await call("GET", path, { signal })).text(), exactly);

/** Load and render the explanation of layers, given as strings. A later layer overrides an earlier one. */
export async function origins(layers, signal) {
  const path = `/v1/config?${queryOf(layers)}&explain`;
  const { properties, warnings } = await readExplanation(path, signal);
  const policies = properties.some(({ masked }) => masked) ? await readPolicies(new Uint8Array(), signal) : null;
  const rows = table("Merged configuration", ["Property", "Value", "Type", "Origin", "Last change", ""]);
  const filter = h("input", { type: "search", "aria-label": "Filter properties", placeholder: "Filter properties", on: { input: show } });
  const note = h("p.quiet.notes");

  function show() {
    const matching = properties.filter(({ name }) => name.toLowerCase().includes(filter.value.toLowerCase()));
    rows.show(matching.slice(0, SHOWN).map((property) => ({ id: property, signature: "", cells: () => [...cellsOf(property), actionsOf(property, layers, policies)] })));
    if (matching.length > SHOWN) setText(note, `${count(matching.length - SHOWN)} more; filter by name to see them`);
    else setText(note, matching.length ? "" : !properties.length ? "These layers have no values yet." : `0 of ${plural(properties.length, "property", "properties")}`);
  }

  show();
  const names = layers.map((layer, index) => [index ? " + " : "", h("a.mono", { href: link("document", bytesOf(layer)) }, printable(layer) || "all keys")]);
  const snippets = { curl: curl("GET", path), kvstore: command("explain", [], ...layers) };
  return h("div.origins", {}, h("div.toolbar", {}, h("p", {}, names), h("div.end", {}, filter, copyAs(snippets))), warningBox(warnings), rows.element, note);
}

function cellsOf(property) {
  const { name, type, key, time, overrides, merged_keys: merged = [] } = property;
  return [
    h("span.mono", {}, noWrap(printable(name))),
    propertyValue(property),
    h("span.quiet", {}, noWrap(type)),
    [
      keyLink(key),
      merged.map((other) => h("div.quiet", {}, "merged with ", keyLink(other))),
      overrides.map((other) => h("div.quiet", {}, "overrides ", propertyValue(other), " in ", keyLink(other.key))),
    ],
    h("div.quiet", {}, author(property), h("div", {}, relativeTime(time))),
  ];
}

/** Link to the editors that change a property where it is set, or override it in a later layer. */
function actionsOf({ name, path, key, masked }, layers, policies) {
  const folders = layers.map(folderOf);
  const action = (text, target, href) => (can("write", bytesOf(target)) ? h("a", { href, "aria-label": `${text}: ${printable(name)}` }, text) : null);
  const inKey = (target) => link("key", bytesOf(target), { edit: 1 });
  const inDocument = (folder) => link("document", bytesOf(folder));
  // Only a document can tell a slash in a name from nesting.
  const isPlain = path.every((part) => part && !part.includes("/"));
  const override = (folder) => {
    const target = folder + path.join("/");
    const anchor = action(`Override in ${printable(folder)}`, target, isPlain ? inKey(target) : inDocument(folder));
    // The editor rejects it too, but only if the members know a reader of these layers.
    const exposes = anchor && masked && !policies.isSecret(bytesOf(target));
    return exposes ? [anchor, h("div.quiet", {}, "not masked there without a secret policy")] : anchor;
  };
  const later = folders.slice(folders.findLastIndex((folder) => key.startsWith(folder)) + 1);
  const line = (content) => content && h("div.property-action", {}, content);
  const overrides = later.map(override).filter(Boolean).map(line);
  const edit = line(action("Edit", key, folders.includes(key) ? inDocument(key) : inKey(key)));
  if (!edit && !overrides.length) return null;
  return [edit, overrides.length > 1 ? h("details", {}, h("summary", { "aria-label": `Override ${printable(name)}` }, "Override"), overrides) : overrides];
}

/** Complete a layer that ends with a name, as the member does. */
const folderOf = (layer) => (/[A-Za-z0-9\P{ASCII}]$/u.test(layer) ? `${layer}/` : layer);

export const keyLink = (key) => h("a.mono", { href: link("key", bytesOf(key)) }, printable(key));

/** Render a value as JSON, in which "false" differs from false. */
export function propertyValue({ value, masked }) {
  const text = JSON.stringify(value);
  if (masked || anyPrivateKey(bytesOf(text))) return mask();
  return h("span.mono", {}, printable(text.length > VALUE_LENGTH_MAX ? `${text.slice(0, VALUE_LENGTH_MAX)}…` : text));
}
