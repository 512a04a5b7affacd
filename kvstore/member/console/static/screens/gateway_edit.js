// Dialogs that create routes and consumers, and add API keys. The Key screen edits and deletes their documents.

import { bytesOf, printable, startsWith, textOf, toBase64 } from "../lib/bytes.js";
import { batchOf, planChange, reasonOf } from "../lib/change.js";
import { h } from "../lib/dom.js";
import { replace, replacing } from "../lib/guarded_write.js";
import { ApiError, fetchJson } from "../lib/http.js";
import { readPolicies } from "../lib/policies.js";
import { permitted } from "../lib/session.js";
import { get } from "../lib/store.js";
import { copyButton } from "../parts/copy_as.js";
import { showDialog, showMessage } from "../parts/dialog.js";
import { messageField } from "../parts/message_field.js";
import { notify } from "../parts/notice.js";
import { valueDiff } from "../parts/value_diff.js";
import { confirmWrite } from "../parts/write_dialog.js";

export const ROUTES = "gateway/routes/";
export const CONSUMERS = "gateway/consumers/";

/** @param {HTMLInputElement} input */
const listOf = (input) => input.value.split(/[\s,]+/).filter(Boolean);
/**
 * @param {string} label
 * @param {Element} input
 */
const field = (label, input, hint = "") => h("label", {}, label, hint ? h("span.quiet", {}, ` (${hint})`) : null, input);

/**
 * Return the start of the names that the user may write under a folder, such as a team's "shop."; "" if any will do.
 * @param {string} folder
 */
function ownPrefix(folder) {
  const own = permitted("write").find(({ first, end }) => end && startsWith(first, bytesOf(folder)));
  return own ? (textOf(own.first)?.slice(folder.length) ?? "") : "";
}

/** @param {string} folder */
const nameField = (folder) => h("input", { name: "name", required: true, autofocus: true, value: ownPrefix(folder), pattern: "[^\\s\\/]*[^\\s\\/.]", title: "A name without spaces or slashes" });

/** @param {AbortSignal} signal */
export async function createRoute(signal) {
  const name = nameField(ROUTES);
  const service = h("input", { name: "service", required: true, value: ownPrefix("services/") });
  const host = h("input.mono", { name: "host", placeholder: "shop.example.com" });
  const path = h("input.mono", { name: "path", placeholder: "/api/*" });
  const groups = h("input", { name: "groups", required: true, placeholder: `${ownPrefix(CONSUMERS)}staff` });
  const anyone = h("input", { type: "checkbox", on: { change: () => (groups.disabled = anyone.checked) } });
  const content = [
    field("Name", name),
    field("Service", service),
    field("Host", host, "without a host or a path, the route applies to calls by name"),
    field("Path", path, "optional"),
    field("Allowed groups", groups, "separated by commas"),
    h("label.inline", {}, anyone, "Allow anyone, without credentials"),
  ];
  const run = () => {
    const match = Object.entries({ host: host.value.trim(), path: path.value.trim() }).filter(([, value]) => value);
    const fields = [["service", service.value.trim()], ...(match.length ? match : [["by_name", true]]), ["allow", anyone.checked ? "anyone" : { groups: listOf(groups) }]];
    return newDocument(ROUTES + name.value, fields.map(([key, value]) => `${key}: ${JSON.stringify(value)}\n`).join(""), signal);
  };
  const entry = await showDialog("Create a route", content, [{ text: "Review", run }]);
  if (entry && (await store(entry, null, signal))) notify(`Route ${name.value} created`);
}

/** @param {AbortSignal} signal */
export async function createConsumer(signal) {
  const name = nameField(CONSUMERS);
  const groups = h("input", { name: "groups", placeholder: `${ownPrefix(CONSUMERS)}staff` });
  const details = keyFields();
  const run = async () => {
    const { key, document } = await withNewKey({ groups: listOf(groups), ...details.value() }, signal);
    return { key, entry: await newDocument(CONSUMERS + name.value, document, signal) };
  };
  const created = await showDialog("Create a consumer", [field("Name", name), field("Groups", groups, "separated by commas"), details.element], [{ text: "Review", run }]);
  if (created && (await store(created.entry, null, signal, created.key))) await showKey(name.value, created.key);
}

/**
 * @param {Uint8Array} consumer the consumer's key in the store
 * @param {AbortSignal} signal
 */
export async function addKey(consumer, signal) {
  const name = printable(consumer).slice(CONSUMERS.length);
  const details = keyFields();
  const run = async () => {
    const item = await get(consumer, { signal });
    if (!item) throw new ApiError(404, { title: `The consumer ${name} was deleted` });
    return { item, ...(await withNewKey({ document: toBase64(item.value), ...details.value() }, signal)) };
  };
  const added = await showDialog(`Add a key to ${name}`, [h("p", {}, "Its other keys stay valid."), details.element], [{ text: "Review", run }]);
  if (added && (await store(replacing(consumer, bytesOf(added.document), added.item), added.item.value, signal, added.key))) await showKey(name, added.key);
}

function keyFields() {
  const note = h("input", { name: "note" });
  const expires = h("input", { type: "date", name: "expires" });
  return { element: [field("Note", note, "optional"), field("The key expires", expires, "optional")], value: () => ({ note: note.value, expires: expires.value }) };
}

/**
 * @param {object} json
 * @param {AbortSignal} signal
 */
const withNewKey = (json, signal) => fetchJson("POST", "/ui/convert/consumer-key", { json, signal, reads: true });

/**
 * Return the entry that creates a document. A mistake is thrown, so that the form stays open with its input.
 * @param {string} name
 * @param {string} text
 * @param {AbortSignal} signal
 */
async function newDocument(name, text, signal) {
  const entry = replacing(bytesOf(name), bytesOf(text), null);
  const { rejection } = await planChange(batchOf([entry]), signal);
  if (rejection && !rejection.is_forceable) throw new ApiError(400, { title: "This change is rejected", detail: reasonOf(rejection) });
  if (await get(entry.key, { signal })) throw new ApiError(409, { title: `${name} already exists`, detail: "Choose another name, or open it from the list." });
  return entry;
}

/**
 * Confirm and write a document, and return whether it was written.
 * @param {ReturnType<typeof replacing>} entry
 * @param {Uint8Array | null} before
 * @param {AbortSignal} signal
 * @param {string} apiKey is shown if the user starts a rollout instead, which writes the document later
 */
async function store(entry, before, signal, apiKey = "") {
  const policies = await readPolicies(entry.key, signal);
  const message = messageField(policies.requiresMessage(entry.key));
  const onRollout = () => apiKey && notify(`Store this API key now. It works once the rollout commits: ${apiKey}`, { sticky: true });
  const direct = await confirmWrite([entry], { title: `Save ${printable(entry.key)}?`, content: valueDiff(before, entry.after?.value), label: "Save", message, policies, signal, onRollout });
  if (!direct) return false;
  const { isDone } = await replace(entry, { signal, ...direct });
  if (!isDone) throw new ApiError(409, { title: "Nothing was written", detail: "Another client changed the document. Try again." });
  return true;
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
