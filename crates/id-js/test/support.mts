// Real nodes and processes on loopback, which end with their test.

import assert from "node:assert/strict";
import { type SpawnOptions, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable } from "node:stream";
import type { TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import { Discovery, type PeerEvent, type StartOptions } from "id-discovery";

export const PROTOCOL = "test/1";
export const LOOPBACK = { bind: "127.0.0.1:0", mdns: false };
export const NETWORK = { ...LOOPBACK, network: "test", secret: "the secret of the tests" };

export async function start(t: TestContext, options: StartOptions = {}): Promise<Discovery> {
  const node = await Discovery.start({ ...NETWORK, protocols: PROTOCOL, ...options });
  t.after(() => node.leave());
  return node;
}

/** Starts two nodes that list each other. */
export async function pair(t: TestContext, first?: StartOptions, second?: StartOptions) {
  const a = await start(t, first);
  const b = await start(t, { peers: a.ticket(), ...second });
  await Promise.all([a.find({}), b.find({})]);
  return [a, b] as const;
}

/** Returns both ends of a connection between two new nodes. */
export async function connected(t: TestContext) {
  const [a, b] = await pair(t);
  return await Promise.all([a.connect(b.id, PROTOCOL), next(b.accept())]);
}

export async function next<T>(iterator: AsyncIterator<T>): Promise<T> {
  const result = await iterator.next();
  assert.ok(!result.done, "the iterator has ended");
  return result.value;
}

/** Returns the next event that has one of `kinds`. */
export async function nextEvent(events: AsyncIterator<PeerEvent>, ...kinds: PeerEvent["kind"][]) {
  for (;;) {
    const event = await next(events);
    if (kinds.includes(event.kind)) return event;
  }
}

export async function temporaryDir(t: TestContext): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), "id-js-"));
  // Hooks run in the order of registration, and nodes that use the directory must end first.
  t.signal.addEventListener("abort", () => void rm(dir, { recursive: true, force: true }));
  return dir;
}

/** Returns the path of a file, given relative to this directory. */
export function path(relative: string): string {
  return fileURLToPath(new URL(relative, import.meta.url));
}

/** Starts a process. `exited` resolves to its exit code, or to the signal that killed it. */
export function launch(t: TestContext, command: string, args: string[], options?: SpawnOptions) {
  const child = spawn(command, args, { ...options, stdio: "pipe" });
  const exited = once(child, "close").then(([code, signal]): number | string => code ?? signal);
  t.after(async () => {
    child.kill("SIGKILL");
    await exited;
  });
  const [stdout, stderr] = [new Lines(child.stdout), new Lines(child.stderr)];
  /** Waits for a line of stdout, and shows stderr if the process ends without it. */
  const line = (pattern: RegExp) =>
    stdout.find(pattern).catch(async (error) => {
      await exited;
      assert.fail(`${error.message}\nstderr:\n${stderr.all.join("\n")}`);
    });
  return { child, exited, line, stdout, stderr };
}

/** Starts a Node.js program. */
export function node(t: TestContext, args: string[], options?: SpawnOptions) {
  return launch(t, process.execPath, args, options);
}

/** The lines of a process's output. */
class Lines {
  readonly all: string[] = [];
  #change = new EventTarget();
  #hasEnded = false;

  constructor(input: Readable) {
    const notify = () => this.#change.dispatchEvent(new Event("change"));
    const lines = createInterface({ input });
    lines.on("line", (line) => this.all.push(line)).on("line", notify);
    lines.on("close", () => {
      this.#hasEnded = true;
      notify();
    });
  }

  /** Waits for a matching line, and returns the pattern's first group or else the match. */
  async find(pattern: RegExp): Promise<string> {
    for (;;) {
      const match = this.all.map((line) => pattern.exec(line)).find((it) => it);
      if (match) return match[1] ?? match[0];
      assert.ok(!this.#hasEnded, `no line matches ${pattern}:\n${this.all.join("\n")}`);
      await once(this.#change, "change");
    }
  }
}
