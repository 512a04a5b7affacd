// Checks that keep an import from deleting keys by mistake. The node applies the rules of `kvstore apply`.

import { textOf } from "../bytes.js";
import { convert } from "../http.js";

const SLASH = 0x2f;

/**
 * Ask the node which file names in these paths are not read.
 * @returns {Promise<function(string): ?{path, reason, isMetadata}>} finds the skipped file or folder in a path that
 *     consists of those names. A folder ends in a slash.
 */
export async function skipRule(paths) {
  const names = new Map(Object.entries(await convert("skipped", [...new Set(paths.flatMap((path) => path.split("/")))])));
  return (path) => {
    const parts = path.split("/");
    const depth = parts.findIndex((name) => names.has(name));
    if (depth < 0) return null;
    const [reason, isMetadata] = names.get(parts[depth]);
    return { path: parts.slice(0, depth + 1).join("/") + (depth < parts.length - 1 ? "/" : ""), reason, isMetadata };
  };
}

export const isGitmodules = (path) => path.split("/").at(-1) === ".gitmodules";

/** List the submodules that have no files, as in a plain clone or a source archive. Paths end in a slash. */
export function missingSubmodules(files) {
  const paths = Array.from(files.keys());
  return paths
    .filter((path) => isGitmodules(path) && files.get(path))
    .flatMap((path) => {
      const entries = (textOf(files.get(path)) ?? "").matchAll(/^\s*path\s*=\s*"?(.+?)"?\s*$/gm);
      return Array.from(entries, ([, name]) => `${path.slice(0, path.lastIndexOf("/") + 1)}${name}/`);
    })
    .filter((folder) => !paths.some((path) => path.startsWith(folder)));
}

const isInWord = (byte) => byte >= 0x80 || /[a-z0-9]/i.test(String.fromCharCode(byte ?? 0));

/** Add a slash to a prefix that ends in a letter or digit. */
export const withSlash = (prefix) => (isInWord(prefix.at(-1)) ? Uint8Array.of(...prefix, SLASH) : prefix);
