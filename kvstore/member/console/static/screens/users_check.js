// The permission checker: whether a user has access, and through which role and permission.

import { printable } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { link } from "../lib/router.js";
import { ROOT, checkAccess, describeRange, kindsOf, rangeOf, readRole, readUser } from "../lib/permissions.js";
import { session } from "../lib/session.js";
import { attempt } from "../parts/notice.js";

/** The maximum number of autocomplete suggestions. */
const CHOICE_MAX = 1000;

/**
 * Build the form and its result area.
 * @param {{users: Array<string>, query: URLSearchParams, signal: AbortSignal}} settings
 */
export function permissionChecker({ users, query, signal }) {
  // Only root may read the roles of other users.
  const isOwn = session.current.authentication && !session.current.is_root;
  const names = h("datalist", { id: "user-names" }, users.slice(0, CHOICE_MAX).map((name) => h("option", { value: name })));
  const user = h("input", { name: "user", list: "user-names", required: true, readOnly: isOwn, value: isOwn ? users[0] : (query.get("user") ?? (users.length === 1 ? users[0] : "")) });
  const option = (name, value, content) => h("option", { value, selected: query.get(name) === value }, content);
  const what = h(
    "select",
    { name: "what" },
    option("what", "read", "read"),
    option("what", "write", "write or delete"),
    option("what", "manage", "manage users and members"),
  );
  const scope = h("select", { name: "scope" }, option("scope", "prefix", "all keys with prefix"), option("scope", "key", "the key"));
  const keys = h("input.mono", { name: "keys", value: query.get("keys") ?? "", placeholder: "all keys" });
  const output = h("div", { role: "status" });
  const ofKeys = [h("label", {}, h("span.spoken", {}, "Scope"), scope), h("label.keys-asked", {}, h("span.spoken", {}, "Key or prefix"), keys)];

  const run = async () => {
    const question = { user: user.value, what: what.value, scope: scope.value, keys: keys.value };
    history.replaceState(null, "", link("users", undefined, question));
    await attempt(output, async () => fill(output, await check(question, signal)));
  };
  const adapt = () => {
    for (const label of ofKeys) label.hidden = what.value === "manage";
    keys.required = scope.value === "key" && what.value !== "manage";
  };
  const submit = (event) => {
    event.preventDefault();
    run();
  };
  for (const field of [what, scope]) field.addEventListener("change", adapt);
  adapt();
  if (user.value && query.has("what")) run();
  return h(
    "div",
    {},
    h(
      "form.may",
      { on: { submit } },
      h("label", {}, "Can", user),
      names,
      h("label", {}, h("span.spoken", {}, "Action"), what),
      ofKeys,
      h("button.primary", {}, "Check"),
    ),
    output,
  );
}

async function check({ user, what, scope, keys }, signal) {
  if (!session.current.authentication) {
    return verdict(true, "Yes: authentication is disabled, so every client has full access. Once it is enabled:", await evaluate({ user, what, scope, keys }, signal));
  }
  return evaluate({ user, what, scope, keys }, signal);
}

async function evaluate({ user, what, scope, keys }, signal) {
  const names = await readUser(user, signal);
  if (what === "manage") {
    const yes = names.includes(ROOT);
    return verdict(yes, yes ? "Yes, through the role root." : "No: this requires the root role.");
  }
  const roles = await Promise.all(names.map(async (name) => ({ name, permissions: await readRole(name, signal) })));
  const requested = rangeOf(keys, scope === "prefix");
  const { yes, by, missing } = checkAccess(what, requested, roles);
  if (yes) return verdict(true, "Yes, ", reasons(by));
  if (!names.length) return verdict(false, "No: this user has no roles.");
  const first = by.length ? [" Part of the range is allowed ", reasons(by), ", but not the keys from ", h("code", {}, printable(missing)), " onward."] : null;
  const all = names.length === 1 ? `the role ${names[0]} does not grant` : `none of the roles ${names.join(", ")} grants`;
  return verdict(false, `No: ${all} ${what} access to ${scope === "prefix" ? "all of these keys" : "this key"}.`, first);
}

function reasons(by) {
  return by.map(({ role, permission }, index) => {
    const comma = index ? ", and " : "";
    if (!permission) return `${comma}through the role ${role}, which has full access.`;
    const keys = describeRange(permission);
    return [`${comma}through the role `, h("strong", {}, role), `: ${kindsOf(permission)} ${keys.label} `, keys.text ? h("code", {}, keys.text) : null];
  });
}

const verdict = (yes, ...content) => h(yes ? "div.check-result.yes" : "div.check-result.no", {}, content);
