// The Tokens screen: service tokens with their expiry and last use.

import { bytesField, printable } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count, duration, formatTime, plural } from "../lib/format.js";
import { fetchJson } from "../lib/http.js";
import { describeRange } from "../lib/permissions.js";
import { session, teams } from "../lib/session.js";
import { command, curl } from "../lib/snippets.js";
import { copyAs } from "../parts/copy_as.js";
import { attempt } from "../parts/notice.js";
import { relativeTime, updateRelativeTimes } from "../parts/relative_time.js";
import { emptyState, table } from "../parts/table.js";
import { createToken, revokeToken, rotateToken } from "./tokens_edit.js";

export const styles = ["parts/table.css", "screens/users.css"];

const SHOWN = 200;
/** As in `kvstore doctor`. */
const WARNING_SECONDS = 14 * 86400;

export async function open({ view, route, signal, title, shortcut }) {
  title("Service tokens");
  const { authentication, is_root: root, read_only: readOnly } = session.current;
  const isRestricted = authentication && !root;
  if (isRestricted && !teams().length) {
    fill(view, emptyState(h("p", {}, "Only root and a team's admins can view and manage tokens.")));
    return;
  }
  let tokens = [];
  const list = table("Tokens", ["Token", "Access", "Expires", "Last used", ""]);
  const failure = h("div");
  const more = h("p.quiet");
  const filter = h("input", { type: "search", name: "filter", placeholder: "Filter by name" });
  const read = async () => {
    ({ tokens } = await fetchJson("GET", "/v1/tokens", { signal }));
    show();
  };
  // A failed change may still have been applied, so the list is read again in any case.
  const run = !readOnly && ((work) => attempt(failure, () => work().finally(read)));
  const show = () => {
    const matching = tokens.filter(({ name }) => name.includes(filter.value));
    list.show(matching.slice(0, SHOWN).map((token) => tokenRow(token, run)));
    fill(more, remainder(matching.length, tokens.length));
  };
  filter.addEventListener("input", show);
  shortcut("i", "find a token", () => filter.focus());
  if (run) shortcut("a", "create a token", () => run(createToken));
  const snippets = { curl: curl("GET", "/v1/tokens"), kvstore: command("token list", []) };
  const create = run ? h("button", { type: "button", on: { click: () => run(createToken) } }, "Create a token…") : null;
  fill(
    view,
    authentication ? null : h("p.quiet", {}, "Authentication is disabled, so clients need no token."),
    isRestricted ? h("p.quiet", {}, "These are the tokens that your team created.") : null,
    failure,
    h("div.toolbar", {}, h("label", {}, "Find ", filter), h("div.end", {}, create, copyAs(snippets))),
    list.element,
    more,
  );
  updateRelativeTimes(view, signal);
  await read();
  const service = route.query.get("service");
  if (run && service) run(() => createToken(service));
}

function remainder(matching, all) {
  if (!all) return "There are no tokens. A token gives a service access without a password.";
  if (!matching) return "No matching tokens.";
  return matching > SHOWN ? `${count(matching - SHOWN)} more of ${plural(matching, "token")}; filter by name to see them` : null;
}

const secondsUntil = (time) => (new Date(time) - Date.now()) / 1000;
const lastUse = (time) => (time ? relativeTime(time) : h("span.quiet", {}, "not seen"));

function expiry(time) {
  if (!time) return h("span.quiet", {}, "never");
  const seconds = secondsUntil(time);
  const text = h("time", { datetime: time, title: formatTime(time) }, seconds > 0 ? `in ${duration(seconds)}` : `expired ${duration(-seconds)} ago`);
  return seconds < WARNING_SECONDS ? h("span.lamp.warning", {}, text) : text;
}

function describePermission(permission) {
  const { label, text } = describeRange({ key: bytesField(permission, "key"), end: bytesField(permission, "range_end") });
  return `${permission.type} ${text || label}`;
}

function tokenRow(token, run) {
  const { name, roles, expires, overlap_ends: overlapEnds } = token;
  const access = roles.length ? roles : (token.permissions ?? []).map(describePermission);
  const hasOld = overlapEnds && secondsUntil(overlapEnds) > 0;
  const button = (kind, verb, work) => h(kind, { type: "button", "aria-label": `${verb} the token ${printable(name)}`, on: { click: () => run(() => work(token)) } }, `${verb}…`);
  return {
    id: name,
    signature: JSON.stringify([token, hasOld]),
    cells: () => [
      h("strong", {}, printable(name)),
      access.length ? access.map((text) => h("span.tag", {}, printable(text))) : h("span.quiet", {}, "none"),
      [expiry(expires), hasOld ? h("div.quiet", {}, "old secret: ", expiry(overlapEnds)) : null],
      [lastUse(token.last_used), hasOld ? h("div.quiet", {}, "old secret: ", lastUse(token.old_last_used)) : null],
      run ? h("div.actions", {}, button("button.small", "Rotate", rotateToken), button("button.small.danger", "Revoke", revokeToken)) : null,
    ],
  };
}
