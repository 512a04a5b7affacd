// A <textarea> with line numbers, which can mark the lines that have errors.

import { fill, h } from "../lib/dom.js";

const ROWS_MIN = 12;

export class CodeField {
  #numbers = h("pre");
  #marks = h("div");
  #gutter = h("div", {}, this.#marks, this.#numbers);
  #lines = 0;

  /** @param {object} options `label`; `isReadOnly`; `describedBy`: the ID of the error messages; `onInput` */
  constructor({ label, isReadOnly, describedBy, onInput }) {
    const input = () => {
      this.#number();
      onInput();
    };
    const scroll = () => this.#gutter.style.setProperty("translate", `0 ${-this.area.scrollTop}px`);
    this.area = h("textarea", { wrap: "off", readonly: isReadOnly, "aria-label": label, "aria-describedby": describedBy, on: { input, scroll } });
    this.element = h("div.code-field", {}, h("div.gutter", { "aria-hidden": "true" }, this.#gutter), this.area);
  }

  get value() {
    return this.area.value;
  }

  set value(text) {
    this.area.value = text;
    this.#number();
  }

  /** Mark these lines, and no others. Lines count from 1. */
  mark(lines) {
    fill(this.#marks, lines.map((line) => h("div.marked", { style: { top: `${line - 1}lh` } })));
    this.area.setAttribute("aria-invalid", String(lines.length > 0));
  }

  /** Select a line, and scroll to it. */
  select(line) {
    const lines = this.value.split("\n", line);
    const end = lines.join("\n").length;
    this.area.focus();
    this.area.setSelectionRange(end - lines.at(-1).length, end);
    this.area.scrollTop = (this.#numbers.offsetHeight / this.#lines) * line - this.area.clientHeight / 2;
  }

  #number() {
    const lines = this.value.split("\n").length;
    if (lines === this.#lines) return;
    this.#lines = lines;
    this.#numbers.textContent = Array.from({ length: lines }, (_, index) => index + 1).join("\n");
    this.area.rows = Math.max(ROWS_MIN, lines + 1);
  }
}
