// Lints the JavaScript and TypeScript files that were added after 0.8.0, and checks the types of
// those outside tests/. Run it from the repository's root, with `make lint-js`.

import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";

import js from "@eslint/js";
import { ESLint } from "eslint";
import globals from "globals";
import ts from "typescript";
import typescriptEslint from "typescript-eslint";

/** The files of this commit are exempt. */
const BASELINE = "aaf8a96c";
const BROWSER_FILES = ["docs/**", "kvstore/**"];

/** @param {string[]} args */
function gitFiles(...args) {
  return execFileSync("git", args, { encoding: "utf8" }).split("\0");
}

function addedFiles() {
  const exempt = new Set(gitFiles("ls-tree", "-rz", "--name-only", BASELINE));
  return gitFiles("ls-files", "-z", "--cached", "--others", "--exclude-standard")
    .filter((name) => /\.[cm]?[jt]sx?$/.test(name) && !name.includes("/vendor/"))
    .filter((name) => !exempt.has(name) && existsSync(name));
}

/** @param {string[]} files */
async function lintErrors(files) {
  const eslint = new ESLint({
    overrideConfigFile: true,
    overrideConfig: [
      js.configs.recommended,
      ...typescriptEslint.configs.recommended.map((rules) => ({ ...rules, files: ["**/*.{ts,cts,mts,tsx}"] })),
      { files: BROWSER_FILES, languageOptions: { globals: globals.browser } },
      { ignores: BROWSER_FILES, languageOptions: { globals: globals.node } },
    ],
  });
  const formatter = await eslint.loadFormatter();
  return formatter.format(await eslint.lintFiles(files));
}

/**
 * Unlike `tsc`, this omits the errors of the exempt files that these import.
 * @param {string[]} files
 */
function typeErrors(files) {
  const options = {
    allowJs: true,
    checkJs: true,
    strict: true,
    noEmit: true,
    module: ts.ModuleKind.Preserve,
    target: ts.ScriptTarget.ESNext,
    typeRoots: [join(import.meta.dirname, "node_modules/@types")],
    types: ["node"],
  };
  const host = ts.createCompilerHost(options);
  const program = ts.createProgram(files, options, host);
  const errors = files.flatMap((name) => ts.getPreEmitDiagnostics(program, program.getSourceFile(name)));
  return ts.formatDiagnostics(errors, host);
}

const files = addedFiles();
const errors = (await lintErrors(files)) + typeErrors(files.filter((name) => !name.startsWith("tests/")));
process.stderr.write(errors);
process.exitCode = errors ? 1 : 0;
