// Turns selected or dropped files, folders and archives into keys.

import { size } from "../format.js";
import { readArchive } from "./archive.js";
import { FileError, SETTINGS, readDocument, readTree } from "./document.js";
import { isGitmodules, missingSubmodules, skipRule } from "./safeguards.js";

const BYTES_MAX = 128 * 1024 * 1024;
const FILES_MAX = 100000;
/** Names such as app.toml and .env.local; see `format_of` in kvstore/documents/parsing/reader.py. */
const CONFIGURATION = /\.(ya?ml|jsonc?|toml|ini|env|properties)(\.[^/]*)?$/i;

/** Return dropped files as [path, File], descending into folders. */
export async function droppedFiles(transfer) {
  // The browser empties the list at the first await, so copy all entries now.
  const entries = Array.from(transfer.items, (item) => item.webkitGetAsEntry?.() ?? item.getAsFile()).filter(Boolean);
  const collected = [];
  while (entries.length) {
    const entry = entries.pop();
    if (entry instanceof File) {
      collected.push([entry.name, entry]);
    } else if (entry.isFile) {
      const file = await new Promise((resolve, reject) => entry.file(resolve, reject));
      collected.push([entry.fullPath.replace(/^\//, ""), file]);
    } else {
      const reader = entry.createReader();
      for (let part; (part = await new Promise((resolve, reject) => reader.readEntries(resolve, reject))).length; ) entries.push(...part);
    }
    if (collected.length + entries.length > FILES_MAX) throw new FileError([`too many files; the limit is ${FILES_MAX}`]);
  }
  return collected;
}

/** Return an input's files as [path, File]. Paths include the name of a selected folder. */
export const selectedFiles = (input) => Array.from(input.files, (file) => [file.webkitRelativePath || file.name, file]);

/**
 * Read keys from files, unpacking archives. A single configuration file is split into keys.
 * @param {Array<[string, File]>} files
 * @param {Uint8Array} prefix the default if the files specify none
 * @param {object} options for a single file. `format`: one that the node parses, "value" for one key, or empty to detect
 *     it; `profile`, if it has several documents; `encoding`, unless that is UTF-8
 * @returns {Promise<{prefix, items, isExact, skipped}>} see `readDocument` and `skipRule`
 * @throws {FileError}
 */
export async function readKeys(files, prefix, options = {}) {
  if (files.length === 1) return keysInOne(...files[0], prefix, options);
  const skippedIn = await skipRule(files.map(([path]) => path));
  // Avoid reading a large .git folder.
  const requested = files.filter(([path]) => path.endsWith(SETTINGS) || isGitmodules(path) || !skippedIn(path.slice(path.indexOf("/") + 1)));
  checkSize(requested.reduce((sum, [, file]) => sum + file.size, 0));
  // Skipped files are not read, but their paths are reported.
  const collected = new Map(files.map(([path]) => [path, null]));
  for (const [path, file] of requested) collected.set(path, new Uint8Array(await file.arrayBuffer()));
  return keysInFolder(collected, prefix, skippedIn);
}

function checkSize(bytes) {
  if (bytes > BYTES_MAX) throw new FileError([`the files total ${size(bytes)}, but the limit is ${size(BYTES_MAX)}; use “kvstore apply”`]);
}

async function keysInOne(path, file, prefix, { format, profile, encoding }) {
  checkSize(file.size);
  const data = new Uint8Array(await file.arrayBuffer());
  const archive = !format && await readArchive(data, BYTES_MAX).catch((error) => {
    throw new FileError([`${path}: ${error.message}`]);
  });
  if (archive) return keysInFolder(archive, prefix);
  // A file in a chosen folder is one value, even if it is the only file.
  const isValue = format ? format === "value" : !CONFIGURATION.test(path) || (path.includes("/") && !path.endsWith(SETTINGS));
  if (isValue) return keysInFolder(new Map([[path, data]]), prefix);
  const read = await readDocument(data, path, { format, profile, encoding, needsPrefix: false });
  return { ...read, skipped: [], splitFile: read.hasTypes ? path : "" };
}

/** Read a tree whose root is the folder with the settings file, or else the single top-level folder. */
async function keysInFolder(files, prefix, skippedIn = null) {
  const all = Array.from(files.keys());
  skippedIn ??= await skipRule(all);
  const read = all.filter((path) => files.get(path));
  const paths = read.length ? read : all;
  const settings = paths.filter((path) => path === SETTINGS || path.endsWith(`/${SETTINGS}`));
  if (settings.length > 1) throw new FileError([`more than one folder contains ${SETTINGS}; import them one at a time`]);
  const first = paths[0]?.split("/")[0] ?? "";
  const root = paths.every((path) => path.startsWith(`${first}/`)) ? `${first}/` : "";
  const folder = settings.length ? settings[0].slice(0, -SETTINGS.length) : root;
  // Keys are named relative to the chosen folder, so only such a path protects a key from pruning.
  const relative = (path) => (path.startsWith(root) ? path.slice(root.length) : path);
  const inside = new Map(Array.from(files).filter(([path]) => path.startsWith(folder)).map(([path, content]) => [path.slice(folder.length), content]));
  const outside = all.filter((path) => !path.startsWith(folder)).map((path) => ({ path: relative(path), reason: `outside the folder ${relative(folder) || folder}` }));
  const submodules = missingSubmodules(files).filter((path) => path.startsWith(folder));
  const missing = submodules.map((path) => ({ path: path.slice(folder.length), reason: "submodule is not checked out" }));
  const byName = Array.from(inside.keys(), (path) => path !== SETTINGS && skippedIn(path)).filter(Boolean);
  const skipped = [...missing, ...new Map(byName.map((each) => [each.path, each])).values(), ...outside];
  // The settings are read wherever they are, but the files next to them may have been skipped.
  const unread = Array.from(inside).filter(([path, content]) => !content && !skippedIn(path));
  if (unread.length) throw new FileError([`${folder} is, or is inside, a hidden or backup folder; choose ${folder} directly`]);
  const keyFiles = new Map(Array.from(inside).filter(([path]) => path === SETTINGS || !skippedIn(path)));
  return { ...(await readTree(keyFiles, prefix)), skipped };
}
