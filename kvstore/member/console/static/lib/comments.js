// Finds comments in the text of a document.

import { yamlLanguage } from "../vendor/codemirror/index.js";

const JSON_STRING = /"(?:[^"\\\n]|\\.)*"/g;

/** Check for a comment, as opposed to a # or // inside a value. */
export function hasComments(text, format) {
  if (format === "json") return /\/[/*]/.test(text.replace(JSON_STRING, ""));
  if (format === "properties") return hasPropertiesComments(text);
  if (!text.includes("#")) return false;
  const cursor = yamlLanguage.parser.parse(text).cursor();
  while (cursor.next()) if (cursor.name === "Comment") return true;
  return false;
}

function hasPropertiesComments(text) {
  let isContinued = false;
  for (const line of text.split("\n")) {
    if (!isContinued && /^\s*[#!]/.test(line)) return true;
    isContinued = line.replaceAll("\\\\", "").endsWith("\\");
  }
  return false;
}
