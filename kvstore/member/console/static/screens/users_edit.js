// Dialogs that change users, roles and permissions. Each returns false if the list needs no refresh.

import { printable, toBase64 } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { call } from "../lib/http.js";
import { ROOT, auth, rangeOf, readUser } from "../lib/permissions.js";
import { isRoot, session } from "../lib/session.js";
import { confirmAction, confirmIfWarned } from "../parts/consequences.js";
import { showDialog } from "../parts/dialog.js";
import { attempt, notify } from "../parts/notice.js";

/** Make a call to the auth API if the user confirms its consequences; return whether it was made. */
async function confirmed(path, json, title, label, content = null) {
  if (!(await confirmAction({ path: `auth/${path}`, json }, title, content, label))) return false;
  await auth(path, json);
  return true;
}

/** Show a form, and return whether its `work` was done. If that fails, the form stays open with its input. */
async function submitted(title, content, text, work) {
  return Boolean(await showDialog(title, content, [{ text, run: () => work().then(() => true) }]));
}

/**
 * Show a form that grants a permission, until `work` is done or the user cancels. A rejection stays in the form, and
 * declining a warning returns to it.
 * @param {function(): object|null} grant returns the request; null if there is nothing to grant
 */
async function submittedGrant({ title, content, text, question, label }, grant, work) {
  const failure = h("div");
  const place = location.hash;
  while (location.hash === place && (await showDialog(title, [content, failure], [{ text, value: true }]))) {
    const json = grant();
    const isDone = await attempt(failure, async () => {
      if (json && !(await confirmIfWarned({ path: "auth/role/grant", json }, question(), label))) return false;
      await work(json);
      return true;
    });
    if (isDone) return true;
  }
  return false;
}

// --- Users -------------------------------------------------------------------------------------

export async function addUser({ roles }) {
  const name = nameField("user");
  const password = passwordField("Password", true);
  const chosen = roles.map((role) => h("input", { type: "checkbox", value: role }));
  const boxes = chosen.map((box) => h("label.inline", {}, box, printable(box.value)));
  const content = [
    h("label", {}, "Name", name),
    password.element,
    roles.length ? h("fieldset.framed", {}, h("legend", {}, "Roles"), boxes) : h("p.quiet", {}, "There are no roles yet. A user without a role cannot access any keys."),
  ];
  if (!(await submitted("Add a user", content, "Add", () => auth("user/add", { name: name.value, password: password.value() })))) return false;
  for (const box of chosen) if (box.checked) await auth("user/grant", { user: name.value, role: box.value });
  notify(`User ${name.value} added`);
  return true;
}

export async function changePassword(name) {
  const password = passwordField("New password", true);
  const text = h("p.quiet", {}, "Clients that log in as this user will need the new password.");
  const change = () => auth("user/changepw", { name, password: password.value() });
  if (await submitted(`Change the password of ${printable(name)}`, [password.element, text], "Change", change)) notify("Password changed");
  return false;
}

/** Offer the logged-in user a change of their own password, if they have one. */
export function ownPasswordCard() {
  const { authentication, user, read_only: readOnly } = session.current;
  if (!authentication || readOnly || session.current.issuer) return null;
  const failure = h("div");
  return h(
    "section.card.switch",
    { "aria-label": "Your account" },
    h("span", {}, "You are logged in as ", h("strong", {}, printable(user)), "."),
    h("button.small", { type: "button", on: { click: () => attempt(failure, () => changeOwnPassword(user)) } }, "Change your password…"),
    failure,
  );
}

async function changeOwnPassword(name) {
  const current = h("input", { type: "password", name: "current", required: true, autofocus: true, autocomplete: "current-password" });
  const password = passwordField("New password", true);
  const text = h("p.quiet", {}, "This ends your other sessions. Clients that log in as you will need the new password.");
  const change = async () => {
    await call("POST", "/v1/password", { json: { current_password: current.value, new_password: password.value() } });
    // The change ended this session too.
    await call("POST", "/ui/session", { json: { name, password: password.value() }, isLogin: true });
  };
  if (await submitted("Change your password", [h("label", {}, "Current password", current), password.element, text], "Change", change)) notify("Password changed");
}

export async function deleteUser(name) {
  if (!(await confirmed("user/delete", { name }, `Delete the user ${printable(name)}?`, "Delete"))) return false;
  notify(`User ${name} deleted`);
  return true;
}

export function grantRole(name, roles) {
  const role = h("select", { name: "role", autofocus: true }, roles.map((other) => h("option", { value: other }, printable(other))));
  return submitted(`Grant ${printable(name)} a role`, h("label", {}, "Role", role), "Grant", () => auth("user/grant", { user: name, role: role.value }));
}

export function revokeRole(name, role) {
  return confirmed("user/revoke", { name, role }, `Revoke the role ${printable(role)} from ${printable(name)}?`, "Revoke");
}

// --- Roles -------------------------------------------------------------------------------------

export async function addRole() {
  const name = nameField("role");
  const permission = permissionFields();
  const content = [h("label", {}, "Name", name), h("fieldset.framed", {}, h("legend", {}, "Permission"), permission.element)];
  let added = null;
  const grant = () => (name.value === ROOT ? null : { name: name.value, perm: permission.value() });
  const add = async (json) => {
    // The role remains from an attempt whose permission was rejected.
    if (added !== name.value) await auth("role/add", { name: name.value });
    added = name.value;
    if (json) await auth("role/grant", json);
  };
  const form = { title: "Add a role", content, text: "Add", question: () => `Add the role ${printable(name.value)}?`, label: "Add" };
  if (await submittedGrant(form, grant, add)) notify(`Role ${name.value} added`);
  return added !== null;
}

