// Export of the keys under a prefix, for Git or another store.

import { bytesField, bytesOf, concat, fromBase64, printable, toBase64 } from "../../lib/bytes.js";
import { fill, h } from "../../lib/dom.js";
import { writeTar, writeZip } from "../../lib/files/archive.js";
import { DOCUMENT_BYTES_MAX, encodeHints, filesOf, pathsOf, stampOf, writeJson, writeYaml } from "../../lib/files/document.js";
import { count, docsReference, plural, size } from "../../lib/format.js";
import { readHints } from "../../lib/hints.js";
import { ApiError, convert, streamLines } from "../../lib/http.js";
import { listUserKeys, nameOf } from "../../lib/listing.js";
import { MASK, isReserved, readPolicies } from "../../lib/policies.js";
import { command, curl, program, python, shell } from "../../lib/snippets.js";
import { kvPath } from "../../lib/store.js";
import { subjectOf } from "../../lib/type_markers.js";
import { copyAs } from "../copy_as.js";
import { attempt } from "../notice.js";
import { pagedList } from "../paged_list.js";
import { download } from "../value.js";

const BYTES_MAX = 256 * 1024 * 1024;

const FORMATS = {
  zip: {
    title: "ZIP, one file per key",
    // ZIP allows 65,535 files, and two hold metadata.
    most: 65533,
    make: async (document, signal) => writeZip(await filesOf(document, signal)),
  },
  tar: { title: "TAR, one file per key", make: async (document, signal) => writeTar(await filesOf(document, signal)) },
  yaml: { title: "YAML, single file", isDocument: true, make: writeYaml },
  json: { title: "JSON, single file", isDocument: true, make: asJson },
};

export async function exportKeys({ view, prefix, signal, query }) {
  const revision = Number(query.get("revision")) || undefined;
  const listing = await listUserKeys(prefix, { revision, signal });
  const policies = await readPolicies(prefix, signal);
  const stored = Array.from(listing.keys.values()).filter(({ key }) => subjectOf(key) === null);
  const secrets = stored.filter(({ key }) => policies.isSecret(key)).length;
  const reveal = h("input", { type: "checkbox", name: "reveal" });
  // The values are not read yet, so private keys cannot be counted.
  const revealField = h("label.inline", {}, reveal, secrets ? `Reveal ${plural(secrets, "secret")}` : "Reveal private keys");
  const outcome = h("div", { "aria-live": "polite" });
  const options = Object.entries(FORMATS).map(([value, { title, most = Infinity }]) => {
    const fits = listing.keys.size <= most;
    return h("option", { value, disabled: !fits }, title, fits ? "" : ` (up to ${count(most)})`);
  });
  const form = h("select", { name: "form" }, options);
  const names = h("div");
  const showNames = () => (names.hidden = !["zip", "tar"].includes(form.value));
  form.addEventListener("change", showNames);
  const submit = async (event) => {
    event.preventDefault();
    const isRevealed = reveal.checked;
    const isSecret = (key, value) => !isRevealed && policies.isSecret(key, value) && subjectOf(key) === null;
    await attempt(outcome, async () => {
      await policies.refresh();
      await save(outcome, { prefix, revision: listing.revision, isPast: Boolean(revision), number: listing.keys.size, form: form.value, isSecret, policies, signal });
    });
  };
  showNames();
  fill(
    view,
    h("p", {}, `${plural(stored.length, "key")} at revision ${listing.revision}. Load the exported file with `, h("code", {}, "kvstore apply"), " or the Import tab."),
    h("form.line-form", { on: { submit } }, h("label", {}, "Format", form), revealField, h("button.primary", { disabled: !listing.keys.size }, "Save")),
    outcome,
    copyAs(snippets(prefix, revision)),
    names,
  );
  await attempt(names, async () => fill(names, await fileList(prefix, listing.keys, signal)));
}

async function fileList(prefix, keys, signal) {
  const result = Array.from(keys.values(), ({ key }) => ({ key, name: key.subarray(prefix.length) }));
  const located = await pathsOf(result.map(({ name }) => name), signal);
  const paths = new Map(result.map(({ name }, index) => [name, located[index]]));
  const row = ({ key, name }) =>
    h("li", {}, h("span.mono.name", {}, printable(key)), h("span.mono.aside.quiet", {}, paths.get(name) ?? "in .kvstore.yaml"));
  const list = pagedList(row, "File names");
  list.show(result);
  const marks = h(
    "p.quiet",
    {},
    h("code", {}, "%value"),
    " holds the value of a key that has children. Files ending in ",
    h("code", {}, "%exact"),
    " are read byte for byte. ",
    docsReference("docs/reference/files.md#file-names"),
  );
  return [h("h2", {}, "File names"), marks, list.element];
}

