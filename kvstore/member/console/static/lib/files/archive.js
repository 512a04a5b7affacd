// Reads and writes ZIP and tar archives, and adds the checks that the vendored libraries omit.

// fflate's minified build exports nothing; it defines a global.
import "../../vendor/fflate/index.js";
import { packTar, unpackTar } from "../../vendor/modern-tar/web/index.js";
import { concat, startsWith, textOf } from "../bytes.js";

const { Zip, ZipPassThrough, strFromU8, unzipSync } = globalThis.fflate;

const ZIP_SIGNATURES = [[0x50, 0x4b, 3, 4], [0x50, 0x4b, 5, 6]];
const GZIP_SIGNATURE = [0x1f, 0x8b];
const TAR_MAGIC_OFFSET = 257;
/** S_IFLNK, in the top bits of a ZIP entry's external attributes. */
const UNIX_LINK = 0xa;
/** Stored and deflated. */
const ZIP_METHODS = [0, 8];

/** The Unix permissions of the contents that `readArchive` returns. A browser does not reveal those of other files. */
export const modes = new WeakMap();

class ArchiveError extends Error {}

const tooLarge = () => new ArchiveError("the archive is too large to import in a browser; use “kvstore apply”");
// The content of a link is its target's path, which must not become a value.
const notAFile = (path) => new ArchiveError(`${path} is a link or a device; only regular files can be imported`);

/** Pack a map of contents by path into a ZIP archive, and return its parts for a Blob. */
export function writeZip(files) {
  const parts = [];
  const archive = new Zip((error, part) => {
    if (error) throw error;
    parts.push(part);
  });
  for (const [path, content] of files) {
    const entry = new ZipPassThrough(path);
    archive.add(entry);
    entry.push(content, true);
  }
  archive.end();
  return parts;
}

/** Pack a map of contents by path into a tar archive, and return its parts for a Blob. */
export async function writeTar(files) {
  return [await packTar(Array.from(files, ([name, body]) => ({ header: { name, size: body.length }, body })))];
}

/**
 * Return the files of a ZIP, tar or gzipped tar archive by path; null if the data is not an archive.
 * @throws {Error} the archive is corrupt, contains links, or expands to more than `bytesMax`
 */
export async function readArchive(data, bytesMax) {
  try {
    if (ZIP_SIGNATURES.some((signature) => startsWith(data, Uint8Array.from(signature)))) return readZip(data, bytesMax);
    const plain = startsWith(data, Uint8Array.from(GZIP_SIGNATURE)) ? await gunzip(data, bytesMax) : data;
    return textOf(plain.subarray(TAR_MAGIC_OFFSET, TAR_MAGIC_OFFSET + 5)) === "ustar" ? await readTar(plain) : null;
  } catch (error) {
    throw error instanceof ArchiveError ? error : new Error("the archive is corrupt or truncated", { cause: error });
  }
}

async function readTar(data) {
  const files = new Map();
  // Strict mode requires the end marker. Without it files may be missing, and their keys would be pruned.
  for (const { header, data: content } of await unpackTar(data, { strict: true })) {
    if (header.type === "file") files.set(header.name, content);
    else if (header.type !== "directory") throw notAFile(header.name);
    if (content && header.mode) modes.set(content, header.mode);
  }
  return files;
}

function readZip(data, bytesMax) {
  const headers = centralHeaders(data);
  const checksums = new Map();
  const permissions = new Map();
  let total = 0;
  const filter = ({ name, attrs, compression, size, originalSize }) => {
    const { isEncrypted, crc } = headers.next().value;
    if (/[/\\]$/.test(name)) return false;
    if (attrs >>> 28 === UNIX_LINK) throw notAFile(name);
    if (isEncrypted) throw new ArchiveError(`${name} is encrypted; create the archive without a password`);
    if (!ZIP_METHODS.includes(compression)) throw new ArchiveError(`${name} uses an unsupported compression method; use deflate`);
    total += compression ? originalSize : size;
    if (total > bytesMax) throw tooLarge();
    checksums.set(name, crc);
    permissions.set(name, (attrs >>> 16) & 0o777);
    return true;
  };
  // Many tools write UTF-8 names without setting the flag for it.
  const contents = unzipSync(data, { filter, filenameDecoder: (name) => textOf(name) ?? strFromU8(name, true) });
  for (const [name, crc] of checksums) {
    if (crc32(contents[name]) !== crc) throw new ArchiveError(`${name} is corrupt`);
    if (permissions.get(name)) modes.set(contents[name], permissions.get(name));
  }
  return new Map(Array.from(checksums.keys(), (name) => [name.replaceAll("\\", "/"), contents[name]]));
}

/** Yield the fields of the central directory that fflate ignores (APPNOTE 6.3, §4.3.12 and §4.3.16). */
function* centralHeaders(data) {
  const view = new DataView(data.buffer, data.byteOffset, data.length);
  let end = data.length - 22;
  while (view.getUint32(end, true) !== 0x06054b50) end -= 1;
  for (let offset = view.getUint32(end + 16, true); ; ) {
    yield { isEncrypted: Boolean(view.getUint16(offset + 8, true) & 1), crc: view.getUint32(offset + 16, true) };
    offset += [28, 30, 32].reduce((length, field) => length + view.getUint16(offset + field, true), 46);
  }
}

/** fflate exposes its CRC-32 only through an entry that is being written. */
function crc32(content) {
  const entry = new ZipPassThrough("");
  entry.ondata = () => {};
  entry.push(content, true);
  return entry.crc >>> 0;
}

/** Use the browser's decompressor, which verifies the checksum and can be stopped at `bytesMax`. */
async function gunzip(data, bytesMax) {
  const chunks = [];
  let total = 0;
  const write = (chunk) => {
    total += chunk.length;
    if (total > bytesMax) throw tooLarge();
    chunks.push(chunk);
  };
  await new Blob([data]).stream().pipeThrough(new DecompressionStream("gzip")).pipeTo(new WritableStream({ write }));
  return concat(...chunks);
}
