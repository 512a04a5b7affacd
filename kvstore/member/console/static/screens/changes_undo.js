// Undoing one revision as a whole, including its keys outside the prefix on the screen.

import { bytesField, fromBase64, printable, startsWith } from "../lib/bytes.js";
import { planChange } from "../lib/change.js";
import { fill, h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { readPolicies } from "../lib/policies.js";
import { wasWritten } from "../lib/revision_feed.js";
import { can } from "../lib/session.js";
import { planNotices } from "../parts/consequences.js";
import { expandButton } from "../parts/disclosure.js";
import { attempt } from "../parts/notice.js";
import { planForm } from "../parts/plan_form.js";
import { tally } from "../parts/plan_view.js";

/** Return the Undo button of a `RevisionFeed` entry and its preview; null if the user cannot undo the entry. */
export function undoAction(entry, context) {
  if (!wasWritten(entry) || !entry.keys.every((change) => can("write", bytesField(change, "key")))) return null;
  const load = () => preview(entry, { ...context, refresh });
  const refresh = () => attempt(action.body, async () => fill(action.body, await load()));
  const action = expandButton("Undo…", load);
  action.body.classList.add("card", "undo");
  return action;
}

async function preview({ revision }, { prefix, signal, refresh }) {
  const request = { revert: { undo: revision } };
  const plan = await planChange(request, signal);
  const folder = fromBase64(plan.prefix ?? "");
  const policies = await readPolicies(folder, signal);
  const outside = plan.entries.filter(({ key }) => !startsWith(key, prefix)).length;
  const about = (chosen) => h("p", {}, `Undo revision ${revision}: ${tally(chosen)}.`);
  return [
    outside ? h("p", {}, `This revision also changed ${plural(outside, "key")} outside ${printable(prefix)}. All its changes are undone together.`) : null,
    planNotices(plan),
    planForm(plan.entries, { request, signal, verb: "Restore", prefix: folder, about, refresh, policies, chooses: false }),
  ];
}
