// Prefix selection and the permission checks that go with it.

import { bytesOf, compare, equal, printable, startsWith } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { permittedPrefixes } from "../lib/permissions.js";
import { link, navigate } from "../lib/router.js";
import { can, endOf, isOpen, permitted } from "../lib/session.js";
import { denied } from "./denied.js";

/** Check whether the user can read or write every key under a prefix. */
export const canAccessPrefix = (what, prefix) => can(what, prefix.length ? prefix : Uint8Array.of(0), endOf(prefix));

/** Check whether the user can read or write at least one key under a prefix. */
export function canAccessSome(what, prefix) {
  const last = endOf(prefix);
  const isBefore = (key, end) => isOpen(end) || compare(key, end) < 0;
  const meets = ({ first, end }) => (end ? isBefore(prefix, end) && isBefore(first, last) : startsWith(first, prefix));
  return canAccessPrefix(what, prefix) || permitted(what).some(meets);
}

/** Return the ranges under a prefix that the user can read, as {first, end}. They may overlap, and `end` is null for one key. */
export function readableRanges(prefix) {
  const last = endOf(prefix);
  if (canAccessPrefix("read", prefix)) return [{ first: prefix, end: last }];
  const clipped = ({ first, end }) => ({ first: compare(first, prefix) > 0 ? first : prefix, end: isOpen(end) || compare(end, last) > 0 ? last : end });
  return permitted("read")
    .map((range) => (range.end ? clipped(range) : range))
    .filter(({ first, end }) => (end ? compare(first, end) < 0 : startsWith(first, prefix)));
}

/**
 * Return true if the user can read the route's whole prefix. Otherwise redirect to the readable prefix inside it, or
 * show the prefix field and the choices in `view`.
 */
export function requireReadAccess(view, route) {
  if (canAccessPrefix("read", route.key)) return true;
  const parts = permittedPrefixes("read").filter((prefix) => startsWith(prefix, route.key));
  const query = Object.fromEntries(route.query);
  if (parts.length === 1) {
    navigate(link(route.screen, parts[0], query), { replace: true });
    return false;
  }
  const choice = parts.map((part) => h("li", {}, h("a.mono", { href: link(route.screen, part, query) }, printable(part))));
  const form = prefixForm(route.key, (prefix) => link(route.screen, prefix, query));
  fill(view, form, parts.length ? [h("p", {}, "You can read only some of these keys. Choose a prefix:"), h("ul", {}, choice)] : denied("read", route.key, { isPrefix: true }));
  return false;
}

/**
 * Create a prefix input. A prefix with unprintable bytes is preserved until the user edits it.
 * @returns {{element: Element, bytes: function(): Uint8Array}}
 */
export function prefixField(prefix, label = "Prefix") {
  const start = printable(prefix);
  const input = h("input.mono", { name: "prefix", value: start, autocomplete: "off", spellcheck: "false", placeholder: "all keys", autocapitalize: "none" });
  return {
    element: h("label", {}, label, input),
    bytes: () => (input.value === start ? prefix : bytesOf(input.value)),
  };
}

/**
 * Create a form that opens the same screen for another prefix. While the field differs from the screen's prefix, the
 * elements after the form are hidden, so that no action can use a prefix that the field does not show.
 */
export function prefixForm(prefix, linkTo) {
  const field = prefixField(prefix);
  const submit = (event) => {
    event.preventDefault();
    navigate(linkTo(field.bytes()));
  };
  const input = () => form.classList.toggle("edited", !equal(field.bytes(), prefix));
  const undo = () => {
    field.element.control.value = printable(prefix);
    field.element.control.focus();
    input();
  };
  const back = h("button.small", { type: "button", on: { click: undo } }, "Undo");
  const note = h("p.quiet", {}, "Press Enter to open this prefix. ", back);
  const form = h("form.line-form.prefix-form", { on: { submit, input } }, field.element, h("button", {}, "Show"), note);
  return form;
}
