// Detection and masking of PEM private keys, with the patterns of kvstore/util/private_keys.py.

import { bytesOf, textOf } from "./bytes.js";

export const MASK = "********";

const PRIVATE_KEY = /-----BEGIN [A-Z0-9 ]{0,32}PRIVATE KEY(?: BLOCK)?-----(?:[\t-\r ]|\\[rn]?){0,256}(?:[A-Za-z0-9+/]{16}|Proc-Type:|Version:|Comment:)/;
const WHOLE_KEY = new RegExp(`(${PRIVATE_KEY.source}.*?(?:-----END [A-Z0-9 ]{0,32}PRIVATE KEY(?: BLOCK)?-----|$))`, "s");

const letters = new TextDecoder("latin1");

/**
 * Return whether any of the values has a private key.
 * @param {Array<Uint8Array|null|undefined>} values
 */
export const anyPrivateKey = (...values) => values.some((value) => value && PRIVATE_KEY.test(letters.decode(value)));

/**
 * Return both sides of a change with only their private keys masked, as kvstore/cli/common/diff.py does.
 * Return null if the whole values must be masked.
 * @param {Uint8Array|null} before
 * @param {Uint8Array|null} after
 */
export function maskPrivateKeys(before, after) {
  const strings = [before, after].map((bytes) => (bytes && !bytes.includes(0) ? textOf(bytes) : null));
  const [old, now] = strings.map((text) => text?.split(WHOLE_KEY));
  if (!old || !now) return null;
  // A key that one side lacks may still be there, with a damaged first line.
  if (old.length !== now.length) return null;
  for (let index = 1; index < old.length; index += 2) {
    const label = old[index] === now[index] ? "" : " (changed private key)";
    old[index] = maskLines(old[index]);
    now[index] = maskLines(now[index]) + label;
  }
  return [old, now].map((parts) => bytesOf(parts.join("")));
}

/**
 * Mask each line, so that the following ones keep their numbers.
 * @param {string} text
 */
const maskLines = (text) => text.split("\n").fill(MASK).join("\n");
