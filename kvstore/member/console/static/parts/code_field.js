// A code editor (CodeMirror), which can mark the lines that have errors.
//
// It lives in a shadow root. There CodeMirror uses a constructed style sheet, whereas the content security policy would
// block the <style> element that it adds to a document.

import { h } from "../lib/dom.js";
import * as cm from "../vendor/codemirror/index.js";

const LANGUAGES = { yaml: cm.yaml, json: cm.json, properties: () => cm.StreamLanguage.define(cm.properties) };

const { tags } = cm;
const HIGHLIGHTS = cm.HighlightStyle.define([
  { tag: [tags.propertyName, tags.definition(tags.variableName)], color: "var(--accent)" },
  { tag: tags.string, color: "var(--good)" },
  { tag: [tags.number, tags.bool, tags.null, tags.labelName, tags.typeName], color: "var(--warning)" },
  { tag: tags.comment, color: "var(--quiet)", fontStyle: "italic" },
]);

const CONTROL = { font: "inherit", color: "var(--text)", background: "var(--raised)", border: "1px solid var(--line)", borderRadius: "6px" };
const THEME = cm.EditorView.theme({
  "&": { maxHeight: "max(18rem, 100vh - 28rem)" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { font: "14px/21px var(--mono)", overflow: "auto" },
  ".cm-content, .cm-gutter": { minHeight: "16rem" },
  ".cm-content": { caretColor: "var(--text)", padding: "8px 0" },
  ".cm-gutters": { color: "var(--quiet)", background: "var(--raised)", borderColor: "var(--line)" },
  ".cm-lineNumbers .cm-gutterElement": { minWidth: "4ch" },
  ".cm-activeLineGutter, .cm-selectionMatch, &.cm-focused .cm-matchingBracket": { background: "var(--chosen)" },
  ".cm-searchMatch": { background: "var(--chosen)", outline: "1px solid var(--quiet)" },
  ".cm-searchMatch-selected": { outline: "2px solid var(--accent)" },
  ".cm-specialChar": { color: "var(--danger)" },
  ".cm-foldPlaceholder": CONTROL,
  ".cm-panels": { color: "var(--text)", background: "var(--ground)", borderColor: "var(--line)", zIndex: 1 },
  ".cm-textfield, .cm-button, .cm-button:active": CONTROL,
  // "Select all matches" needs multiple selections, which the browser's own selection lacks.
  ".cm-search button[name=select]": { display: "none" },
  ".cm-panel.cm-search label": { fontSize: "inherit" },
  ".cm-panel button[name=close], .cm-dialog-close": { color: "inherit" },
  ".marked": { background: "var(--removed)", boxShadow: "inset 3px 0 var(--danger)" },
});

const setMarks = cm.StateEffect.define();
const MARKS = cm.StateField.define({
  create: () => cm.Decoration.none,
  update: (marks, { effects, changes }) => effects.find((effect) => effect.is(setMarks))?.value ?? marks.map(changes),
  provide: (field) => cm.EditorView.decorations.from(field),
});
const MARK = cm.Decoration.line({ class: "marked" });

export class CodeField {
  element = h("div.code-field");
  #readOnly = new cm.Compartment();
  #history = new cm.Compartment();
  #view;

  /**
   * @param {object} options `text`; `language`: a key of LANGUAGES; `label`; `isReadOnly`; `describedBy`: the elements with
   *     help and errors; `onInput` is called for the user's changes; `onSubmit` for Ctrl+Enter
   */
  constructor({ text, language, label, isReadOnly, describedBy, onInput, onSubmit }) {
    const submit = () => {
      onSubmit();
      return true;
    };
    const extensions = [
      cm.keymap.of([{ key: "Mod-Enter", run: submit }, ...cm.defaultKeymap, ...cm.searchKeymap, ...cm.historyKeymap, ...cm.foldKeymap, cm.indentWithTab]),
      cm.lineNumbers(),
      cm.foldGutter(),
      cm.highlightActiveLineGutter(),
      cm.highlightSpecialChars(),
      cm.highlightSelectionMatches(),
      this.#history.of(cm.history()),
      cm.indentOnInput(),
      cm.bracketMatching(),
      cm.search({ top: true }),
      cm.syntaxHighlighting(HIGHLIGHTS),
      LANGUAGES[language](),
      THEME,
      MARKS,
      this.#readOnly.of(cm.EditorState.readOnly.of(isReadOnly)),
      cm.EditorView.contentAttributes.compute([MARKS], (state) => ({ tabindex: "0", "aria-label": label, "aria-invalid": String(state.field(MARKS).size > 0) })),
      cm.EditorView.updateListener.of(({ docChanged, transactions }) => docChanged && !transactions.some((each) => each.isUserEvent("replace")) && onInput()),
    ];
    this.#view = new cm.EditorView({ doc: text, extensions, parent: this.element.attachShadow({ mode: "open" }) });
    // An ID cannot refer to an element outside the shadow root.
    this.#view.contentDOM.ariaDescribedByElements = describedBy;
  }

  /** The text, with LF line endings. */
  get value() {
    return this.#view.state.doc.toString();
  }

  /** Replace the text, and clear the undo history. The new text may have another person's change, which Ctrl+Z must not revert. */
  set value(text) {
    const { doc, selection } = this.#view.state;
    const insert = this.#view.state.toText(text);
    if (insert.eq(doc)) return;
    const anchor = Math.min(selection.main.head, insert.length);
    this.#view.dispatch({ changes: { from: 0, to: doc.length, insert }, selection: { anchor }, userEvent: "replace", effects: this.#history.reconfigure([]) });
    this.#view.dispatch({ effects: this.#history.reconfigure(cm.history()) });
  }

  set isReadOnly(isReadOnly) {
    this.#view.dispatch({ effects: this.#readOnly.reconfigure(cm.EditorState.readOnly.of(isReadOnly)) });
  }

  /** Mark these lines, and no others. Lines count from 1. */
  mark(lines) {
    const marks = lines.map((number) => MARK.range(this.#line(number).from));
    this.#view.dispatch({ effects: setMarks.of(cm.Decoration.set(marks, true)) });
  }

  /** Select a line, and scroll to it. */
  select(number) {
    const { from, to } = this.#line(number);
    this.#view.dispatch({ selection: { anchor: from, head: to }, effects: cm.EditorView.scrollIntoView(from, { y: "center" }) });
    this.#view.focus();
  }

  /** Remove the editor's listeners on the window. */
  destroy() {
    this.#view.destroy();
  }

  #line(number) {
    const { doc } = this.#view.state;
    return doc.line(Math.min(number, doc.lines));
  }
}
