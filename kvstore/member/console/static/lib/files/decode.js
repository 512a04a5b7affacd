// Decodes a text file as members do: UTF-8, or UTF-16 with a byte order mark.

const ENCODINGS = new Map([["255,254", "utf-16le"], ["254,255", "utf-16be"]]);

/** Decode a file and strip its byte order mark; null if it is not text. */
export function decodeText(data) {
  try {
    const text = new TextDecoder(ENCODINGS.get(data.subarray(0, 2).join()), { fatal: true }).decode(data);
    return text.includes("\0") ? null : text;
  } catch {
    return null;
  }
}
