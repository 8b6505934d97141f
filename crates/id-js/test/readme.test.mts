// Runs the programs of the installed README, and the example. They use mDNS on all interfaces, so
// `cargo xtask test javascript` runs them in a network namespace.

import assert from "node:assert/strict";
import { readFile, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { gunzipSync } from "node:zlib";
import { startDaemon } from "./daemon.mjs";
import { node, path, temporaryDir } from "./support.mjs";

const manifest = createRequire(import.meta.url).resolve("id-discovery/package.json");
const readme = await readFile(manifest.replace(/package\.json$/, "README.md"), "utf8");
const programs = [...readme.matchAll(/^```js\n(\/\/ (\w+\.mjs).*?)^```/gms)];
for (const [, source = "", name = ""] of programs) await writeFile(path(name), source);

test("each program of the README has a test", () => {
  const names = programs.map(([, , name]) => name);
  assert.deepEqual(names, ["hello.mjs", "server.mjs", "client.mjs", "member.mjs"]);
  assert.equal(readme.split("```js").length - 1, names.length);
});

test("hello.mjs finds its twin, and leaves at SIGTERM", async (t) => {
  const env = { ...process.env, SECRET: "a secret for the twins" };
  const [a, b] = [node(t, [path("hello.mjs")], { env }), node(t, [path("hello.mjs")], { env })];
  const [idOfB] = await Promise.all([a, b].map((it) => it.line(/^up (\w{64})/)));
  b.child.kill("SIGTERM");
  assert.equal(await b.exited, 0);
  assert.equal(await a.line(/^left (\w{64})/), idOfB);
});

test("client.mjs gets its input compressed by server.mjs", async (t) => {
  const env = { ...process.env, SECRET: "a secret for this test" };
  node(t, [path("server.mjs")], { env });
  const client = node(t, [path("client.mjs")], { env });
  client.child.stdin.end(readme);
  assert.equal(String(gunzipSync(await buffer(client.child.stdout))), readme);
  assert.equal(await client.exited, 0);
});

test("member.mjs joins a daemon, and again after a restart", async (t) => {
  const { cli } = await startDaemon(t);
  const env = { ...process.env, INVITATION: await cli("invite", "--name", "app") };
  const cwd = await temporaryDir(t);
  for (const _ of ["first", "again"]) {
    const member = node(t, [path("member.mjs")], { env, cwd });
    await member.line(/^members: .*cellar/);
    assert.equal(await member.exited, 0);
  }
});

test("the chat example delivers lines and statuses", async (t) => {
  const ash = node(t, [path("../examples/chat.mjs"), "ash"]);
  const birch = node(t, [path("../examples/chat.mjs"), "birch", await ash.line(/NAME (\S+)/)]);
  await Promise.all([ash.line(/birch .* up: here/), birch.line(/ash .* up: here/)]);
  birch.child.stdin.write("hi\n/status away\n");
  await Promise.all([ash.line(/^birch: hi$/), ash.line(/birch .* changed: away/)]);
  birch.child.stdin.end();
  assert.equal(await birch.exited, 0);
  await ash.line(/birch .* left/);
});
