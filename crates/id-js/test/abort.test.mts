import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { text } from "node:stream/consumers";
import { finished } from "node:stream/promises";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Discovery } from "id-discovery";
import { connected, NETWORK, next, PROTOCOL, pair, start } from "./support.mjs";

test("waiting calls reject with the signal's reason", async (t) => {
  const [node, [connection]] = await Promise.all([start(t), connected(t)]);
  const topic = node.joinTopic(Buffer.alloc(32), "role");
  const calls = (signal: AbortSignal) => [
    node.joined({ signal }),
    node.find({}, { signal }),
    node.events({ signal }).next(),
    node.accept({ signal }).next(),
    topic.messages({ signal }).next(),
    connection.acceptBi({ signal }),
    connection.acceptUni({ signal }),
    connection.incomingBi({ signal }).next(),
    connection.incomingUni({ signal }).next(),
    connection.closed({ signal }),
  ];
  const reason = new Error("enough");
  const controller = new AbortController();
  const results = Promise.allSettled([
    ...calls(controller.signal),
    ...calls(AbortSignal.abort(reason)),
    Discovery.start({ ...NETWORK, signal: AbortSignal.abort(reason) }),
  ]);
  controller.abort(reason);
  for (const result of await results) assert.deepEqual(result, { status: "rejected", reason });
  assert.deepEqual(getEventListeners(controller.signal, "abort"), []);
});

test("a completed call removes its listener", async (t) => {
  const [a] = await pair(t);
  const { signal } = new AbortController();
  await Promise.all(Array.from({ length: 20 }, () => a.find({}, { signal })));
  assert.deepEqual(getEventListeners(signal, "abort"), []);
});

test("an aborted or returned accept leaves the connection to the next one", async (t) => {
  const [a, b] = await pair(t);
  const controller = new AbortController();
  const aborted = b.accept({ signal: controller.signal }).next();
  const iterator = b.accept();
  const returned = iterator.next();
  controller.abort();
  await assert.rejects(aborted, { name: "AbortError" });
  await iterator.return?.();
  assert.equal((await returned).done, true);

  using _connection = await a.connect(b.id, PROTOCOL);
  assert.equal((await next(b.accept())).peer, a.id);
});

test("aborts that race with arrivals lose no stream", async (t) => {
  const [client, server] = await connected(t);
  const sent = Array.from({ length: 200 }, (_, n) => String(n));
  const sending = (async () => {
    for (const message of sent) await finished((await client.openUni()).end(message));
  })();
  const received = [];
  let nAborted = 0;
  while (received.length < sent.length) {
    const controller = new AbortController();
    const accepting = server.acceptUni({ signal: controller.signal }).catch((error) => {
      assert.equal(error.name, "AbortError");
      nAborted++;
    });
    await setImmediate();
    controller.abort();
    const stream = await accepting;
    if (stream) received.push(await text(stream));
  }
  await sending;
  assert.deepEqual(received, sent);
  assert.ok(nAborted > 0);
});
