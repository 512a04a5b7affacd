// Import of keys from exported or hand-written files.

import { concat, equal, printable, startsWith } from "../../lib/bytes.js";
import { planChange } from "../../lib/change.js";
import { fill, h } from "../../lib/dom.js";
import { droppedFiles, readKeys, selectedFiles } from "../../lib/files/collect.js";
import { importRequest } from "../../lib/files/import_plan.js";
import { withSlash } from "../../lib/files/safeguards.js";
import { plural } from "../../lib/format.js";
import { ApiError } from "../../lib/http.js";
import { isMask, isReserved, readPolicies } from "../../lib/policies.js";
import { command } from "../../lib/snippets.js";
import { subjectOf } from "../../lib/type_markers.js";
import { canAccessPrefix, prefixField } from "../prefix.js";
import { planNotices } from "../consequences.js";
import { copyAs } from "../copy_as.js";
import { attempt, warningBox } from "../notice.js";
import { planForm } from "../plan_form.js";
import { tally } from "../plan_view.js";
import { previewForm } from "./preview.js";

const FORMATS = { "": "Detect", yaml: "Nested YAML", json: "Nested JSON", toml: "TOML", ini: "INI", dotenv: ".env", env: "Shell variables", properties: "Java properties", value: "One value" };
/** By WHATWG label. A wrong guess would alter the values, so the user chooses. */
const ENCODINGS = {
  "": "UTF-8",
  "windows-1252": "Western (Latin-1, Windows-1252)",
  "iso-8859-15": "Western (ISO-8859-15)",
  "windows-1250": "Central European (Windows-1250)",
  "iso-8859-2": "Central European (ISO-8859-2)",
  "windows-1257": "Baltic (Windows-1257)",
  "windows-1251": "Cyrillic (Windows-1251)",
  "koi8-r": "Cyrillic (KOI8-R)",
  "windows-1253": "Greek (Windows-1253)",
  "windows-1254": "Turkish (Windows-1254)",
  "windows-1255": "Hebrew (Windows-1255)",
  "windows-1256": "Arabic (Windows-1256)",
  gb18030: "Chinese (GB18030, GBK)",
  big5: "Chinese (Big5)",
  shift_jis: "Japanese (Shift_JIS)",
  "euc-jp": "Japanese (EUC-JP)",
  "euc-kr": "Korean (EUC-KR)",
  "utf-16le": "UTF-16, little-endian",
  "utf-16be": "UTF-16, big-endian",
};

const select = (name, labels) => h("select", { name }, Object.entries(labels).map(([value, label]) => h("option", { value }, label)));

