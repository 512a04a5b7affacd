// Bundles CodeMirror for the console, with the license of each bundled package: node build.js [DIRECTORY]

import { readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";

const here = fileURLToPath(new URL(".", import.meta.url));
const target = resolve(process.argv[2] ?? join(here, "../../kvstore/member/console/static/vendor/codemirror"));

const { metafile } = await build({
  absWorkingDir: here,
  entryPoints: ["exports.js"],
  outfile: join(target, "index.js"),
  banner: { js: "// CodeMirror 6, built by release/editor. MIT license: see LICENSE in this folder." },
  bundle: true,
  format: "esm",
  minify: true,
  metafile: true,
});

const [{ inputs }] = Object.values(metafile.outputs);
const folders = Object.keys(inputs).flatMap((path) => path.match(/^.*node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []);
const notices = [...new Set(folders)].sort().map((folder) => {
  const read = (name) => readFileSync(join(here, folder, name), "utf8");
  const { name, version } = JSON.parse(read("package.json"));
  return `${name} ${version}\n\n${read("LICENSE").trim()}\n`;
});
writeFileSync(join(target, "LICENSE"), notices.join("\n---\n\n"));
