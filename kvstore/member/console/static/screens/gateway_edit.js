// Dialogs that create and edit routes, create consumers, and manage their API keys. The Key screen has the whole documents.

import { bytesOf, printable, toBase64 } from "../lib/bytes.js";
import { batchOf, planChange, rejectionError } from "../lib/change.js";
import { fill, h } from "../lib/dom.js";
import { replace, replacing } from "../lib/guarded_write.js";
import { ApiError, convert } from "../lib/http.js";
import { ownPrefix } from "../lib/permissions.js";
import { readPolicies } from "../lib/policies.js";
import { link } from "../lib/router.js";
import { can } from "../lib/session.js";
import { get } from "../lib/store.js";
import { copyButton } from "../parts/copy_as.js";
import { showDialog, showMessage } from "../parts/dialog.js";
import { messageField } from "../parts/message_field.js";
import { attempt, notify } from "../parts/notice.js";
import { table } from "../parts/table.js";
import { valueDiff } from "../parts/value_diff.js";
import { confirmWrite } from "../parts/write_dialog.js";

export const ROUTES = "gateway/routes/";
export const CONSUMERS = "gateway/consumers/";

/**
 * @typedef {{service: string, hosts: string[], path: string, consumers: string[], groups: string[], anyone: boolean}} RouteForm
 * @typedef {NonNullable<Awaited<ReturnType<typeof get>>>} Item
 * @typedef {{key: Uint8Array, item: Item | null, document: string, apiKey?: string}} Draft `item` is the version that it replaces
 */

/**
 * Split a list of names. A field starts with the user's prefix, which alone names nobody.
 * @param {HTMLInputElement} input
 */
const listOf = (input) => input.value.split(/[\s,]+/).filter((name) => name && !(name.endsWith(".") && name === ownPrefix(CONSUMERS)));
/**
 * @param {string} label
 * @param {Element} input
 */
const field = (label, input, hint = "") => h("label", {}, label, hint ? h("span.quiet", {}, ` (${hint})`) : null, input);

/** @param {string} folder */
const nameField = (folder) => h("input", { name: "name", required: true, autofocus: true, value: ownPrefix(folder), pattern: "[^\\s\\/]*[^\\s\\/.]", title: "A name without spaces or slashes" });

// --- Routes ------------------------------------------------------------------------------------

