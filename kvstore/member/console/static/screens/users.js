// The Users screen: users, roles and permissions.

import { printable } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { command, curl } from "../lib/snippets.js";
import { ROOT, auth, describeRange, kindsOf, readAccounts, readRole, readUser } from "../lib/permissions.js";
import { isRoot, session } from "../lib/session.js";
import { copyAs } from "../parts/copy_as.js";
import { attempt } from "../parts/notice.js";
import { emptyState, table } from "../parts/table.js";
import { permissionChecker } from "./users_check.js";
import * as edit from "./users_edit.js";

export const styles = ["parts/table.css", "screens/users.css"];

/** The maximum number of users, and of roles, to show, which is the limit of one `readAccounts`. */
const SHOWN = 100;

export async function open(context) {
  const { authentication, is_root: root } = session.current;
  await (authentication && !root ? openOwn(context) : openAll(context));
}

// --- A non-root user's own roles ---- ----------------------------------------------------------

async function openOwn({ view, route, signal, title }) {
  const { user } = session.current;
  title(`Permissions of ${printable(user)}`);
  const names = await readUser(user, signal);
  const roles = await Promise.all(names.map(async (name) => ({ name, permissions: await readRole(name, signal) })));
  const list = roles.map(({ name, permissions }) => [h("h3", {}, "Role ", printable(name)), permissionList(permissions)]);
  fill(
    view,
    edit.ownPasswordCard(),
    h("section.card", {}, permissionChecker({ users: [user], query: route.query, signal })),
    names.length ? list : emptyState(h("p", {}, "You have no roles, so you cannot access any keys. A user with the root role can grant you one.")),
    h("p.quiet", {}, "Only users with the root role can view and manage other users."),
  );
}

function permissionList(permissions, revoke = null) {
  if (!permissions.length) return h("p.quiet.permissions-none", {}, "no permissions");
  return h(
    "ul.permissions",
    {},
    permissions.map((permission) => {
      const keys = describeRange(permission);
      const label = `${kindsOf(permission)} ${keys.label} ${keys.text}`;
      return h(
        "li",
        {},
        h("span", {}, h("strong", {}, kindsOf(permission)), ` ${keys.label} `, keys.text ? h("code", {}, keys.text) : null),
        revoke ? h("button.plain", { type: "button", "aria-label": `Revoke: ${label}`, on: { click: () => revoke(permission) } }, "×") : null,
      );
    }),
  );
}

// --- All users and roles -----------------------------------------------------------------------

async function openAll({ view, route, signal, title, shortcut }) {
  title("Users and roles");
  const state = { users: [], roles: [] };
  const users = table("Users", ["User", "Roles", ""]);
  const roles = table("Roles", ["Role", "Permissions", ""]);
  const failure = h("div");
  const moreUsers = h("p.quiet");
  const moreRoles = h("p.quiet");
  const may = h("section.card", { "aria-label": "Check permissions" });
  const filter = h("input", { type: "search", name: "filter", placeholder: "Filter by name" });

  // Only root can make changes here.
  const run = isRoot() && ((work) => attempt(failure, async () => (await work()) !== false && read()));
  const read = async () => {
    const [{ users: userNames = [] }, { roles: roleNames = [] }] = await Promise.all([
      auth("user/list", {}, { signal, reads: true }),
      auth("role/list", {}, { signal, reads: true }),
    ]);
    Object.assign(state, { users: userNames, roles: roleNames });
    await show();
  };
  // Only the latest response is shown, because an earlier one may be for another filter.
  let latest = null;
  const show = async () => {
    const requested = (names) => names.filter((name) => name.includes(filter.value));
    const [userNames, roleNames] = [requested(state.users), requested(state.roles)];
    const shown = { users: userNames.slice(0, SHOWN), roles: roleNames.slice(0, SHOWN) };
    latest = shown;
    const details = await readAccounts(shown, signal);
    if (latest !== shown) return;
    users.show(shown.users.map((name, index) => userRow(name, details.users[index], run, state)));
    roles.show(shown.roles.map((name, index) => roleRow(name, details.roles[index], run)));
    fill(moreUsers, left(userNames, state.users, "user"));
    fill(moreRoles, left(roleNames, state.roles, "role"));
    if (!may.firstChild) fill(may, permissionChecker({ users: state.users, query: route.query, signal }));
  };
  const add = (kind, work) => run && h("button", { type: "button", on: { click: () => run(() => work(state)) } }, `Add a ${kind}…`);
  filter.addEventListener("input", () => attempt(failure, show));
  shortcut("i", "find a user or role", () => filter.focus());
  if (run) shortcut("a", "add a user", () => run(() => edit.addUser(state)));
  fill(
    view,
    edit.authCard(state),
    edit.ownPasswordCard(),
    may,
    failure,
    h("div.toolbar", {}, h("label", {}, "Find ", filter), h("div.end", {}, copyAs(snippets()))),
    h("section", { "aria-labelledby": "users" }, h("div.heading", {}, h("h2", { id: "users" }, "Users"), add("user", edit.addUser)), users.element, moreUsers),
    h("section", { "aria-labelledby": "roles" }, h("div.heading", {}, h("h2", { id: "roles" }, "Roles"), add("role", edit.addRole)), roles.element, moreRoles),
  );
  await read();
}

