// Dialogs that create, rotate and revoke service tokens.

import { printable } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { formatTime } from "../lib/format.js";
import { convert, fetchJson } from "../lib/http.js";
import { ROOT, auth } from "../lib/permissions.js";
import { isRoot, teams } from "../lib/session.js";
import { confirmAction } from "../parts/consequences.js";
import { copyButton } from "../parts/copy_as.js";
import { showDialog, showMessage } from "../parts/dialog.js";
import { notify } from "../parts/notice.js";

const HOUR = 3600;
const DAY = 24 * HOUR;
const LIFETIMES = [30, 90, 365].map((days) => [days * DAY, `in ${days} days`]);
const OVERLAPS = [
  [0, "no longer (for a leaked secret)"],
  [HOUR, "for 1 hour"],
  [DAY, "for 1 day"],
  [7 * DAY, "for 7 days"],
];

const choice = (name, options, chosen) => h("select", { name }, options.map(([value, text]) => h("option", { value, selected: value === chosen }, text)));

const timeOf = (seconds) => (seconds ? new Date(seconds * 1000).toISOString() : null);

export async function createToken(serviceName = "") {
  const access = isRoot() ? await roleFields() : prefixFields();
  const name = h("input", { name: "token", required: true, autofocus: true, value: serviceName || (teams()[0] ?? ""), maxLength: 128, pattern: "[^ :\\/]+", title: "No spaces, colons or slashes" });
  const ttl = choice("ttl", [...LIFETIMES, [0, "never"]], 90 * DAY);
  const service = serviceFields(serviceName, access.element);
  const content = [h("label", {}, "Name", name), service.element, access.element, h("label", {}, "Expires", ttl)];
  const run = () => {
    const token = { name: name.value, ttl: Number(ttl.value) };
    return service.value() ? createForService(token, service.value()) : fetchJson("POST", "/v1/tokens", { json: { ...token, ...access.value() } });
  };
  await issueSecret("Create a token", content, "Create", run);
}

/** Create the fields of a token that runs a service. Naming one hides `alternative`, the other way to give access. */
function serviceFields(initial, alternative) {
  const service = h("input.mono", { name: "service", value: initial, placeholder: `${teams()[0] ?? ""}web`, on: { input: show } });
  const hosts = h("input.mono", { name: "hosts", placeholder: "web1 web2" });
  const details = h(
    "div",
    {},
    h("p.quiet", {}, "The token may read the service's definition and its current layers, and register its instances."),
    h("label", {}, "Hosts", h("span.quiet", {}, " (only if a layer has {host})"), hosts),
  );
  function show() {
    details.hidden = !service.value.trim();
    // A disabled field is not validated.
    alternative.hidden = alternative.disabled = !details.hidden;
  }
  show();
  return {
    element: [h("label", {}, "Service", h("span.quiet", {}, " (to run one with this token)"), service), details],
    value: () => (details.hidden ? null : { service: service.value.trim(), hosts: hosts.value.split(/[\s,]+/).filter(Boolean) }),
  };
}

/** Create a token with the permissions that the member derives from a service's definition. */
async function createForService(token, json) {
  const permissions = await convert("grants", json);
  const created = await auth("token/create", { ...token, permissions });
  return { name: token.name, token: created.token, expires: timeOf(created.expires_at) };
}

/** Show a dialog whose action returns a secret, and then that secret. Closing the dialog cannot recall the request. */
async function issueSecret(title, content, text, issue) {
  let request = null;
  const isAwaited = await showDialog(title, content, [{ text, run: () => (request = issue()) }]);
  // The dialog reports a failure.
  const issued = await request?.catch(() => null);
  const late = h("p", {}, "The request had already been sent when you closed the dialog. If you do not want this token, revoke it.");
  if (issued) await showSecret(issued, [issued.note, isAwaited ? null : late]);
}

async function roleFields() {
  const { roles = [] } = await auth("role/list", {}, { reads: true });
  // The root role can be granted without being created.
  const boxes = [...new Set([...roles, ROOT])].map((role) => h("input", { type: "checkbox", value: role }));
  const chosen = () => boxes.filter((box) => box.checked).map((box) => box.value);
  const validate = () => boxes[0].setCustomValidity(chosen().length ? "" : "Choose at least one role.");
  validate();
  return {
    element: h("fieldset.framed", { on: { change: validate } }, h("legend", {}, "Roles"), boxes.map((box) => h("label.inline", {}, box, printable(box.value)))),
    value: () => ({ roles: chosen() }),
  };
}

/** A team cannot grant roles, so its token gets a private one. */
function prefixFields() {
  const [team] = teams();
  const read = h("textarea", { name: "read", rows: 2, placeholder: `config/${team}web/` });
  const write = h("textarea", { name: "write", rows: 2, placeholder: `config/${team}web-staging/` });
  const lines = (area) => area.value.split("\n").map((line) => line.trim()).filter(Boolean);
  const validate = () => read.setCustomValidity(lines(read).length || lines(write).length ? "" : "Enter at least one prefix.");
  validate();
  return {
    element: h("fieldset.framed", { on: { input: validate } }, h("legend", {}, "Prefixes, one per line"), h("label", {}, "Read only", read), h("label", {}, "Read and write", write)),
    value: () => ({ read: lines(read), write: lines(write) }),
  };
}

export async function rotateToken({ name, expires }) {
  const overlap = choice("overlap", OVERLAPS, DAY);
  const ttl = choice("ttl", [[0, expires ? "after the same lifetime" : "never"], ...LIFETIMES], 0);
  const content = [
    h("p", {}, "The token keeps its name and access, and gets a new secret."),
    h("label", {}, "The old secret works", overlap),
    h("label", {}, "The new secret expires", ttl),
  ];
  await issueSecret(`Rotate the token ${printable(name)}`, content, "Rotate", () => rotate(name, overlap.value, ttl.value));
}

async function rotate(name, overlap, ttl) {
  // The name goes in the body, because a browser would remove "." and ".." from a path.
  const rotated = await auth("token/rotate", { name, overlap, ttl });
  const ends = timeOf(rotated.overlap_ends_at);
  const note = h("p", {}, ends ? `The old secret works until ${formatTime(ends)}.` : "The old secret no longer works.");
  return { name, token: rotated.token, expires: timeOf(rotated.expires_at), note };
}

export async function revokeToken({ name }) {
  const action = { path: "auth/token/revoke", json: { name } };
  if (!(await confirmAction(action, `Revoke the token ${printable(name)}?`, null, "Revoke"))) return;
  await auth("token/revoke", action.json);
  notify(`Token ${name} revoked`);
}

function showSecret({ name, token, expires }, more) {
  return showMessage(`Secret of ${printable(name)}`, [
    h("p", {}, `Store this secret now: it cannot be shown again. It ${expires ? `expires at ${formatTime(expires)}` : "never expires"}.`),
    h("label", {}, "Secret", h("input.mono", { name: "secret", readOnly: true, value: token, autocomplete: "off" })),
    h("p", {}, copyButton(token)),
    more,
  ]);
}
