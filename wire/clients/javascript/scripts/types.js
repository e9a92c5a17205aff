/**
 * Type-check src/ and write the declarations of the public modules to types/. With `--check`, write
 * nothing and fail if types/ is out of date.
 *
 * The declarations are committed so that installing from a clone needs no build step.
 */

import { spawnSync } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";

const ROOT = path.dirname(import.meta.dirname);
const TYPES = path.join(ROOT, "types");
const HEADER = "// Generated from the JSDoc in src/ by `npm run types`. Do not edit.\n";

/** Run tsc. Return index.d.ts and every file that it reaches, by name, or null if tsc failed. */
function emitted() {
  using out = fs.mkdtempDisposableSync(path.join(os.tmpdir(), "raftlock-types-"));
  const options = ["--noEmit", "false", "--emitDeclarationOnly", "--outDir", out.path];
  const tsc = spawnSync("tsc", options, { cwd: ROOT, stdio: "inherit" });
  if (tsc.error) console.error(`Cannot run tsc (${tsc.error.message}). Run \`npm ci\` first.`);
  if (tsc.status !== 0) return null;
  const files = new Map([["index.d.ts", ""]]);
  for (const name of files.keys()) {
    const text = fs.readFileSync(path.join(out.path, name), "utf8");
    files.set(name, HEADER + text);
    for (const [, module] of text.matchAll(/(?:from |import\()"\.\/(\w+)\.js"/g))
      files.getOrInsert(`${module}.d.ts`, "");
  }
  return files;
}

function committed() {
  const names = fs.existsSync(TYPES) ? fs.readdirSync(TYPES) : [];
  return new Map(names.map((name) => [name, fs.readFileSync(path.join(TYPES, name), "utf8")]));
}

const wanted = emitted();
if (!wanted) process.exit(1);

if (process.argv.includes("--check")) {
  const found = committed();
  const names = new Set([...wanted.keys(), ...found.keys()]);
  const stale = [...names].filter((name) => wanted.get(name) !== found.get(name));
  if (stale.length > 0) {
    console.error(`Out of date in types/: ${stale.join(", ")}. Run \`npm run types\`.`);
    process.exit(1);
  }
} else {
  fs.rmSync(TYPES, { recursive: true, force: true });
  fs.mkdirSync(TYPES);
  for (const [name, text] of wanted) fs.writeFileSync(path.join(TYPES, name), text);
}