export function deleteRole(role) {
  return confirmed("role/delete", { role }, `Delete the role ${printable(role)}?`, "Delete");
}

export function grantPermission(role) {
  const permission = permissionFields();
  const text = h("p.quiet", {}, "This replaces any existing permission for the same keys.");
  const question = () => `Change the permissions of ${printable(role)}?`;
  const form = { title: `Grant the role ${printable(role)} a permission`, content: [permission.element, text], text: "Grant", question, label: "Change" };
  return submittedGrant(form, () => ({ name: role, perm: permission.value() }), (json) => auth("role/grant", json));
}

export function revokePermission(role, { key, end }) {
  const json = { role, key: toBase64(key), range_end: toBase64(end) };
  return confirmed("role/revoke", json, `Revoke a permission of ${printable(role)}?`, "Revoke");
}

// --- Fields ------------------------------------------------------------------------------------

const nameField = (kind) => h("input", { name: kind, required: true, autofocus: true });

function passwordField(label, required) {
  const input = h("input", { type: "password", name: "password", required, autocomplete: "new-password" });
  const reveal = (event) => {
    input.type = event.target.checked ? "text" : "password";
  };
  return {
    element: h("div.password", {}, h("label", {}, label, input), h("label.inline", {}, h("input", { type: "checkbox", on: { change: reveal } }), "Show")),
    value: () => input.value,
  };
}

function permissionFields() {
  const option = (value, text) => h("option", { value }, text);
  const type = h("select", { name: "type" }, option("READWRITE", "read and write"), option("READ", "read"), option("WRITE", "write"), option("ADMIN", "administer"));
  const scope = h("select", { name: "scope" }, option("prefix", "keys with prefix"), option("key", "the key"), option("all", "all keys"));
  const keys = h("input.mono", { name: "keys", required: true, placeholder: "config/shop/" });
  const field = h("label", {}, h("span.spoken", {}, "Key or prefix"), keys);
  scope.addEventListener("change", () => {
    field.hidden = scope.value === "all";
    keys.required = scope.value !== "all";
  });
  return {
    element: h("div.permission", {}, h("label", {}, h("span.spoken", {}, "Access"), type), h("label", {}, h("span.spoken", {}, "Scope"), scope), field),
    value: () => {
      const { key, end } = rangeOf(scope.value === "all" ? "" : keys.value, scope.value !== "key");
      const kind = type.value === "ADMIN" ? { permType: "READWRITE", admin: true } : { permType: type.value };
      return { ...kind, key: toBase64(key), range_end: toBase64(end) };
    },
  };
}

// --- Authentication on and off -----------------------------------------------------------------

/** Show whether authentication is enabled, with a button to toggle it. */
export function authCard(state) {
  const failure = h("div");
  const button = (kind, text, work) => (isRoot() ? h(kind, { type: "button", on: { click: () => attempt(failure, work) } }, text) : null);
  if (session.current.authentication) {
    return h(
      "section.card.switch",
      { "aria-label": "Authentication" },
      h("span.lamp.good", {}, h("span", {}, "Authentication is enabled. Every client must log in.")),
      button("button.small.danger", "Disable…", disableAuth),
      failure,
    );
  }
  return h(
    "section.card.switch",
    { "aria-label": "Authentication" },
    h(
      "div",
      {},
      h("span.lamp.warning", {}, h("span", {}, h("strong", {}, "Authentication is disabled."))),
      h("p", {}, "Any client that can reach this cluster has full access, regardless of the roles below."),
    ),
    button("button.primary", "Enable…", () => enableAuth(state)),
    failure,
  );
}

/** Create the root user and role if needed, and enable authentication. */
async function enableAuth({ users }) {
  const isThere = users.includes(ROOT);
  const password = passwordField(isThere ? "New root password (leave empty to keep the current one)" : "Password for the new root user", !isThere);
  const steps = [
    isThere ? null : "add the root user, who has full access",
    "grant the root role to the root user",
    "reject all unauthenticated clients",
  ].filter(Boolean);
  const content = [
    password.element,
    h("p", {}, "This will:"),
    h("ul", {}, steps.map((step) => h("li", {}, step))),
    h("p.quiet", {}, "Create users for your existing clients before you continue."),
  ];
  if (await submitted("Enable authentication", content, "Enable", () => enable(password.value()))) location.reload();
}

async function enable(secret) {
  const [{ users = [] }, { roles = [] }] = await Promise.all(["user/list", "role/list"].map((path) => auth(path, {}, { reads: true })));
  if (!users.includes(ROOT)) await auth("user/add", { name: ROOT, password: secret });
  else if (secret) await auth("user/changepw", { name: ROOT, password: secret });
  if (!roles.includes(ROOT)) await auth("role/add", { name: ROOT });
  if (!(await readUser(ROOT)).includes(ROOT)) await auth("user/grant", { user: ROOT, role: ROOT });
  await auth("enable");
  // Without the password, the page prompts for a login after it reloads.
  if (secret) await call("POST", "/ui/session", { json: { name: ROOT, password: secret }, isLogin: true });
}

async function disableAuth() {
  if (await confirmed("disable", {}, "Disable authentication?", "Disable", h("p", {}, "Users and roles are kept."))) location.reload();
}