export async function importKeys({ view, prefix, signal }) {
  const preview = h("div", { "aria-live": "polite" });
  const format = select("format", FORMATS);
  const formatField = h("label.inline.format", { hidden: true }, "Read the file as", format);
  const encoding = select("encoding", ENCODINGS);
  const encodingField = h("label.inline.format", { hidden: true }, "Encoding", encoding);
  const profile = h("select", { name: "profile" });
  const profileField = h("label.inline.format", { hidden: true }, "Profile", profile);
  const offerProfiles = (names) => {
    fill(profile, h("option", { value: "" }, "Choose…"), names.map((name) => h("option", { value: name }, printable(name))));
    profileField.hidden = !names.length;
  };
  let chosen = [];
  profile.addEventListener("change", () => take(chosen, profile.value));
  for (const each of [format, encoding]) each.addEventListener("change", () => take(chosen));
  const take = (files, profileName = "") => {
    if (files !== chosen) {
      format.value = encoding.value = "";
      encodingField.hidden = true;
    }
    if (!profileName) offerProfiles([]);
    chosen = files;
    // A slow read that was superseded writes to an element that is no longer on the page.
    const container = h("div");
    fill(preview, container);
    return attempt(container, async () => {
      const selected = await files;
      formatField.hidden = selected.length !== 1;
      if (!selected.length) return;
      fill(container, h("p.quiet", {}, "Reading files"));
      const read = await readKeys(selected, prefix, { format: format.value, profile: profileName, encoding: encoding.value }).catch((error) => {
        if (!container.isConnected) throw error;
        if (error.needsEncoding && selected.length === 1) {
          encodingField.hidden = false;
          throw new ApiError(400, { title: "Choose the file's encoding", detail: `${error.detail}, or select its encoding above.` });
        }
        if (!error.profiles) throw error;
        offerProfiles(error.profiles);
        throw new ApiError(400, { title: "The file has several documents", detail: `Choose one of its profiles: ${printable(error.profiles.join(", "))}.` });
      });
      await showRead(container, read, firstTarget(read, prefix), signal);
    });
  };
  const field = (text, more) => {
    const change = () => {
      take(selectedFiles(input));
      // Otherwise, choosing the same file after correcting it would fire no event.
      input.value = "";
    };
    const input = h("input.spoken", { type: "file", multiple: true, ...more, on: { change } });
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
    h("p", {}, "Drop files or a folder here: YAML, JSON, TOML, INI, .env, .properties, an export of Consul or etcdctl, ZIP, TAR, or one file per key."),
    h("div.buttons", {}, field("Choose files"), field("Choose a folder", { webkitdirectory: true })),
  );
  fill(view, drop, copyAs({ kvstore: () => command("apply", [], "DIRECTORY") }), formatField, encodingField, profileField, preview);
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
function showRead(container, read, start, signal) {
  const items = read.items.filter(({ name, value }) => value.length || subjectOf(name) === null);
  const below = prefixField(start, "Target prefix");
  const prune = h("input", { type: "checkbox", name: "prune" });
  // An export of another store does not say which prefix it covers.
  const fields = [below.element, read.isPrefixInferred ? null : h("label.inline", {}, prune, "Delete other keys under this prefix")];
  const { form, preview, refresh } = previewForm(fields, signal, async (progress) => {
    const [target, prunes] = [read.prefix ? below.bytes() : withSlash(below.bytes()), prune.checked];
    if (!canAccessPrefix("write", target)) throw new ApiError(403, { title: `No write permission for all keys under ${printable(target)}`, detail: "Enter a different prefix." });
    const policies = await readPolicies(target, signal);
    progress.report("Comparing with the stored keys");
    const request = importRequest(read, target, { prunes });
    const plan = await planChange(request, progress.signal);
    const { entries } = plan;
    if (plan.is_emptying) {
      const title = `There are no keys to import, and ${plural(entries.length, "key")} would be deleted`;
      throw new ApiError(400, { title, detail: "Check that you chose the right files. To delete the keys, use the Delete tab." });
    }
    const compared = items.filter(({ name, value }) => !isReserved(concat(target, name)) && !(read.hasMasks && isMask(value)));
    const about = (chosen) => h("p", {}, "Under ", h("strong.mono", {}, printable(target) || "all prefixes"), `: ${tally(chosen)}.`);
    return [
      planNotices(plan),
      summary(entries, compared.length - entries.filter(({ after }) => after).length),
      entries.length ? planForm(entries, { request, signal, verb: "Import", prefix: target, about, refresh, policies }) : null,
    ];
  });
  fill(
    container,
    h("p", {}, `${plural(items.length, "key")} in these files.`),
    warningBox(read.warnings ?? []),
    read.skipped.some(({ path }) => /(^|\/)\.git(ignore|\/)$/.test(path)) ? gitWarning() : null,
    form,
    !read.prefix || equal(start, read.prefix) ? null : exportedFrom(read.prefix, () => showRead(container, read, read.prefix, signal)),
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

function summary(entries, unchanged) {
  const same = unchanged > 0 ? `${plural(unchanged, "key")} ${unchanged === 1 ? "is" : "are"} unchanged. ` : "";
  return h("p", {}, same, entries.length ? `Preview: ${tally(entries)}.` : "Nothing to do.");
}