async function save(container, { prefix, revision, isPast, number, form, isSecret, policies, signal }) {
  const cancel = new AbortController();
  const progress = h("progress", { max: number, value: 0, "aria-label": "Keys read" });
  const status = h("span", {}, "Reading");
  fill(container, h("div.buttons", {}, progress, status, h("button", { type: "button", on: { click: () => cancel.abort() } }, "Cancel")));
  const both = AbortSignal.any([signal, cancel.signal]);
  try {
    const { items, leases } = await readAll(prefix, revision, both, (done) => {
      progress.value = done;
      fill(status, `${count(done)} of ${plural(number, "key")}`);
    });
    const stored = await readHints(prefix, { revision, signal: both });
    const hints = items.map(({ name }) => ({ name, hint: stored.get(nameOf(concat(prefix, name))) })).filter(({ hint }) => hint);
    const masked = items.filter((item) => isSecret(concat(prefix, item.name), item.value));
    for (const item of masked) item.value = bytesOf(MASK);
    const name = `${printable(prefix).replace(/[^A-Za-z0-9._-]+/g, "-").replace(/^[-.]+|-+$/g, "") || "keys"}.${form}`;
    // An export of the past is meant to undo later changes.
    const stamp = isPast ? "" : await stampOf(prefix, revision, items, both);
    const file = new Blob(await FORMATS[form].make({ prefix, items, hints, hasMasks: masked.length > 0, stamp }, both));
    both.throwIfAborted();
    download(file, name);
    const isConfidential = (key, value) => !isSecret(key, value) && policies.isSecret(key, value);
    const notes = [
      items.some((item) => isConfidential(concat(prefix, item.name), item.value)) && "This file has secrets or private keys, and other users of this computer may be able to read it.",
      masked.length && `${plural(masked.length, "secret is", "secrets are")} masked. Importing this file keeps the stored values.`,
      form === "json" && hints.length && "JSON keeps the types, but not the order or names with slashes. To keep those, export as YAML, ZIP or TAR.",
      leases && `${plural(leases, "key has a lease", "keys have leases")}. Leases are not exported.`,
      FORMATS[form].isDocument && file.size > DOCUMENT_BYTES_MAX && "This file is too large to import in the console. Use “kvstore apply”, or export as ZIP or TAR.",
    ];
    const title = h("strong", {}, `Saved ${plural(items.length, "key")} as ${name}, ${size(file.size)}`);
    fill(container, h("div.problem.done", {}, title, notes.filter(Boolean).map((note) => h("p", {}, note))));
  } catch (error) {
    if (cancel.signal.aborted) fill(container, h("p", {}, "Canceled. Nothing was saved."));
    throw error;
  }
}

async function readAll(prefix, revision, signal, progress) {
  const result = { items: [], leases: 0, bytes: 0 };
  for await (const line of streamLines(kvPath(prefix, { prefix: true, revision }), { signal })) {
    const [key, value] = [bytesField(line, "key"), bytesField(line, "value")];
    if (isReserved(key)) continue;
    result.items.push({ name: key.subarray(prefix.length), value });
    result.bytes += value.length;
    if (line.lease) result.leases += 1;
    if (result.bytes > BYTES_MAX) {
      throw new ApiError(400, {
        title: `The export exceeds the browser limit of ${size(BYTES_MAX)}`,
        detail: `Choose a longer prefix, or use the command line: kvstore export ${shell(prefix)} DIRECTORY`,
      });
    }
    if (result.items.length % 500 === 0) progress(result.items.length);
  }
  return result;
}

async function asJson(document, signal) {
  const names = new Set(document.items.map(({ name }) => toBase64(name)));
  const markers = (await convert("markers", encodeHints(document.hints), signal)).filter((name) => !names.has(name));
  const text = writeJson({ ...document, items: [...document.items, ...markers.map((name) => ({ name: fromBase64(name), value: new Uint8Array() }))] });
  if (text === null) {
    throw new ApiError(400, { title: "Cannot export as JSON", detail: "A key or value is not valid UTF-8. Choose YAML, ZIP or TAR." });
  }
  return [text];
}

function snippets(prefix, revision) {
  const named = revision ? `, revision=${revision}` : "";
  return {
    curl: () => curl("GET", kvPath(prefix, { prefix: true, revision }), { headers: { Accept: "application/x-ndjson" } }),
    kvstore: () => command("export", revision ? [`--rev=${revision}`] : [], prefix, "DIRECTORY"),
    Python: () => program(`for item in db.items(${python(prefix)}${named}):`, "    print(item.key, item.value)"),
  };
}
