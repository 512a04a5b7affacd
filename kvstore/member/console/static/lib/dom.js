// DOM builders. Nothing here parses HTML, so keys and values can never become markup.

const SVG = "http://www.w3.org/2000/svg";
/** Keep the browser from altering or suggesting input. */
const AS_TYPED = { autocomplete: "off", autocapitalize: "none", spellcheck: "false" };

/**
 * Create an element.
 * @param {string} name the tag, with optional classes: "button.danger"
 * @param {object} properties attributes, plus `on` (listeners), `style` and `data`; null, undefined and false are
 *     skipped
 * @param {...*} children elements, strings or arrays of them; null and false are skipped
 */
export function h(name, properties = {}, ...children) {
  const element = document.createElement(name.split(".")[0]);
  const isField = element.matches("input, textarea");
  return build(element, name, isField ? { ...AS_TYPED, ...properties } : properties, children);
}

/** Create an SVG element, like `h`. */
export function svg(name, properties = {}, ...children) {
  return build(document.createElementNS(SVG, name.split(".")[0]), name, properties, children);
}

function build(element, name, properties, children) {
  const classes = name.split(".").slice(1);
  if (classes.length) element.classList.add(...classes);
  for (const [key, value] of Object.entries(properties)) {
    if (value === null || value === undefined || value === false) continue;
    if (key === "on") {
      for (const [event, listener] of Object.entries(value)) element.addEventListener(event, listener);
    } else if (key === "style") {
      for (const [property, set] of Object.entries(value)) element.style.setProperty(property, set);
    } else if (key === "data") {
      Object.assign(element.dataset, value);
    } else if (key === "value" || key === "checked" || key === "selected") {
      element[key] = value;
    } else {
      element.setAttribute(key, value === true ? "" : value);
    }
  }
  element.append(...flat(children));
  return element;
}

/** Replace an element's children. Those already in position are not moved, which would make them lose focus. */
export function fill(element, ...children) {
  const nodes = new Set(flat(children).map((child) => (child instanceof Node ? child : new Text(child))));
  for (const old of Array.from(element.childNodes)) if (!nodes.has(old)) old.remove();
  let next = element.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else element.insertBefore(node, next);
  }
  return element;
}

/** Set the text only if it differs, so that selections survive and screen readers do not repeat it. */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function flat(children) {
  return children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
}

const signatures = new WeakMap();

/** Fill an element with the result of `build`, unless `data` is the same as last time. This preserves focus. */
export function fillOnChange(element, data, build) {
  const signature = JSON.stringify(data);
  if (signatures.get(element) !== signature) fill(element, build());
  signatures.set(element, signature);
}

/** Return a function that renders [key, item] pairs. `make` creates a row's {element, show}, once per key. */
export function keyedList(parent, make) {
  let rows = new Map();
  return (pairs) => {
    rows = new Map(pairs.map(([key]) => [key, rows.get(key) ?? make()]));
    for (const [key, item] of pairs) rows.get(key).show(item);
    fill(parent, Array.from(rows.values(), ({ element }) => element));
  };
}

/** Create the placeholder for content that has not arrived yet. */
export const loading = () => h("p.loading", {}, "Loading…");
