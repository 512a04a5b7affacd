// The Compare screen: #/compare/?from=SOURCE&to=TARGET. It shows how two environments differ, and promotes one to the other.
//
// The promoted differences are the engine's plan, and the others are the member's comparison of the merged documents.

import { bytesOf, pathOf, printable, toBase64 } from "../lib/bytes.js";
import { isRunning, planChange } from "../lib/change.js";
import { commonLayers, readDefinedNames, readDefinition, readsFiles } from "../lib/definitions.js";
import { fill, h, loading } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { ApiError } from "../lib/http.js";
import { readPolicies } from "../lib/policies.js";
import { link, navigate } from "../lib/router.js";
import { session } from "../lib/session.js";
import { planNotices, rejectionBox } from "../parts/consequences.js";
import { readOnly } from "../parts/denied.js";
import { attempt, errorBox } from "../parts/notice.js";
import { readExplanation } from "../parts/origins.js";
import { planForm } from "../parts/plan_form.js";
import { tally } from "../parts/plan_view.js";
import { canAccessPrefix } from "../parts/prefix.js";
import { emptyState } from "../parts/table.js";
import { planTable, propertyTable } from "./compare_tables.js";

/** @import { Entry, Message } from "../lib/change.js" */

/**
 * @typedef {object} Environment
 * @property {string} name a service's, or a folder's
 * @property {string} folder its promoted layer
 * @property {string[]} layers those that are merged; empty if it reads files
 * @property {string[]} own those after the promoted layer
 * @property {string} href
 */

export const styles = ["parts/rows.css", "parts/table.css", "screens/service.css"];

const ABOUT = "See how two environments differ, and give the target the source's configuration. Name two services, or two folders such as config/shop-staging/ and config/shop/.";

/**
 * @param {string} from
 * @param {string} to
 */
export const compareLink = (from, to) => link("compare", undefined, { from, to });

/** @param {Message} context see main.js */
export async function open({ view, route, signal, title, guard }) {
  const [from, to] = ["from", "to"].map((name) => route.query.get(name) ?? "");
  const content = h("div", {}, h("p.quiet", {}, ABOUT));
  const names = h("datalist", { id: "service-names" });
  /** @type {string[]} */
  let allowMissing = [];

  /** @param {string[]} missing */
  const show = (missing = allowMissing) => {
    allowMissing = missing;
    const body = h("div");
    fill(content, body);
    return attempt(body, async () => {
      fill(body, loading());
      const [source, target] = await Promise.all([from, to].map((name) => readEnvironment(name, signal)));
      fill(body, await comparison(source, target, { allowMissing, show, signal }));
    });
  };

  guard(isRunning);
  title(from && to ? `Compare ${printable(from)} with ${printable(to)}` : "Compare and promote");
  fill(view, choiceForm(from, to, show), names, content);
  const [defined] = await Promise.all([readDefinedNames(signal), from && to ? show() : null]);
  fill(names, defined.names.map((value) => h("option", { value })));
}

/**
 * @param {string} from
 * @param {string} to
 * @param {() => unknown} refresh
 */
function choiceForm(from, to, refresh) {
  const [source, target] = Object.entries({ from, to }).map(([name, value]) => h("input.mono", { name, value, required: true, list: "service-names" }));
  const isEdited = () => source.value.trim() !== from || target.value.trim() !== to;
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    if (isEdited()) navigate(compareLink(source.value.trim(), target.value.trim()));
    else refresh();
  };
  // This hides the comparison, so that nobody promotes a pair that the fields do not show.
  const input = () => form.classList.toggle("edited", Boolean(from && to) && isEdited());
  const swap = from && to ? h("a.button", { href: compareLink(to, from) }, "Swap") : null;
  const form = h("form.line-form.prefix-form", { on: { submit, input } }, h("label", {}, "Source", source), h("label", {}, "Target", target), h("button", {}, "Compare"), swap);
  return form;
}

/**
 * Resolve a service's name, or a folder.
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Environment>}
 */
