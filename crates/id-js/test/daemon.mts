// A private network's first daemon. `id-node` and `id-cli` must be on the PATH.

import { execFile } from "node:child_process";
import type { TestContext } from "node:test";
import { promisify } from "node:util";
import { launch, temporaryDir } from "./support.mjs";

/** Starts the operator's node, named `cellar`. `cli` runs `id-cli` on it. */
export async function startDaemon(t: TestContext) {
  const dataDir = ["--data-dir", await temporaryDir(t)];
  const flags = ["--name", "cellar", "--bind", "127.0.0.1:0", ...dataDir];
  const daemon = launch(t, "id-node", ["init", "office", ...flags]);
  await daemon.line(/^ticket/);
  const cli = async (...args: string[]) => {
    const { stdout } = await promisify(execFile)("id-cli", [...args, ...dataDir]);
    return stdout.trim();
  };
  return { daemon, cli };
}
