// Builds dist/: the addon for this platform, the compiled TypeScript, and the licence texts.
// ID_JS_LIBRARY names a library that is already built; otherwise cargo builds a release.
// With --without-addon, the package relies on a platform's package, as in a release.

import { execFileSync } from "node:child_process";
import { copyFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

const root = fileURLToPath(new URL("..", import.meta.url));
const dist = join(root, "dist");

/** Builds the addon, and returns its path. */
function buildLibrary() {
  const args = ["build", "--release", "--locked", "--package", "id-js"];
  const output = execFileSync("cargo", [...args, "--message-format=json-render-diagnostics"], {
    cwd: root,
    encoding: "utf8",
    maxBuffer: 1 << 26,
    stdio: ["ignore", "pipe", "inherit"],
  });
  const messages = output.split("\n").flatMap((line) => (line ? [JSON.parse(line)] : []));
  /** @type {string[]} */
  const files = messages.findLast((message) => message.target?.name === "id_js").filenames;
  const library = files.find((file) => /\.(so|dylib|dll)$/.test(file));
  if (!library) throw new Error("cargo built no shared library");
  return library;
}

rmSync(dist, { recursive: true, force: true });
const tsc = join(root, "node_modules/typescript/bin/tsc");
execFileSync(process.execPath, [tsc], { cwd: root, stdio: "inherit" });
if (!process.argv.includes("--without-addon")) {
  const { addonName } = createRequire(import.meta.url)("../dist/platform.js");
  copyFileSync(resolve(process.env.ID_JS_LIBRARY ?? buildLibrary()), join(dist, addonName()));
}
for (const licence of ["LICENSE-APACHE", "LICENSE-MIT"]) {
  copyFileSync(join(root, "../..", licence), join(dist, licence));
}
