// The request that imports some files, which the node plans as it does for `kvstore apply`.

import { bytesOf, toBase64 } from "../bytes.js";
import { nameOf } from "../listing.js";

/** @param {object} read the result of `readKeys` */
export function importRequest(read, target, { prunes }) {
  const hints = new Map(read.hints?.map(({ name, hint }) => [nameOf(name), hint]));
  const quoted = new Set(read.quoted);
  const keys = {
    keys: read.items.map(({ name, value, content, mode }) => ({
      name: toBase64(name),
      value: toBase64(value),
      hint: hints.get(nameOf(name)),
      is_quoted: quoted.has(toBase64(name)) || undefined,
      content: content && toBase64(content),
      mode,
    })),
    skipped: read.skipped.map(({ path, reason }) => ({ path: toBase64(bytesOf(path.replace(/\/$/, ""))), reason, may_be_folder: path.endsWith("/") })),
    is_prefix_inferred: read.isPrefixInferred,
    has_masks: read.hasMasks,
    has_types: read.hasTypes,
    split_file: toBase64(bytesOf(read.splitFile ?? "")),
  };
  return { prefix: toBase64(target), keys, stamp: read.stamp, prune: prunes, all_keys: prunes && !target.length };
}
