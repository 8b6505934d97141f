// Joins a network in a process or a worker thread, then ends in the way that its arguments name.

import { once } from "node:events";
import { Worker } from "node:worker_threads";

async function main([settings = "", ending = "", ...rest]: string[]): Promise<void> {
  if (ending === "worker") return await superviseWorker(settings, rest);
  // Not at the top: the main thread of a worker must not load the package.
  const { Discovery }: typeof import("id-discovery") = require("id-discovery");
  const node = await Discovery.start(JSON.parse(settings));
  await node.find({ listed: "yes" });
  if (ending === "return") return;
  void node.accept().next();
  void node.find({ never: "matches" }).catch(() => {});
  switch (ending) {
    case "exit":
      return process.exit(3);
    case "throw":
      throw new Error("expected failure");
    case "block":
      console.log("blocking");
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 14_000);
      return await node.leave();
    case "wait":
      // This timer fires only if the pending calls keep the event loop alive.
      setTimeout(() => console.log("waiting"), 100).unref();
  }
}

async function superviseWorker(settings: string, [ending = ""]: string[]): Promise<void> {
  const isExternal = ending === "terminate" || ending === "main-exit";
  const argv = [settings, isExternal ? "wait" : ending];
  const worker = new Worker(__filename, { argv, stdout: true });
  if (isExternal) await once(worker.stdout, "data");
  if (ending === "terminate") await worker.terminate();
  if (ending === "main-exit") process.exit(4);
}

void main(process.argv.slice(2));
