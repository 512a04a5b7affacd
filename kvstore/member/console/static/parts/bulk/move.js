// Copying or renaming of all keys under a prefix.

import { bytesOf, concat, equal, printable } from "../../lib/bytes.js";
import { fill, h } from "../../lib/dom.js";
import { plural } from "../../lib/format.js";
import { hintChange, readHints } from "../../lib/hints.js";
import { ApiError } from "../../lib/http.js";
import { itemsOf, listUserKeys, nameOf } from "../../lib/listing.js";
import { readPolicies } from "../../lib/policies.js";
import { subjectOf, withoutMarkers } from "../../lib/type_markers.js";
import { consequences, keyChanges } from "../consequences.js";
import { canAccessPrefix, prefixField } from "../prefix.js";
import { planForm } from "../plan_form.js";
import { tally } from "../plan_view.js";
import { previewForm, skippedList, slashWarning } from "./preview.js";

const SLASH = 0x2f;

export async function moveKeys({ view, prefix, signal, query, moved, what }) {
  const to = prefixField(query.has("to") ? bytesOf(query.get("to")) : prefix, "Target prefix");
  const overwrite = h("input", { type: "checkbox", name: "overwrite", checked: query.has("overwrite") });
  const fields = [to.element, h("label.inline", {}, overwrite, "Overwrite existing keys")];
  const { form, preview, refresh } = previewForm(fields, signal, ({ report }) => {
    const target = to.bytes();
    moved({ to: printable(target), overwrite: overwrite.checked ? "yes" : null });
    report("Reading keys");
    return planned({ prefix, target, overwrite: overwrite.checked, isRename: what === "rename", signal, refresh });
  });
  fill(view, form, preview);
  if (query.has("to")) await refresh();
}

async function planned({ prefix, target, overwrite, isRename, signal, refresh }) {
  if (equal(prefix, target)) throw new ApiError(400, { title: "The source and target prefixes are the same", detail: "Enter a different prefix, such as one ending in “-new/”." });
  if (!canAccessPrefix("write", target)) {
    throw new ApiError(403, { title: `No write permission for keys under ${printable(target)}`, detail: "A user with the root role can grant it." });
  }
  const { revision, keys } = await listUserKeys(prefix, { signal });
  if (!keys.size) return h("p", {}, "No keys found.");
  const moves = Array.from(keys.values(), ({ key, revision: changed }) => ({ from: { key, revision: changed }, key: concat(target, key.subarray(prefix.length)) }));
  const crossing = moves.find(({ key }) => keys.has(nameOf(key)));
  if (crossing) {
    throw new ApiError(400, {
      title: `${printable(crossing.key)} is both a source and a target`,
      detail: "It would be overwritten before it is read. Choose a different prefix, or use a temporary one.",
    });
  }
  if (moves.some(({ key }) => !key.length)) throw new ApiError(400, { title: "A key would be empty", detail: "Enter a target prefix." });
  const hints = await readHints(prefix, { revision, signal });
  const [copies, skipped] = [[], []];
  const existing = itemsOf(moves.map(({ key }) => ({ key, revision: 0 })), { signal, keysOnly: true });
  for (const { from, key } of moves) {
    const now = (await existing.next()).value;
    if (now && !overwrite) {
      skipped.push(printable(from.key));
      continue;
    }
    const { bytes, hint } = hints.get(nameOf(from.key)) ?? {};
    const after = { source: { key: from.key, revision }, keepsLease: isRename, bytes, hint };
    copies.push({ key, before: now && { revision: now.modRevision }, after, removes: isRename ? from : undefined });
  }
  // The type marker of a skipped key would change the type of the existing one.
  const copied = new Set(copies.map(({ key }) => nameOf(key)));
  const kept = new Set(moves.map(({ key }) => nameOf(key)).filter((name) => !copied.has(name)));
  const entries = withoutMarkers(copies.filter(({ key }) => !kept.has(subjectOf(key))));
  await replaceTypes(entries, target, signal);
  const about = (chosen) => [
    h("p", {}, h("span.mono", {}, printable(prefix) || "all keys"), " → ", h("span.mono", {}, `${printable(target)}…`)),
    h("p", {}, `${tally(chosen)}.`),
  ];
  const policies = await readPolicies(new Uint8Array(), signal);
  const form = entries.length ? planForm(entries, { signal, verb: isRename ? "Rename" : "Copy", about, refresh, policies }) : null;
  return [
    prefix.at(-1) === SLASH ? slashWarning(target, entries.map(({ key }) => key.subarray(target.length))) : null,
    consequences(keyChanges(entries)).element,
    skippedList(`${plural(skipped.length, "key")} skipped because the new name exists`, skipped),
    summary(entries, isRename),
    form,
  ];
}

/** Note the overwritten keys whose type changes, and delete their type markers, which would override the new type. */
async function replaceTypes(entries, target, signal) {
  const overwritten = new Map(entries.filter(({ before }) => before).map((entry) => [nameOf(entry.key), entry]));
  if (!overwritten.size) return;
  const { revision, keys } = await listUserKeys(target, { signal });
  const hints = await readHints(target, { revision, signal });
  for (const [name, entry] of overwritten) entry.note = hintChange(hints.get(name)?.hint, entry.after.hint, false);
  for (const [name, stored] of keys) {
    const owner = overwritten.get(subjectOf(stored.key));
    if (owner && !overwritten.has(name)) (owner.markers ??= []).push({ key: stored.key, before: stored, after: null });
  }
}

function summary(entries, isRename) {
  const parts = [entries.length ? `Preview: ${tally(entries)}.` : "Nothing to do."];
  if (!isRename) parts.push("Leases are not copied.");
  return h("p", {}, parts.join(" "));
}