async function readEnvironment(name, signal) {
  /** @param {string} detail */
  const problem = (detail) => new ApiError(400, { title: `Cannot compare ${name}`, detail });
  const isFolder = name.includes("/");
  const definition = isFolder ? null : (await readDefinition(name, signal))?.definition;
  if (!isFolder && !definition) throw problem(`No definition that you may read has this name. Check the spelling, or name its folder, such as config/${name}/.`);
  const folder = definition ? definition.promoted : name.replace(/\/?$/, "/");
  if (!folder) throw problem("Its definition has no promoted layer. Choose one with Edit definition on the service's page.");
  if (!canAccessPrefix("read", bytesOf(folder))) throw problem(`That requires read permission on ${folder}.`);
  if (!definition) return { name: folder, folder, layers: [folder], own: [], href: link("keys", bytesOf(folder)) };
  const layers = commonLayers(definition);
  return { name, folder, layers: readsFiles(definition) ? [] : layers, own: layers.slice(layers.indexOf(folder) + 1), href: link("services", bytesOf(name)) };
}

/**
 * @typedef {object} Options
 * @property {string[]} allowMissing
 * @property {(allowMissing?: string[]) => unknown} show compares again
 * @property {AbortSignal} signal
 */

/**
 * @param {Environment} source
 * @param {Environment} target
 * @param {Options} options
 */
async function comparison(source, target, options) {
  const { allowMissing, signal } = options;
  const request = { prefix: toBase64(bytesOf(target.folder)), promote: { source: toBase64(bytesOf(source.folder)), allow_missing: allowMissing.map((name) => toBase64(bytesOf(name))) } };
  /** @type {Message} */
  const plan = await planChange(request, signal).catch((error) => {
    // The differences are still worth showing.
    if (![400, 403, 409].includes(error.status)) throw error;
    return { entries: [], error };
  });
  const { differences, note } = await readDifferences(plan, source, target, signal);
  const changes = planTable(plan.entries, maskedKeys(plan, differences, source, target), source, target);
  const promotion = plan.error ? obstacle(plan.error, target, options) : await promotionView({ plan, request, changes }, source, target, options);
  const others = remaining(differences, plan.entries, source, target);
  const rest = note ?? (others.length ? propertyTable(others, source, target) : h("p.quiet", {}, "None."));
  return [
    h("section", { "aria-label": "Promotion" }, h("h2", {}, `Promote to ${printable(target.name)}`), promotion),
    h("section", { "aria-label": "Other differences" }, h("h2", {}, plan.error ? "Differences" : "Differences that are not promoted"), rest),
  ];
}

/**
 * @param {{plan: Message, request: Message, changes: Element}} dryRun with the table of its changes
 * @param {Environment} source
 * @param {Environment} target
 * @param {Options} options
 */
async function promotionView({ plan, request: planned, changes }, source, target, { allowMissing, show, signal }) {
  const notes = [planNotices(plan), allowMissing.length ? h("p", {}, `The target does not need ${printable(allowMissing.join(", "))}.`) : null];
  if (!plan.entries.length) return [notes, emptyState(h("p", {}, `Nothing to promote: ${printable(target.folder)} already has the promoted values of ${printable(source.folder)}.`))];
  const prefix = bytesOf(target.folder);
  const policies = await readPolicies(prefix, signal);
  if (!canAccessPrefix("write", prefix)) return [writeNote(target), notes, changes];
  // Later edits of the source are not in the plan that was shown.
  const request = { ...planned, promote: { ...planned.promote, revision: plan.base_revision } };
  /** @param {Entry[]} entries */
  const about = (entries) => h("p", {}, `${printable(target.name)} gets the configuration of ${printable(source.name)}: ${tally(entries)}.`);
  const preview = { element: changes, chosen: () => plan.entries };
  return [notes, rejectionBox(plan.rejection), planForm(plan.entries, { request, signal, verb: "Promote", prefix, about, refresh: () => show(), policies, preview })];
}

/** @param {Environment} target */
const writeNote = ({ folder }) => (/** @type {Message | null} */ (session.current)?.read_only ? readOnly() : h("p.quiet", {}, `Promoting requires write permission on ${printable(folder)}.`));

