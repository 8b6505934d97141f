import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import { Discovery, LeftError, TimeoutError, version } from "id-discovery";
import { NETWORK, next, nextEvent, PROTOCOL, pair, start, temporaryDir } from "./support.mjs";

test("require and import share one module, of the library's version", () => {
  const require = createRequire(import.meta.url);
  assert.equal(require("id-discovery").Discovery, Discovery);
  assert.equal(version.split("+")[0], require("id-discovery/package.json").version);
});

test("find returns the peer with all of the tags", async (t) => {
  const [a] = await pair(t, {}, { tags: { role: "worker" } });
  const finding = a.find({ role: "worker", zone: "b" });
  const c = await start(t, { name: "c", tags: { role: "worker", zone: "b" }, peers: a.ticket() });
  const peer = await finding;
  assert.deepEqual(
    { ...peer, tags: { ...peer.tags }, agent: "" },
    {
      id: c.id,
      name: "c",
      tags: { role: "worker", zone: "b" },
      agent: "",
      state: "here",
      ip: "127.0.0.1",
      goneSince: undefined,
    },
  );
  assert.equal(a.peers().length, 2);
});

test("find and joined time out", async (t) => {
  const node = await start(t);
  await assert.rejects(node.find({ role: "none" }, { timeout: 20 }), TimeoutError);
  await assert.rejects(node.joined({ timeout: 20 }), { code: "ERR_ID_TIMEOUT" });
});

test("events follow a peer from its join to its leave", async (t) => {
  const [a, b] = await pair(t, { rememberGone: 60_000 }, { tags: { old: "1", kept: "2" } });
  const events = a.events();
  assert.equal((await next(events)).kind, "up");
  await b.setTags({ old: null, new: "3" });
  assert.deepEqual({ ...(await a.find({ new: "3" })).tags }, { kept: "2", new: "3" });
  await b.setName("renamed");
  while ((await nextEvent(events, "changed")).peer.name !== "renamed");

  const before = Date.now();
  await b.leave();
  assert.equal((await nextEvent(events, "left", "lost")).kind, "left");
  assert.deepEqual(a.peers(), []);
  const [gone] = a.gone();
  assert.deepEqual([gone?.id, gone?.state], [b.id, "left"]);
  assert.ok(Math.abs(Number(gone?.goneSince) - before) < 60_000);
  assert.equal(await a.forget(b.id), true);
  assert.deepEqual(a.gone(), []);
});

test("tags named like properties of Object stay data", async (t) => {
  const tags = JSON.parse('{"__proto__": "a", "constructor": "b"}');
  const [a] = await pair(t, {}, { tags });
  const peer = await a.find(tags);
  assert.deepEqual(Object.entries(peer.tags).sort(), Object.entries(tags));
  assert.equal(peer.tags.toString, undefined);
});

test("leaving ends iterators and fails waiting calls", async (t) => {
  const node = await start(t);
  const topic = node.joinTopic(Buffer.alloc(32), "role");
  const ends = [node.events().next(), node.accept().next(), topic.messages().next()];
  const failures = [node.find({}), node.joined()].map((call) => assert.rejects(call, LeftError));
  await Promise.all([node.leave(), node.leave(), ...failures]);
  for (const end of ends) assert.equal((await end).done, true);
  assert.throws(() => node.peers(), { code: "ERR_ID_LEFT" });
  await assert.rejects(node.connect(node.id, PROTOCOL), LeftError);
});

test("await using leaves the network", async (t) => {
  const a = await start(t);
  const events = a.events();
  {
    await using b = await Discovery.start({ ...NETWORK, peers: a.ticket() });
    assert.equal((await nextEvent(events, "up")).peer.id, b.id);
  }
  assert.equal((await nextEvent(events, "left", "lost")).kind, "left");
});

test("dataDir keeps the id", async (t) => {
  const dataDir = await temporaryDir(t);
  const first = await start(t, { dataDir });
  await first.leave();
  assert.equal((await start(t, { dataDir })).id, first.id);
});

test("an observer lists peers without being listed", async (t) => {
  const a = await start(t);
  const observer = await start(t, { observer: true, protocols: [], peers: a.ticket() });
  const b = await start(t, { name: "b", tags: { role: "b" }, peers: a.ticket() });
  await Promise.all([observer.find({ role: "b" }), a.find({ role: "b" })]);
  assert.deepEqual(
    a.peers().map((peer) => peer.id),
    [b.id],
  );
});

test("a topic delivers broadcasts until it is left", async (t) => {
  const tags = { room: "1" };
  const [a, b] = await pair(t, { tags }, { tags });
  using here = a.joinTopic(Buffer.alloc(32, 7), "room=1");
  const there = b.joinTopic(Buffer.alloc(32, 7), "room");
  // A message is cached for neighbours that connect shortly after it.
  await here.broadcast("grüße");
  const messages = there.messages();
  assert.equal(String(await next(messages)), "grüße");
  await assert.rejects(here.broadcast(Buffer.alloc(5000)), { code: "ERR_ID_INVALID_ARGUMENT" });

  const waiting = messages.next();
  there.leave();
  assert.equal((await waiting).done, true);
  await assert.rejects(there.broadcast("late"), LeftError);
  b.joinTopic(Buffer.alloc(32, 7), "room").leave();
});