/** @param {AbortSignal} signal */
export async function createRoute(signal) {
  const name = nameField(ROUTES);
  const own = [ownPrefix(CONSUMERS)];
  const fields = routeFields({ service: ownPrefix("services/"), hosts: [], path: "", consumers: own, groups: own, anyone: false }, []);
  const draft = async () => ({ key: bytesOf(ROUTES + name.value), item: null, ...(await convert("route-with-form", { form: fields.value() }, signal)) });
  if (await edit("Create a route", [field("Name", name), fields.element], draft, signal)) notify(`Route ${name.value} created`);
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
export async function editRoute(name, signal) {
  const key = bytesOf(ROUTES + name);
  const read = async () => {
    const item = await existing(key, signal);
    return { item, ...(await convert("route-form", { document: toBase64(item.value) }, signal)) };
  };
  const { form: shown, other } = await read();
  const fields = routeFields(shown, other);
  const kept = other.length ? `These fields stay as they are: ${other.join(", ")}. ` : "";
  const whole = h("p.quiet", {}, kept, h("a", { href: link("key", key, { edit: 1 }) }, "Edit the whole document"));
  const draft = async () => {
    // Someone else may have changed the fields that this user has not.
    const { item, form } = await read();
    const edits = Object.entries(fields.value()).filter(([each, value]) => JSON.stringify(value) !== JSON.stringify(shown[each]));
    return { key, item, ...(await convert("route-with-form", { document: toBase64(item.value), form: { ...form, ...Object.fromEntries(edits) } }, signal)) };
  };
  if (await edit(`Edit the route ${printable(name)}`, [fields.element, whole], draft, signal)) notify(`Route ${name} saved`);
}

/**
 * @param {RouteForm} start
 * @param {string[]} other the route's fields that the form does not show
 */
function routeFields(start, other) {
  const hasTargets = other.includes("targets");
  const service = h("input", { name: "service", value: start.service, required: !other.includes("respond"), disabled: hasTargets, placeholder: hasTargets && "set by targets" });
  const host = h("input.mono", { name: "host", value: start.hosts.join(", "), placeholder: "shop.example.com" });
  const path = h("input.mono", { name: "path", value: start.path, placeholder: "/api/*" });
  const consumers = h("input", { name: "consumers", value: start.consumers.join(", ") });
  const groups = h("input", { name: "groups", value: start.groups.join(", ") });
  const anyone = h("input", { type: "checkbox", checked: start.anyone });
  // A stored route may inherit its callers. Otherwise, opening it takes the checkbox.
  const needsCallers = start.anyone || start.consumers.length + start.groups.length > 0;
  const validate = () => {
    consumers.disabled = groups.disabled = anyone.checked;
    consumers.setCustomValidity(needsCallers && !listOf(consumers).length && !listOf(groups).length ? "Enter a consumer or a group, or allow anyone." : "");
  };
  validate();
  const element = h(
    "div",
    { on: { input: validate } },
    field("Service", service),
    field("Host", host, "without a host or a path, the route applies to calls by name"),
    field("Path", path, "optional"),
    field("Allowed consumers", consumers, "separated by commas"),
    field("Allowed groups", groups, "separated by commas"),
    h("p", {}, h("label.inline", {}, anyone, `Allow anyone${other.includes("allow.addresses") ? " from the allowed addresses" : ""}, without credentials`)),
  );
  /** @returns {RouteForm} */
  const value = () => ({ service: service.value.trim(), hosts: listOf(host), path: path.value.trim(), consumers: listOf(consumers), groups: listOf(groups), anyone: anyone.checked });
  return { element, value };
}

// --- Consumers ---------------------------------------------------------------------------------

/** @param {Uint8Array} key */
export const consumerName = (key) => printable(key).slice(CONSUMERS.length);

/** @param {AbortSignal} signal */
export async function createConsumer(signal) {
  const name = nameField(CONSUMERS);
  const groups = h("input", { name: "groups", value: ownPrefix(CONSUMERS) });
  const details = keyFields();
  const draft = async () => {
    const { key: apiKey, document } = await convert("consumer-key", { groups: listOf(groups), ...details.value() }, signal);
    return { key: bytesOf(CONSUMERS + name.value), item: null, document, apiKey };
  };
  const saved = await edit("Create a consumer", [field("Name", name), field("Groups", groups, "optional, separated by commas"), details.element], draft, signal);
  if (saved?.apiKey) await showKey(name.value, saved.apiKey);
}

/**
 * @param {Uint8Array} key the consumer's key in the store
 * @param {AbortSignal} signal
 */
export async function addKey(key, signal) {
  const details = keyFields();
  const draft = async () => {
    const item = await existing(key, signal);
    const { key: apiKey, document } = await convert("consumer-key", { document: toBase64(item.value), ...details.value() }, signal);
    return { key, item, document, apiKey };
  };
  const saved = await edit(`Add a key to ${consumerName(key)}`, [h("p", {}, "Its other keys stay valid."), details.element], draft, signal);
  if (saved?.apiKey) await showKey(consumerName(key), saved.apiKey);
}

/**
 * List a consumer's API keys, and offer to remove one.
 * @param {Uint8Array} key the consumer's key in the store
 * @param {AbortSignal} signal
 */
export async function showKeys(key, signal) {
  const title = `API keys of ${consumerName(key)}`;
  /** @type {{keys: Array<{id: string, note: string, added: string, expires: string, expired: boolean}>}} */
  const { keys } = await convert("consumer-keys", { document: toBase64((await existing(key, signal)).value) }, signal);
  const mayRemove = keys.length > 0 && can("write", key);
  const list = table("API keys", ["ID", "Note", "Added", "Expires"]);
  /** @param {string} id */
  const choice = (id) => (mayRemove ? h("label.inline.mono", {}, h("input", { type: "radio", name: "id", value: id, required: true }), id) : h("span.mono", {}, id));
  list.show(keys.map(({ id, note, added, expires, expired }, index) => ({ id: index, signature: "", cells: () => [choice(id), printable(note), added, expired ? `${expires} (expired)` : expires || "never"] })));
  if (!mayRemove) {
    await showMessage(title, keys.length ? list.element : h("p", {}, "This consumer has no API keys."));
    return;
  }
  const draft = async () => {
    const item = await existing(key, signal);
    const id = /** @type {HTMLInputElement} */ (list.element.querySelector(":checked")).value;
    return { key, item, ...(await convert("consumer-without-key", { document: toBase64(item.value), id }, signal)) };
  };
  if (await edit(title, list.element, draft, signal, "Remove the selected key…")) notify("API key removed");
}

function keyFields() {
  const note = h("input", { name: "note" });
  const expires = h("input", { type: "date", name: "expires" });
  return { element: [field("Note", note, "optional"), field("The key expires", expires, "optional")], value: () => ({ note: note.value, expires: expires.value }) };
}

/**
 * @param {string} name
 * @param {string} key
 */
function showKey(name, key) {
  return showMessage(`API key of ${name}`, [
    h("p", {}, "Store this key now: it cannot be shown again. Clients send it in the X-API-Key header."),
    h("label", {}, "API key", h("input.mono", { name: "secret", readOnly: true, value: key, autocomplete: "off" })),
    h("p", {}, copyButton(key)),
  ]);
}

// --- Review and save ---------------------------------------------------------------------------

/**
 * @param {Uint8Array} key
 * @param {AbortSignal} signal
 */
async function existing(key, signal) {
  const item = await get(key, { signal });
  if (!item) throw new ApiError(404, { title: `${printable(key)} was deleted` });
  return item;
}

/**
 * Show a form, review its document and save it. If the save fails or is canceled, the form returns with its input.
 * @param {string} title
 * @param {*} content
 * @param {() => Promise<Draft>} draft builds the document from the form
 * @param {AbortSignal} signal
 * @returns {Promise<Draft | null>} null if nothing was written, or a rollout was started
 */
async function edit(title, content, draft, signal, text = "Review") {
  const failure = h("div");
  const run = async () => {
    fill(failure);
    return review(await draft(), signal);
  };
  let isRolledOut = false;
  while (!signal.aborted && !isRolledOut) {
    const reviewed = await showDialog(title, [content, failure], [{ text, run }]);
    if (!reviewed) break;
    const onRollout = () => {
      isRolledOut = true;
      if (reviewed.apiKey) notify(`Store this API key now. It works once the rollout commits: ${reviewed.apiKey}`, { sticky: true });
    };
    if (await attempt(failure, () => save(reviewed, onRollout, signal))) return reviewed;
  }
  return null;
}

/** @param {Draft} draft */
const entryOf = ({ key, item, document }) => replacing(key, bytesOf(document), item);

/**
 * Make a dry run. A mistake is thrown, so that the form stays open.
 * @param {Draft} draft
 * @param {AbortSignal} signal
 */
async function review(draft, signal) {
  const { key, item } = draft;
  const { rejection } = await planChange(batchOf([entryOf(draft)]), signal);
  if (rejection && !rejection.is_forceable) throw rejectionError(rejection);
  if (!item && can("read", key) && (await get(key, { signal }))) throw new ApiError(409, { title: `${printable(key)} already exists`, detail: "Choose another name, or open it from the list." });
  return draft;
}

/**
 * Confirm and write a document, and return whether it was written.
 * @param {Draft} draft
 * @param {() => void} onRollout
 * @param {AbortSignal} signal
 */
async function save(draft, onRollout, signal) {
  const entry = entryOf(draft);
  const policies = await readPolicies(entry.key, signal);
  const message = messageField(policies.requiresMessage(entry.key));
  const content = valueDiff(draft.item?.value ?? null, entry.after?.value);
  const direct = await confirmWrite([entry], { title: `Save ${printable(entry.key)}?`, content, label: "Save", message, policies, signal, onRollout });
  if (!direct) return false;
  const { isDone } = await replace(entry, { signal, ...direct });
  if (!isDone) throw new ApiError(409, { title: "Nothing was written", detail: "Another client changed the document. Review it again." });
  return true;
}