/**
 * Explain why the engine has no plan, and offer the next steps.
 * @param {Message} error
 * @param {Environment} target
 * @param {Options} options
 */
function obstacle(error, target, { allowMissing, show }) {
  const reason = error.detail || error.message;
  if (error.kind === "permission_denied") return h("p.quiet", {}, sentence(reason));
  const box = errorBox({ message: "Nothing can be promoted yet", detail: sentence(reason.replace(/^nothing was written: /, "")) });
  if (error.kind !== "missing_values") return box;
  const input = h("input.mono", { name: "allow-missing", value: allowMissing.join(", "), placeholder: "Their names, separated by commas" });
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    show(input.value.split(",").map((/** @type {string} */ name) => name.trim()).filter(Boolean));
  };
  const links = target.own.filter((layer) => canAccessPrefix("write", bytesOf(layer))).map((layer) => h("a.button", { href: link(target.layers.length ? "document" : "keys", bytesOf(layer), { service: target.name }) }, `Edit ${printable(layer)}`));
  return [box, h("div.buttons", {}, links), h("form.line-form", { on: { submit } }, h("label", {}, "Values that the target does not need", input), h("button", {}, "Continue"))];
}

/**
 * Compare the merged documents at the revision of the plan.
 * @param {Message} plan
 * @param {Environment} source
 * @param {Environment} target
 * @param {AbortSignal} signal
 * @returns {Promise<{differences: Message[], note?: Element}>} the note explains why they are unknown
 */
async function readDifferences({ base_revision: revision }, source, target, signal) {
  /** @param {string} text */
  const unknown = (text) => ({ differences: [], note: h("p.quiet", {}, text) });
  if (!source.layers.length || !target.layers.length) return unknown("The other layers of a service that reads files are not compared.");
  // Without all layers, it is unknown which values are in effect.
  const hidden = new Set([...source.layers, ...target.layers].filter((layer) => !canAccessPrefix("read", bytesOf(layer))));
  if (hidden.size) return unknown(`Comparing the other layers requires read permission on ${printable([...hidden].join(", "))}.`);
  /** @type {(name: string, layers: string[]) => string[]} */
  const parameters = (name, layers) => layers.map((layer) => `${name}=${pathOf(bytesOf(layer))}`);
  const query = [...parameters("prefix", source.layers), ...parameters("against", target.layers), revision ? `explain&revision=${revision}` : "explain"];
  try {
    return await readExplanation(`/v1/config?${query.join("&")}`, signal);
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    return { differences: [], note: errorBox(error) };
  }
}

/**
 * Return the differences that a plan does not remove.
 * @param {Message[]} differences
 * @param {Entry[]} entries
 * @param {Environment} source
 * @param {Environment} target
 */
function remaining(differences, entries, source, target) {
  const decoder = new TextDecoder();
  const planned = new Set(entries.map(({ key }) => decoder.decode(key).slice(target.folder.length)));
  /** @type {(side: Message | undefined, environment: Environment) => boolean} */
  const isPlanned = (side, { folder }) => Boolean(side?.key.startsWith(folder) && planned.has(side.key.slice(folder.length)));
  /** @type {(side: Message | undefined, environment: Environment) => boolean} */
  const isOwn = (side, { own }) => own.some((layer) => side?.key.startsWith(layer));
  return differences.filter(({ first, against }) => isOwn(first, source) || isOwn(against, target) || !(isPlanned(first, source) || isPlanned(against, target)));
}

/**
 * Return the target's keys, in base64, whose values the comparison masks. A plan omits the keys that are secret, but not
 * those of a property that is secret in another layer.
 * @param {Message} plan
 * @param {Message[]} differences
 * @param {Environment} source
 * @param {Environment} target
 */
function maskedKeys({ unmasked_keys: unmasked = [] }, differences, source, target) {
  const origins = differences.flatMap(({ first, against }) => [first, against]).filter((side) => side?.masked).flatMap((side) => [side, ...side.overrides]);
  const keys = origins.map(({ key }) => (key.startsWith(source.folder) ? target.folder + key.slice(source.folder.length) : key));
  return new Set([...unmasked, ...keys.map((key) => toBase64(bytesOf(key)))]);
}
