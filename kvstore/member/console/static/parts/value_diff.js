// Diffs of text, JSON and binary values.

import { equal, textOf } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { count, size } from "../lib/format.js";
import { formatJson } from "../lib/json.js";
import { anyPrivateKey, maskPrivateKeys } from "../lib/private_keys.js";
import { showDiff } from "./diff.js";
import { revealable } from "./secret.js";
import { hexText } from "./value.js";

const LINE_LENGTH_MAX = 160;
const HEX_BYTES_MAX = 16 * 1024;

/** Render the diff of two values, with their private keys masked. `before` is null for a created key, and `after` for a deleted one. */
export function valueDiff(before, after) {
  if (!anyPrivateKey(before, after)) return plainDiff(before, after);
  const masked = maskPrivateKeys(before, after);
  const preview = masked ? plainDiff(...masked) : note("The whole value is masked because it has a private key. Reveal it to see all changes.");
  return revealable(() => plainDiff(before, after), preview);
}

function plainDiff(before, after) {
  if (before && after && equal(before, after)) return note("The values are identical");
  const strings = [before, after].map((bytes) => (bytes ? textOf(bytes) : ""));
  if (strings.includes(null)) return bytesDiff(before ?? new Uint8Array(), after ?? new Uint8Array());
  const laidOut = strings.some(isOneLongLine) ? strings.map(asLines) : [null];
  if (!laidOut.includes(null) && laidOut[0] !== laidOut[1]) {
    return h("div", {}, note("Both values are JSON, formatted here for comparison."), showDiff(...laidOut));
  }
  const [first, second] = strings.map((text) => text.replaceAll("\r\n", "\n"));
  if (first !== second) return showDiff(first, second);
  return note(before && after ? "Only the line endings differ (CRLF and LF)." : "The value is empty");
}

const note = (text) => h("p.quiet", {}, text);

const isOneLongLine = (text) => text.length > LINE_LENGTH_MAX && !text.trimEnd().includes("\n");

/** Format a JSON object or array with one value per line; null for other text. */
export function asLines(text) {
  // Scalars are valid JSON but need no formatting.
  if (text && !/^\s*[[{]/.test(text)) return null;
  try {
    return text && formatJson(text);
  } catch {
    return null;
  }
}

function bytesDiff(before, after) {
  // With 8 bytes per line, two dumps fit side by side.
  if (Math.max(before.length, after.length) <= HEX_BYTES_MAX) return showDiff(...[before, after].map((bytes) => hexText(bytes, 0, bytes.length, 8)));
  let index = 0;
  while (index < before.length && before[index] === after[index]) index += 1;
  const sizes = `${size(before.length)} before, ${size(after.length)} after`;
  return note(`Binary values: ${sizes}; the first difference is at byte ${count(index)}.`);
}
