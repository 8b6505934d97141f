import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { test } from "node:test";
import { configureLogging, type LogRecord } from "id-discovery";
import { NETWORK, node, pair, path, start } from "./support.mjs";

test("a wrong secret is a warning on stderr", async (t) => {
  const seed = await start(t);
  const settings = JSON.stringify({ ...NETWORK, secret: "mistyped", peers: seed.ticket() });
  const { stderr } = node(t, [path("programs/lifetime.cjs"), settings, "wait"]);
  await stderr.find(/^id-discovery warn: .*secret/);
  assert.doesNotMatch(stderr.all.join("\n"), /mistyped/);
});

test("onLog receives the records of its level", async (t) => {
  const records = new EventEmitter();
  configureLogging({ level: "info", onLog: (record) => records.emit(record.event ?? "", record) });
  const added = once(records, "peer_added");
  await pair(t);
  const record: LogRecord = (await added)[0];
  assert.equal(record.level, "info");
  assert.match(record.target, /^id_discovery/);
  assert.ok(Math.abs(Date.now() - record.time.getTime()) < 60_000);
});
