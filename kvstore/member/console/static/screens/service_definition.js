// The Definition section of a service's page: its layers, its other environments, and the actions on it.

import { bytesOf, printable } from "../lib/bytes.js";
import { STAGING, definitionKey, folderOf, isPerHost, readDefinedNames, readsFiles, relatedNames } from "../lib/definitions.js";
import { fillOnChange, h, loading } from "../lib/dom.js";
import { Policies } from "../lib/policies.js";
import { link } from "../lib/router.js";
import { can, managesPolicies, session } from "../lib/session.js";
import { attempt } from "../parts/notice.js";
import { canAccessPrefix, canAccessSome } from "../parts/prefix.js";
import { emptyState, noWrap, table } from "../parts/table.js";
import { mayOpen } from "../screens.js";
import { compareLink } from "./compare.js";
import { removeDefinition } from "./service_form.js";

/** @import { Definition, Stored } from "../lib/definitions.js" */

const RELATED_MAX = 8;

/**
 * @param {string} name
 * @param {{signal: AbortSignal, onRemoval: () => unknown}} options
 * @returns {{element: Element, tasks: Element, refresh: (stored: Stored | null) => Promise<void>}} `tasks` has the links for the top of the page
 */
export function definitionPart(name, { signal, onRemoval }) {
  const [tasks, actions, failure, body] = [h("div.buttons.tasks"), h("div.end"), h("div"), h("div", {}, loading())];
  const policies = new Policies(new Uint8Array(), signal);
  /** @type {string[] | null} */
  let related = null;

  /** @param {Stored} stored */
  async function remove(stored) {
    if (await attempt(failure, () => removeDefinition(name, stored, signal))) onRemoval();
  }

  /** @param {Stored | null} stored */
  async function refresh(stored) {
    const definition = stored?.definition;
    if (definition) await policies.refresh();
    if (definition) related ??= relatedNames(name, (await readDefinedNames(signal)).names).slice(0, RELATED_MAX);
    const masked = definition?.layers.filter((layer) => policies.isSecret(bytesOf(folderOf(layer)))) ?? [];
    const mayWrite = can("write", definitionKey(name));
    const state = [stored?.revision, session.current];
    fillOnChange(tasks, state, () => definition && [
      definition.promoted ? editLink(definition, definition.promoted, "a.button", "Edit configuration") : null,
      definition.promoted ? h("a.button", { href: suggestedComparison(name, related ?? []) }, "Compare and promote") : null,
      mayWrite ? h("a.button", { href: formLink(name, "environment") }, "Add an environment") : null,
      mayWrite && mayOpen("tokens") ? h("a.button", { href: link("tokens", undefined, { service: name }) }, "Create a token") : null,
    ]);
    fillOnChange(actions, state, () => stored && mayWrite && [
      h("a.button.small", { href: formLink(name, "edit") }, "Edit definition"),
      h("button.small", { type: "button", on: { click: () => remove(stored) } }, "Remove…"),
    ]);
    fillOnChange(body, [state, masked], () => (definition ? [layerTable(definition, masked), facts(name, definition, related ?? [])] : missing(name, stored)));
  }

  const element = h("section.definition", { "aria-label": "Definition" }, h("div.toolbar", {}, h("h2", {}, "Definition"), actions), failure, body);
  return { element, tasks, refresh };
}

/**
 * @param {string} name
 * @param {string} action
 */
const formLink = (name, action) => link("services", bytesOf(name), { do: action });

/**
 * Link to the editor of a layer; null if the user may not edit it.
 * @param {Definition} definition
 * @param {string} layer
 * @param {string} tag
 * @param {unknown} label
 */
function editLink(definition, layer, tag, label) {
  const folder = bytesOf(folderOf(layer));
  if (!canAccessPrefix("read", folder) || !canAccessSome("write", folder)) return null;
  return h(tag, { href: isPerHost(layer) || readsFiles(definition) ? link("keys", folder) : link("document", folder) }, label);
}

/**
 * Link to the comparison with staging as its source, if there is one.
 * @param {string} name
 * @param {string[]} related
 */
function suggestedComparison(name, related) {
  const base = related.find((other) => name.startsWith(`${other}-`));
  if (base) return compareLink(name, base);
  return compareLink(related.includes(name + STAGING) ? name + STAGING : "", name);
}

/**
 * @param {Definition} definition
 * @param {string[]} masked the layers that a secret policy covers
 */
function layerTable(definition, masked) {
  const rows = table("Layers", ["Layer", "Use", ""]);
  /** @param {string} layer */
  const cells = (layer) => {
    const folder = bytesOf(folderOf(layer));
    const uses = [
      definition.promoted && (layer === definition.promoted ? "promoted between environments" : "never promoted"),
      isPerHost(layer) ? "one for each host" : definition.optional.includes(layer) && "optional",
      masked.includes(layer) && "secret",
      !canAccessSome("read", folder) && "you may not read it",
    ];
    const text = noWrap(printable(layer));
    const edit = editLink(definition, layer, "a.button.small", ["Edit", h("span.spoken", {}, ` ${printable(layer)}`)]);
    return [
      canAccessSome("read", folder) ? h("a.mono", { href: link("keys", folder) }, text) : h("span.mono", {}, text),
      [h("span.quiet", {}, uses.filter(Boolean).join(", ")), layer.startsWith("secrets/") && !masked.includes(layer) ? unmaskedNote(folder) : null],
      edit && h("div.actions", {}, edit),
    ];
  };
  rows.show(definition.layers.map((layer) => ({ id: layer, signature: "", cells: () => cells(layer) })));
  return rows.element;
}

/** @param {Uint8Array<ArrayBuffer>} folder */
function unmaskedNote(folder) {
  if (!canAccessPrefix("read", folder)) return null;
  const fix = managesPolicies() ? h("a", { href: link("policies", folder, { do: "new" }) }, "Add a secret policy") : null;
  return h("div", {}, h("span.warning", {}, "Its values are not masked. "), fix);
}

/**
 * @param {string} name
 * @param {Definition} definition
 * @param {string[]} related
 */
function facts(name, { formats }, related) {
  const links = related.map((other, index) => [index ? ", " : "", h("a", { href: link("services", bytesOf(other)) }, printable(other))]);
  const history = h("a", { href: link("key", definitionKey(name)) }, "History of the definition");
  return h("p.quiet.notes", {}, `Later layers override earlier ones. Read as ${printable(formats.join(", "))}. `, links.length ? ["Related services: ", links, ". "] : null, history);
}

/**
 * Explain why no definition is shown.
 * @param {string} name
 * @param {Stored | null} stored
 */
function missing(name, stored) {
  const key = definitionKey(name);
  if (stored) return h("p.bad", {}, "The stored definition is invalid, so programs cannot read the configuration by this name. ", h("a", { href: link("key", key) }, "Show its key"));
  if (!can("read", key)) return h("p.quiet", {}, `Viewing the definition requires read permission on ${printable(key)}.`);
  const define = can("write", key) ? h("a", { href: formLink(name, "add") }, "Define it") : null;
  return emptyState(h("p", {}, "This service has no definition, which would name the layers of its configuration. ", define));
}
