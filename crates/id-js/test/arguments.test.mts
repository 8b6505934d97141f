import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { configureLogging, Discovery, InvalidArgumentError } from "id-discovery";
import { NETWORK, PROTOCOL, start } from "./support.mjs";

function startWith(options: object) {
  return Discovery.start({ ...NETWORK, ...options });
}

test("options of the wrong type are TypeErrors", async () => {
  const cases: [object, RegExp][] = [
    [{ secrte: "x" }, /^unknown option "secrte": expected network, secret, /],
    [{ toString: "x" }, /^unknown option "toString"/],
    [{ secret: undefined }, /^invalid secret: expected a string, got undefined$/],
    [{ secret: Buffer.from("x") }, /^invalid secret: expected a string, got Uint8Array$/],
    [{ tags: { port: 80 } }, /^invalid tags.port: expected a string, got number$/],
    [{ tags: new Map() }, /^invalid tags: expected an object, got Map$/],
    [{ peers: ["a", null] }, /^invalid peers\[1\]: expected a string, got null$/],
    [{ membersOnly: "false" }, /^invalid membersOnly: expected a boolean, got string$/],
    [{ failureTimeout: "5s" }, /^invalid failureTimeout: expected a number of milliseconds/],
    [{ signal: new AbortController() }, /^invalid signal: expected an AbortSignal/],
  ];
  for (const [options, message] of cases) {
    await assert.rejects(startWith(options), { name: "TypeError", message });
  }
});

test("invalid values are InvalidArgumentErrors", async () => {
  const cases = [
    { network: undefined },
    { bind: "nowhere" },
    { relay: "not a URL" },
    { allow: "not an id" },
    { failureTimeout: 5 },
    { rememberGone: Number.NaN },
    { tags: { large: "x".repeat(10_000) } },
  ];
  for (const options of cases) {
    await assert.rejects(startWith(options), InvalidArgumentError, Object.keys(options).join());
  }
});

test("methods check their arguments", async (t) => {
  const node = await start(t);
  // @ts-expect-error: a signal instead of options
  assert.throws(() => node.events(AbortSignal.abort()), /expected an object, got AbortSignal/);
  // @ts-expect-error: a timeout instead of options
  await assert.rejects(node.joined(1000), TypeError);
  // @ts-expect-error: undefined does not remove a tag
  await assert.rejects(node.setTags({ role: undefined }), TypeError);
  // @ts-expect-error: no peer
  await assert.rejects(node.connect(null, PROTOCOL), /expected a Peer or a node id, got null/);
  // @ts-expect-error: the constructor is private
  assert.throws(() => new Discovery(NETWORK), /use Discovery.start/);
  // @ts-expect-error: no such level
  assert.throws(() => configureLogging({ level: "loud" }), InvalidArgumentError);
  await assert.rejects(node.connect("nobody", PROTOCOL), InvalidArgumentError);
  await assert.rejects(node.find({}, { timeout: -1 }), InvalidArgumentError);
  assert.throws(() => node.joinTopic("short", "role"), InvalidArgumentError);
});

test("errors and inspection show no secret", async (t) => {
  assert.ok(!inspect(await start(t), { showHidden: true }).includes(NETWORK.secret));
  for (const options of [{ invitation: "hunter2" }, { secret: ["hunter2"] }]) {
    await assert.rejects(startWith(options), (error) => !inspect(error).includes("hunter2"));
  }
});