function snippets() {
  return {
    curl: curl("POST", "/v3/auth/user/list", { body: "{}" }),
    "kvstore: users": command("user list", []),
    "kvstore: roles": command("role list", []),
  };
}

function left(requested, all, what) {
  if (!all.length) return `There are no ${what}s.`;
  if (!requested.length) return `No matching ${what}s.`;
  const more = requested.length - SHOWN;
  return more > 0 ? `${count(more)} more of ${plural(requested.length, what)}; filter by name to see them` : null;
}

/** Return a factory for the buttons in a user's or role's row. */
const buttonFor = (name, run) => (kind, label, text, work) =>
  h(kind, { type: "button", "aria-label": `${label} ${printable(name)}`, on: { click: () => run(work) } }, text);

function userRow(name, names, run, state) {
  const others = state.roles.filter((role) => !names.includes(role));
  const button = buttonFor(name, run);
  return {
    id: name,
    signature: JSON.stringify([names, others]),
    cells: () => [
      h("strong", {}, printable(name)),
      [names.map((role) => roleTag(name, role, run)), names.length ? null : h("span.quiet", {}, "none (no access to keys) ")],
      run
        ? h(
            "div.actions",
            {},
            others.length ? button("button.small", "Grant a role to", "Grant a role…", () => edit.grantRole(name, others)) : null,
            button("button.small", "Change the password of", "Password…", () => edit.changePassword(name)),
            button("button.small.danger", "Delete the user", "Delete…", () => edit.deleteUser(name)),
          )
        : null,
    ],
  };
}

function roleTag(user, role, run) {
  const revoke = () => run(() => edit.revokeRole(user, role));
  return h(
    "span.tag",
    {},
    printable(role),
    run ? h("button.plain", { type: "button", "aria-label": `Revoke the role ${printable(role)} from ${printable(user)}`, on: { click: revoke } }, "×") : null,
  );
}

function roleRow(name, permissions, run) {
  const revoke = (permission) => run(() => edit.revokePermission(name, permission));
  const button = buttonFor(name, run);
  const everything = name === ROOT;
  return {
    id: name,
    signature: JSON.stringify(permissions.map((permission) => [permission.type, describeRange(permission)])),
    cells: () => [
      h("strong", {}, printable(name)),
      everything ? "full access to keys, users, members and maintenance" : permissionList(permissions, run && revoke),
      run
        ? h(
            "div.actions",
            {},
            everything ? null : button("button.small", "Grant a permission to", "Grant…", () => edit.grantPermission(name)),
            button("button.small.danger", "Delete the role", "Delete…", () => edit.deleteRole(name)),
          )
        : null,
    ],
  };
}
