// Undoing one revision. Later changes are kept, as with `git revert`.

import { bytesField, equal, printable } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { leaseOf } from "../lib/guarded_write.js";
import { hintChange, hintOf } from "../lib/hints.js";
import { versionsAround } from "../lib/history.js";
import { wasWritten } from "../lib/revision_feed.js";
import { link } from "../lib/router.js";
import { can } from "../lib/session.js";
import { get } from "../lib/store.js";
import { withoutMarkers } from "../lib/type_markers.js";
import { expandButton } from "../parts/disclosure.js";
import { attempt, warningBox } from "../parts/notice.js";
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

async function preview({ revision, keys, omitted_keys: omitted }, context) {
  if (omitted) {
    const restore = h("a", { href: link("past", context.prefix, { revision: revision - 1 }) }, `Restore revision ${revision - 1}`);
    return h("p", {}, `This revision changed ${plural(keys.length + omitted, "key")}, which is too many to undo here. `, restore, " instead, and deselect the later changes that you want to keep.");
  }
  const planned = await Promise.all(keys.map((change) => reversal(change, revision, context.signal)));
  const warnings = planned.filter(({ isSuperseded }) => isSuperseded).map(({ key }) => `${printable(key)} has changed again since, and keeps its current state.`);
  const entries = withoutMarkers(planned.filter(({ isSuperseded }) => !isSuperseded));
  const about = (chosen) => h("p", {}, `Undo revision ${revision}: ${tally(chosen)}.`);
  return [warningBox(warnings), entries.length ? planForm(entries, { ...context, verb: "Restore", about }) : h("p", {}, "Nothing is left to undo.")];
}

/** Return the plan entry that reverses the change to one key. */
async function reversal(change, revision, signal) {
  const key = bytesField(change, "key");
  const [[previous, written], current] = await Promise.all([versionsAround(change, revision, signal), get(key, { signal })]);
  return {
    key,
    before: current && { revision: current.modRevision },
    after: previous && { value: previous.value, hint: hintOf(previous), lease: leaseOf(current) },
    note: previous && written ? hintChange(hintOf(written), hintOf(previous), false) : "",
    // Comparing values rather than revisions lets the user undo several changes in turn.
    isSuperseded: written && current ? !equal(written.value, current.value) : written !== current,
  };
}
