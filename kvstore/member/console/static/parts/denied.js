// The explanation of a missing permission, and the next steps.

import { printable, startsWith } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { commandAs } from "../lib/snippets.js";
import { ROOT, permittedPrefixes } from "../lib/permissions.js";
import { currentRoute, link } from "../lib/router.js";
import { can, session } from "../lib/session.js";
import { copyButton } from "./copy_as.js";

const CHOICES_MAX = 20;
const PREFIX_SCREENS = ["bulk", "changes", "document", "instances", "past", "rollouts", "search"];

export const readOnly = () =>
  h(
    "p.quiet",
    {},
    "This console is read-only because its node runs with ",
    h("code", {}, "--ui-read-only"),
    ". You can still search, compare, copy and export. ",
    h("code", {}, "kvstore"),
    " and other clients can write.",
  );

/**
 * Name the missing permission, link to the prefixes that the user may use instead, and show the commands that grant it.
 * @param {"read"|"write"} what
 * @param {Uint8Array} key
 * @param {object} options `isPrefix`: treat the key as a prefix
 */
export function denied(what, key, { isPrefix = false } = {}) {
  const { user, roles, read_only: isReadOnly } = session.current;
  if (what === "write" && isReadOnly) return readOnly();
  const keys = isPrefix ? (key.length ? `keys under ${printable(key)}` : "all keys") : `the key ${printable(key)}`;
  const commands = granting({ user, roles, what, key, isPrefix }).join("\n");
  // Command-line arguments cannot contain NUL.
  const grant = key.includes(0) ? null : h("details", {}, h("summary", {}, "How an administrator can grant access"), h("pre", {}, commands), copyButton(commands));
  return h("div.problem.info", { role: "alert" }, h("strong", {}, `${user} cannot ${what} ${keys}`), choices(what), grant);
}

/** Link to the permitted prefixes, on the same screen if its form takes a prefix. */
function choices(what) {
  const { screen, query } = currentRoute();
  const linkTo = (prefix) => (PREFIX_SCREENS.includes(screen) ? link(screen, prefix, Object.fromEntries(query)) : link("keys", prefix));
  const all = permittedPrefixes(what);
  const outermost = all.filter((prefix) => !all.some((other) => other.length < prefix.length && startsWith(prefix, other)));
  const prefixes = new Map(outermost.map((prefix) => [printable(prefix), prefix]));
  const items = Array.from(prefixes, ([name, prefix]) => h("li", {}, h("a.mono", { href: linkTo(prefix) }, name)));
  return items.length ? [h("p", {}, `You can ${what} these prefixes:`), h("ul", {}, items.slice(0, CHOICES_MAX))] : null;
}

function granting({ user, roles, what, key, isPrefix }) {
  // A new permission replaces the existing one for the same range.
  const kind = what === "write" || can("write", key) ? "readwrite" : "read";
  const [role = user] = roles;
  const grant = commandAs(ROOT, "role grant-permission", isPrefix ? ["--prefix"] : [], role, kind, key);
  if (roles.length) return [grant];
  return [commandAs(ROOT, "role add", [], role), grant, commandAs(ROOT, "user grant-role", [], user, role)];
}
