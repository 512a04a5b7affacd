// The editor's choice of the type that a key's value has in documents.

import { h } from "../lib/dom.js";
import { readHint, typeChange, typeIn, typeName, withType } from "../lib/hints.js";

const TYPES = ["string", "number", "boolean", "null", "json"];

export class TypeField {
  /** The hint of the version that is being edited. */
  #stored = "";

  /** @param {object|null} item null for a new key */
  constructor(item, onChange) {
    const options = TYPES.map((type) => h("option", { value: type }, typeName(type)));
    this.select = h("select", { name: "type", "aria-label": "Type", disabled: Boolean(item), on: { change: onChange } }, h("option", { value: "" }, "not set"), options);
    this.element = h("p", {}, h("label.inline", {}, h("strong", {}, "Type"), this.select));
    // Without the stored hint, the field stays disabled, and a save keeps the type.
    if (item) this.#load(item).catch(() => {});
  }

  async #load(item) {
    this.#stored = await readHint(item);
    this.select.value = typeIn(this.#stored);
    this.select.disabled = false;
  }

  /** Return the hint to write, which keeps the key's position; undefined if the type is unchanged. */
  hint() {
    return this.select.value === typeIn(this.#stored) ? undefined : withType(this.#stored, this.select.value);
  }

  /** Describe the change for a confirmation; null if there is none. */
  note() {
    const text = typeChange(typeIn(this.#stored), this.select.value);
    return text ? h("p.warning", {}, text) : null;
  }
}
