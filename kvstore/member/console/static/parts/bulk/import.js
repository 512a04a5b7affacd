// Import of keys from exported or hand-written files.

import { bytesOf, concat, equal, printable, startsWith } from "../../lib/bytes.js";
import { fill, h } from "../../lib/dom.js";
import { droppedFiles, readKeys, selectedFiles } from "../../lib/files/collect.js";
import { subjectOf } from "../../lib/files/document.js";
import { checkPruning, withSlash } from "../../lib/files/safeguards.js";
import { count, plural } from "../../lib/format.js";
import { ApiError } from "../../lib/http.js";
import { itemsOf, listUserKeys, nameOf } from "../../lib/listing.js";
import { isMask, isReserved, readPolicies } from "../../lib/policies.js";
import { command } from "../../lib/snippets.js";
import { leaseOf } from "../../lib/guarded_write.js";
import { canAccessPrefix, prefixField } from "../prefix.js";
import { copyAs } from "../copy_as.js";
import { attempt } from "../notice.js";
import { planForm } from "../plan_form.js";
import { tally } from "../plan_view.js";
import { previewForm, skippedList, slashWarning } from "./preview.js";
import { withTypes } from "./types.js";

const PROGRESS_INTERVAL = 500;
const NAMED_KEYS = 5;
const FORMATS = { "": "Detect", yaml: "Nested YAML", json: "Nested JSON", toml: "TOML", env: ".env", properties: "Java properties", value: "One value" };

export async function importKeys({ view, prefix, signal }) {
  const preview = h("div", { "aria-live": "polite" });
  const format = h("select", { name: "format" }, Object.entries(FORMATS).map(([value, label]) => h("option", { value }, label)));
  const formatField = h("label.inline.format", { hidden: true }, "Read the file as", format);
  let chosen = [];
  format.addEventListener("change", () => take(chosen));
  const take = (files) => {
    if (files !== chosen) format.value = "";
    chosen = files;
    // A slow read that was superseded writes to an element that is no longer on the page.
    const container = h("div");
    fill(preview, container);
    return attempt(container, async () => {
      const selected = await files;
      formatField.hidden = selected.length !== 1;
      if (!selected.length) return;
      fill(container, h("p.quiet", {}, "Reading files"));
      const read = await readKeys(selected, prefix, format.value);
      await showRead(container, read, firstTarget(read, prefix), signal);
    });
  };
  const field = (text, more) => {
    const input = h("input.spoken", { type: "file", multiple: true, ...more, on: { change: () => take(selectedFiles(input)) } });
    return h("label.button.inline", {}, text, input);
  };
  const drop = h(
    "div.drop",
    {
      on: {
        dragover: (event) => {
          event.preventDefault();
          drop.classList.add("over");
        },
        dragleave: () => drop.classList.remove("over"),
        drop: (event) => {
          event.preventDefault();
          drop.classList.remove("over");
          take(droppedFiles(event.dataTransfer));
        },
      },
    },
    h("p", {}, "Drop files or a folder here: YAML, JSON, TOML, .env, .properties, an export of Consul or etcdctl, ZIP, TAR, or one file per key."),
    h("div.buttons", {}, field("Choose files"), field("Choose a folder", { webkitdirectory: true })),
  );
  fill(view, drop, copyAs({ kvstore: () => command("apply", [], "DIRECTORY") }), formatField, preview);
}

/** Choose the initial target, which is always under the page's prefix. */
function firstTarget(read, prefix) {
  if (!read.prefix) return withSlash(prefix);
  // An export of another store keeps its key names, as in `kvstore apply`.
  if (read.isPrefixInferred) return startsWith(read.prefix, prefix) ? read.prefix : concat(withSlash(prefix), read.prefix);
  // Without a prefix on the page, the files choose their own.
  return prefix.length ? prefix : read.prefix;
}

/** Show the parsed files and a form for the target prefix. */
function showRead(container, parsed, start, signal) {
  const { markers = [], items = [] } = Object.groupBy(parsed.items, ({ name, value }) => (!value.length && subjectOf(name) !== null ? "markers" : "items"));
  const read = { ...parsed, items, markers };
  const below = prefixField(start, "Target prefix");
  const prune = h("input", { type: "checkbox", name: "prune" });
  // An export of another store does not say which prefix it covers.
  const fields = [below.element, read.isPrefixInferred ? null : h("label.inline", {}, prune, "Delete other keys under this prefix")];
  const { form, preview, refresh } = previewForm(fields, signal, async (progress) => {
    const [target, prunes] = [read.prefix ? below.bytes() : withSlash(below.bytes()), prune.checked];
    if (!canAccessPrefix("write", target)) throw new ApiError(403, { title: `No write permission for all keys under ${printable(target)}`, detail: "Enter a different prefix." });
    const policies = await readPolicies(target, signal);
    const { files, masked, reserved } = classify(read, target, policies);
    const { writes, missing } = await plannedWrites(files, masked, progress);
    const { deletes, kept } = prunes ? await plannedDeletes(read, target, progress.signal) : { deletes: [], kept: [] };
    const { entries, warning } = await withTypes([...writes, ...deletes], { read, files, target, prunes, policies, signal: progress.signal });
    const about = (chosen) => h("p", {}, "Under ", h("strong.mono", {}, printable(target) || "all prefixes"), `: ${tally(chosen)}.`);
    return [
      warning ? h("div.problem.warning", {}, h("strong", {}, "Some types are not recorded"), h("p", {}, warning)) : null,
      slashWarning(target, writes.filter(({ before }) => !before).map(({ key }) => key.subarray(target.length))),
      skippedList(`${plural(kept.length, "key")} not deleted because the file was skipped`, kept.map((key) => printable(key))),
      skippedList(`${plural(reserved.length, "reserved key")} skipped`, reserved.map(({ key }) => printable(key))),
      skippedList(`${plural(masked.length, "masked secret")} skipped`, masked.map((file) => `${printable(file.key)} (${missing.has(file) ? "not created: enter its real value" : "keeps its stored value"})`)),
      summary(entries, files.length - entries.length + deletes.length),
      entries.length ? planForm(entries, { signal, verb: "Import", prefix: target, about, refresh, policies }) : null,
    ];
  });
  const skipped = read.skipped.filter(({ isMetadata }) => !isMetadata).map(({ path, reason }) => `${printable(bytesOf(path))} (${reason})`);
  fill(
    container,
    h("p", {}, `${plural(read.items.length, "key")} in these files.`),
    read.warnings?.length ? h("div.problem.warning", {}, h("strong", {}, "Warnings"), read.warnings.map((text) => h("p", {}, text))) : null,
    skippedList(`Skipped ${plural(skipped.length, "file or folder", "files or folders")}`, skipped.sort()),
    read.skipped.some(({ path }) => /(^|\/)\.git(ignore|\/)$/.test(path)) ? gitWarning() : null,
    form,
    !read.prefix || equal(start, read.prefix) ? null : exportedFrom(read.prefix, () => showRead(container, parsed, read.prefix, signal)),
    preview,
  );
  return refresh();
}

