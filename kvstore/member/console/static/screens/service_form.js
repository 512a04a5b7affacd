// Adding a service, and editing or removing its definition. The member plans each definition.

import { bytesOf, equal, fromBase64, printable, textOf, toBase64 } from "../lib/bytes.js";
import { batchOf, commitChange, planChange, rejectionError } from "../lib/change.js";
import { DEFAULTS, STAGING, commonLayers, definitionKey, parseDefinition, readDefinition, readEnvironmentLayers } from "../lib/definitions.js";
import { fill, h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { ApiError, convert } from "../lib/http.js";
import { policyOf, readPolicies, setPolicy } from "../lib/policies.js";
import { link, navigate } from "../lib/router.js";
import { can, teams } from "../lib/session.js";
import { get } from "../lib/store.js";
import { messageField } from "../parts/message_field.js";
import { attempt, notify, warningBox } from "../parts/notice.js";
import { valueDiff } from "../parts/value_diff.js";
import { confirmWrite } from "../parts/write_dialog.js";
import { compareLink } from "./compare.js";

/** @import { Definition, Stored } from "../lib/definitions.js" */
/** @import { Entry, Message } from "../lib/change.js" */

const FORMATS = ["json", "yaml", "properties", "env", "dotenv", "dotnet", "files"];
const SUMMARY = "A definition lists the prefixes, or layers, that a service reads. A later layer overrides an earlier one.";

/** @param {string} name */
const serviceLink = (name) => link("services", bytesOf(name));

/**
 * @param {string} title
 * @param {string} detail
 */
const problem = (title, detail) => new ApiError(409, { title, detail });

/**
 * Show the form for a new service, or with "?do=environment" for one like the route's, or with "?do=edit" for the route's own.
 * @param {Message} context see main.js
 */
export async function openForm({ view, route, signal, title, guard }) {
  const [service, action] = [new TextDecoder().decode(route.key), route.query.get("do")];
  const stored = await readDefinition(service, signal);
  const template = action === "environment" ? stored?.definition : null;
  const layersFor = template && (await readEnvironmentLayers(service, signal));
  /** The version that the user has seen, which is the only one that a save may replace. */
  let base = action === "edit" ? stored : null;
  const isNew = !base;
  title(base ? `Edit the definition of ${printable(service)}` : template ? `Add an environment of ${printable(service)}` : "Add a service");

  const name = h("input.mono", { name: "service", required: true, readonly: !isNew, value: template ? service + STAGING : service || (teams()[0] ?? "") });
  const fields = definitionFields(isNew && !template);
  const failure = h("div");
  const button = h("button.primary", {}, "Review…");
  let isEdited = false;
  let isSaved = false;
  const showTemplate = () => layersFor && fields.suggest(layersFor(name.value.trim()));
  fields.show(base?.definition ?? template ?? DEFAULTS);
  showTemplate();
  name.addEventListener("input", showTemplate);
  fields.element.addEventListener("input", () => (isEdited = true));
  guard(() => isEdited && !isSaved);

  async function save() {
    const chosen = name.value.trim();
    const planned = await planDefinition(chosen, { ...fields.value(), environment_of: template ? service : "" }, signal);
    const current = await readDefinition(chosen, signal);
    if (current && isNew) throw problem(`The service ${chosen} is already defined`, "Choose another name, or edit its definition on its page.");
    if (current?.revision !== base?.revision) {
      base = current;
      throw problem("Another user has changed this definition", "Your input is kept. Review it again to see what it would replace.");
    }
    if (planned.batch.success && !(await storeDefinition(chosen, planned, current, signal))) return;
    isSaved = true;
    await maskLayers(planned.masked);
    navigate(template?.promoted ? compareLink(service, chosen) : serviceLink(chosen));
  }

  /** @param {Event} event */
  async function submit(event) {
    event.preventDefault();
    button.disabled = true;
    await attempt(failure, save);
    button.disabled = false;
    failure.scrollIntoView({ block: "nearest" });
  }

  const about = template ? "Each environment is a service with its own name and its own layers, and shares only the common ones. Next, you can give it the configuration of this one." : SUMMARY;
  const buttons = h("div.buttons", {}, button, h("a.button", { href: serviceLink(stored ? service : "") }, "Cancel"));
  fill(view, h("form.definition-form", { on: { submit } }, h("p.quiet", {}, about), h("label", {}, "Name", name), fields.element, failure, buttons));
  if (!isNew) return;
  name.focus();
  name.setSelectionRange(name.value.length, name.value.length);
}

/**
 * Create the fields of a definition.
 * @param {boolean} hasDefaults whether empty fields mean the standard layout
 */
function definitionFields(hasDefaults) {
  /** @param {string} text */
  const hint = (text) => (hasDefaults ? text : null);
  const layers = h("textarea", { name: "layers", rows: 4, required: !hasDefaults, placeholder: hint("config/base/\nconfig/NAME/\nconfig/NAME-local/\nsecrets/NAME/") });
  const optional = h("textarea", { name: "optional", rows: 4 });
  const promoted = h("input.mono", { name: "promoted", placeholder: hint("config/NAME/") });
  const formats = FORMATS.map((value) => h("input", { type: "checkbox", name: "format", value }));
  const [nested, keepCase, expand] = ["separator", "keep-case", "expand"].map((name) => h("input", { type: "checkbox", name }));
  /** @param {HTMLTextAreaElement} field */
  const lines = (field) => field.value.split("\n").map((line) => line.trim()).filter(Boolean);
  /** @type {(text: string, note: string, field: Element) => Element} */
  const label = (text, note, field) => h("label", {}, text, h("span.quiet", {}, ` (${note})`), field);
  const variables = [h("label.inline", {}, nested, "Join levels with __"), h("label.inline", {}, keepCase, "Keep the case of keys"), h("label.inline", {}, expand, "Expand ${NAME}")];
  let hasEditedLayers = false;
  for (const field of [layers, optional, promoted]) field.addEventListener("input", () => (hasEditedLayers = true));
  /** @param {Pick<Definition, "layers" | "optional" | "promoted">} definition */
  function showLayers(definition) {
    [layers.value, optional.value, promoted.value] = [definition.layers.join("\n"), definition.optional.join("\n"), definition.promoted];
  }
  return {
    element: h(
      "div",
      {},
      h("div.pair", {}, label("Layers", hasDefaults ? "empty for the standard layout" : "one per line", layers), label("Optional layers", "may have no keys", optional)),
      label("Promoted layer", "the one that a promotion copies", promoted),
      h("fieldset", {}, h("legend", {}, "Formats that the service reads"), formats.map((box) => h("label.inline", {}, box, box.value))),
      h("fieldset", {}, h("legend", {}, "Environment variables"), variables),
    ),
    /** @type {typeof showLayers} */
    suggest(definition) {
      if (!hasEditedLayers) showLayers(definition);
    },
    /** @param {Definition} definition */
    show(definition) {
      showLayers(definition);
      for (const box of formats) box.checked = definition.formats.includes(box.value);
      [nested.checked, keepCase.checked, expand.checked] = [definition.env_separator === "__", definition.keep_case, definition.expand];
    },
    value: () => ({
      layers: lines(layers),
      optional: lines(optional),
      promoted: promoted.value.trim() || (hasDefaults ? null : ""),
      formats: formats.filter((box) => box.checked).map((box) => box.value),
      env_separator: nested.checked ? "__" : "",
      keep_case: keepCase.checked,
      expand: expand.checked,
    }),
  };
}

/**
 * @param {string} service
 * @param {Message} fields
 * @param {AbortSignal} signal
 * @returns {Promise<Message>} see kvstore/member/console/definitions.py
 */
async function planDefinition(service, fields, signal) {
  if (!can("write", definitionKey(service))) {
    throw problem("Your roles do not allow this name", teams().length ? `Choose a name that starts with "${teams().join('" or "')}".` : `It needs write permission on ${printable(definitionKey(service))}.`);
  }
  return convert("definition", { service, ...fields }, signal);
}

/**
 * Set the secret policies of a stored definition's plan. Leaving the page does not cancel that.
 * @param {string[]} layers
 */
async function maskLayers(layers) {
  for (const layer of layers) {
    try {
      await setPolicy(policyOf({ prefix: toBase64(bytesOf(layer)), secret: true }), { signal: undefined });
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      throw problem(`The definition was saved, but ${layer} is not masked`, `${sentence(error.detail || error.message)} Add its secret policy on the service's page.`);
    }
  }
}

/**
 * Confirm and store a planned definition. Return whether it was stored.
 * @param {string} name
 * @param {Message} planned
 * @param {Stored | null} before
 * @param {AbortSignal} signal
 */
function storeDefinition(name, { value, batch, marked, masked, warnings }, before, signal) {
  const { layers, optional, promoted } = parseDefinition(value) ?? DEFAULTS;
  /** @param {string} layer */
  const notes = (layer) => [layer === promoted && "promoted", optional.includes(layer) && "optional", marked.includes(layer) && "marked as empty until it has keys", masked.includes(layer) && "gets a secret policy"].filter(Boolean);
  const list = h("ol", { "aria-label": "Layers" }, layers.map((layer) => h("li", {}, h("span.mono", {}, printable(layer)), " ", h("span.quiet", {}, notes(layer).join(", ")))));
  const entry = { key: definitionKey(name), before, after: { value: bytesOf(value) } };
  const diff = before ? [valueDiff(laidOut(before.value), laidOut(entry.after.value)), h("p", {}, "Running instances keep their layers until they restart.")] : null;
  const [title, label] = before ? [`Save the definition of ${name}?`, "Save"] : [`Add the service ${name}?`, "Add"];
  return write(entry, { batch }, { title, label, content: [warningBox(warnings.map(sentence)), list, diff], signal });
}

/**
 * Put each field of a definition on a line of its own, for a diff.
 * @param {Uint8Array} value
 */
function laidOut(value) {
  const definition = parseDefinition(textOf(value) ?? "");
  return definition ? bytesOf(Object.entries(definition).map(([field, each]) => `${field}: ${[each].flat().join(" ")}\n`).join("")) : value;
}

/**
 * Confirm and delete a definition. Return whether it was deleted.
 * @param {string} name
 * @param {Stored} before
 * @param {AbortSignal} signal
 */
export function removeDefinition(name, before, signal) {
  const entry = { key: definitionKey(name), before, after: null };
  const layers = before.definition ? ` in ${printable(commonLayers(before.definition).join(", "))}` : "";
  const content = [h("p", {}, "Programs that read the configuration by this name can no longer start."), h("p", {}, `Its keys${layers}, its instances and its routes stay.`)];
  return write(entry, batchOf([entry]), { title: `Remove the definition of ${name}?`, label: "Remove", content, signal });
}

/**
 * @param {Entry} entry the change to the definition's key
 * @param {Message} request a batch that makes it, and that may mark layers too
 * @param {{title: string, label: string, content: unknown[], signal: AbortSignal}} dialog
 */
async function write(entry, request, dialog) {
  const { signal } = dialog;
  const [plan, policies] = await Promise.all([planChange(request, signal), readPolicies(new Uint8Array(), signal)]);
  if (plan.rejection?.kind === "permission_denied") throw rejectionError(plan.rejection);
  const message = messageField(request.batch.compare.some((/** @type {Message} */ { key }) => policies.requiresMessage(fromBase64(key))));
  const direct = await confirmWrite([entry], { ...dialog, request, plan, message, policies, danger: !entry.after });
  if (!direct) return false;
  const { result, isRepeated } = await commitChange(request, { ...direct, signal });
  if (!result.succeeded && !(isRepeated && (await isStored(entry, signal)))) throw problem("Nothing was written", "Another user changed this definition after your review. Review it again.");
  notify(entry.after ? "The definition was saved" : "The definition was removed");
  return true;
}

/**
 * Check whether an attempt without a response has made a change.
 * @param {Entry} entry
 * @param {AbortSignal} signal
 */
async function isStored({ key, after }, signal) {
  const item = await get(key, { signal });
  return item && after ? equal(item.value, after.value) : !item && !after;
}
