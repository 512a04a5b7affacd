// Copying or renaming of all keys under a prefix.

import { bytesOf, equal, printable, toBase64 } from "../../lib/bytes.js";
import { planChange, withLinked } from "../../lib/change.js";
import { fill, h } from "../../lib/dom.js";
import { withSlash } from "../../lib/files/safeguards.js";
import { plural } from "../../lib/format.js";
import { typeIn } from "../../lib/hints.js";
import { ApiError } from "../../lib/http.js";
import { countPrefix } from "../../lib/listing.js";
import { readPolicies } from "../../lib/policies.js";
import { get } from "../../lib/store.js";
import { planNotices } from "../consequences.js";
import { canAccessPrefix, prefixField } from "../prefix.js";
import { planForm } from "../plan_form.js";
import { tally } from "../plan_view.js";
import { previewForm, skippedList } from "./preview.js";

export async function moveKeys({ view, prefix, signal, query, moved, what }) {
  const to = prefixField(query.has("to") ? bytesOf(query.get("to")) : prefix, "Target prefix");
  const overwrite = h("input", { type: "checkbox", name: "overwrite", checked: query.has("overwrite") });
  const unmask = h("input", { type: "checkbox", name: "unmask" });
  const fields = [to.element, h("label.inline", {}, overwrite, "Overwrite existing keys"), h("label.inline", {}, unmask, "Unmask secrets")];
  const { form, preview, refresh } = previewForm(fields, signal, ({ report }) => {
    const target = to.bytes();
    moved({ to: printable(target), overwrite: overwrite.checked ? "yes" : null });
    report("Reading keys");
    return planned({ prefix, target, overwrite: overwrite.checked, unmask: unmask.checked, isRename: what === "rename", signal, refresh });
  });
  fill(view, form, preview);
  if (query.has("to")) await refresh();
}

/** Check whether a prefix is the name of one key, and not that of a folder. */
async function isOneKey(prefix, signal) {
  const folder = withSlash(prefix);
  return !equal(folder, prefix) && !(await countPrefix(folder, { signal })).count && (await get(prefix, { signal })) !== null;
}

/** Check whether a target already has its source's value and type. A rename never has, because it deletes the source. */
const isIdentical = (entry) => withLinked([entry]).every(({ before, after }) => before && after && equal(before.value, after.value) && typeIn(before.hint) === typeIn(after.hint));

/** Check whether a target is a real key, and not the mark of an empty layer; see `_real_keys` in changes/sources/copy.py. */
const isOccupied = ({ key, before }) => Boolean(before) && Boolean(before.value.length || before.hint || !printable(key).endsWith("/"));

async function planned({ overwrite, unmask, isRename, signal, refresh, ...names }) {
  const isFolder = !(await isOneKey(names.prefix, signal));
  const [prefix, target] = [names.prefix, names.target].map((name) => (isFolder ? withSlash(name) : name));
  if (equal(prefix, target)) throw new ApiError(400, { title: "The source and target prefixes are the same", detail: "Enter a different prefix, such as one ending in “-new/”." });
  if (!canAccessPrefix("write", target)) {
    throw new ApiError(403, { title: `No write permission for keys under ${printable(target)}`, detail: "A user with the root role can grant it." });
  }
  // The plan lists every target. One that exists is skipped by leaving it out of the selection.
  const copy = { target: toBase64(target), is_folder: isFolder, move: isRename, overwrite: true };
  const request = { prefix: toBase64(prefix), copy, unmask, all_keys: !prefix.length || !target.length };
  const [plan, policies] = await Promise.all([planChange(request, signal), readPolicies(new Uint8Array(), signal)]);
  const groupOf = (entry) => (isIdentical(entry) ? "identical" : isOccupied(entry) && !overwrite ? "skipped" : "entries");
  const { entries = [], skipped = [], identical = [] } = Object.groupBy(plan.entries, groupOf);
  for (const entry of entries) entry.isOptIn = isOccupied(entry) && policies.isSecret(entry.key, entry.before.value);
  const { selected = [], secrets = [] } = Object.groupBy(entries, ({ isOptIn }) => (isOptIn ? "secrets" : "selected"));
  const summary = [
    selected.length && `Preview: ${tally(selected)}.`,
    identical.length && `${plural(identical.length, "key is", "keys are")} already identical.`,
    secrets.length && `${plural(secrets.length, "existing secret is", "existing secrets are")} overwritten only if selected below.`,
    !entries.length && "Nothing to do.",
  ];
  const about = (chosen) => [
    h("p", {}, h("span.mono", {}, printable(prefix) || "all keys"), " → ", h("span.mono", {}, `${printable(target)}…`)),
    h("p", {}, `${tally(chosen)}.`),
  ];
  return [
    planNotices(plan),
    skippedList(`${plural(skipped.length, "key")} skipped because the new name exists`, skipped.map(({ key, source = key }) => printable(source))),
    h("p", {}, summary.filter(Boolean).join(" ")),
    entries.length ? planForm(entries, { request, signal, verb: isRename ? "Rename" : "Copy", prefix, about, refresh, policies }) : null,
  ];
}