function gitWarning() {
  return h(
    "div.problem.warning",
    {},
    h("strong", {}, "Git's ignore rules are not applied"),
    h("p", {}, "A browser cannot run Git, so ignored files are imported too. Check the preview, or use ", h("code", {}, "kvstore apply"), "."),
  );
}

/** Offer the prefix that the files specify. It may come from another cluster, so it is never applied implicitly. */
function exportedFrom(prefix, use) {
  const label = printable(prefix) || "all keys";
  return h("p", {}, "The file was exported from ", h("strong.mono", {}, label), ". ", h("button", { type: "button", on: { click: use } }, `Import to ${label}`));
}

/** Name the keys, and exclude those that are never written: masks and the reserved namespace. */
function classify({ items, hasMasks }, target, policies) {
  const kindOf = ({ key, value }) => (isReserved(key) ? "reserved" : isMask(value) && (hasMasks || policies.isSecret(key)) ? "masked" : "files");
  const named = items.map(({ name, value }) => ({ key: concat(target, name), value }));
  return { files: [], masked: [], reserved: [], ...Object.groupBy(named, kindOf) };
}

/** Plan the writes that change something; `missing` holds the masked keys that do not exist. */
async function plannedWrites(files, masked, { signal, report }) {
  const missing = new Set();
  const secrets = itemsOf(masked.map(({ key }) => ({ key, revision: 0 })), { signal, keysOnly: true });
  for (const file of masked) if (!(await secrets.next()).value) missing.add(file);
  const existing = itemsOf(files.map(({ key }) => ({ key, revision: 0 })), { signal });
  const entries = [];
  for (const [index, { key, value }] of files.entries()) {
    const now = (await existing.next()).value;
    // Existing keys keep their lease.
    if (!now || !equal(now.value, value)) entries.push({ key, before: now && { revision: now.modRevision }, after: { value, lease: leaseOf(now) } });
    if (index % PROGRESS_INTERVAL === 0) report(`Compared ${count(index)} of ${plural(files.length, "key")}`);
  }
  return { writes: entries, missing };
}

/**
 * Plan the deletion of the keys that have no file; `kept` are those whose file was skipped.
 * @throws {ApiError} the deletion is evidently a mistake
 */
async function plannedDeletes({ items, skipped }, target, signal) {
  const stored = Array.from((await listUserKeys(target, { signal })).keys.values(), (item) => ({ ...item, name: item.key.subarray(target.length) })).filter(({ key }) => subjectOf(key) === null);
  const requested = new Set(items.map(({ name }) => nameOf(name)));
  const { kept, beyond } = await checkPruning(target, items.map(({ name }) => name), stored.map(({ name }) => name), skipped, signal);
  const keptNames = new Set(kept.map((name) => nameOf(name)));
  const isProtected = (name) => keptNames.has(nameOf(name));
  const others = stored.filter(({ name }) => !requested.has(nameOf(name)));
  const deletes = others.filter(({ name }) => !isProtected(name)).map(({ key, revision }) => ({ key, before: { revision }, after: null }));
  if (items.every(({ name }) => isReserved(concat(target, name))) && deletes.length) {
    throw new ApiError(400, {
      title: `There are no keys to import, and ${plural(deletes.length, "key")} would be deleted`,
      detail: "Check that you chose the right files. To delete the keys, use the Delete tab.",
    });
  }
  if (beyond.length) {
    const names = beyond.slice(0, NAMED_KEYS).map((name) => printable(concat(target, name)));
    const more = beyond.length > NAMED_KEYS ? ` and ${count(beyond.length - NAMED_KEYS)} more` : "";
    throw new ApiError(400, {
      title: `The prefix ${printable(target)} has no trailing slash`,
      detail: `This would delete ${names.join(", ")}${more}. Use ${printable(target)}/ instead.`,
    });
  }
  return { deletes, kept: others.filter(({ name }) => isProtected(name)).map(({ key }) => key) };
}

function summary(entries, unchanged) {
  const same = unchanged ? `${plural(unchanged, "key")} ${unchanged === 1 ? "is" : "are"} unchanged. ` : "";
  return h("p", {}, same, entries.length ? `Preview: ${tally(entries)}.` : "Nothing to do.");
}
