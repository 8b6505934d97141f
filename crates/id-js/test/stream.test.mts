import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { Readable } from "node:stream";
import { buffer, text } from "node:stream/consumers";
import { finished, pipeline } from "node:stream/promises";
import { test } from "node:test";
import { ConnectionClosedError, StreamResetError } from "id-discovery";
import { connected, next, PROTOCOL } from "./support.mjs";

const MIB = 1 << 20;

test("a response can follow the end of its request", async (t) => {
  const [client, server] = await connected(t);
  assert.deepEqual([client.protocol, server.protocol], [PROTOCOL, PROTOCOL]);
  const outgoing = (await client.openBi()).end("ping");
  const incoming = await next(server.incomingBi());
  incoming.end(`${await text(incoming)} pong`);
  assert.equal(await text(outgoing), "ping pong");
  await Promise.all([finished(outgoing), finished(incoming)]);
});

test("pipeline echoes chunks of all sizes", async (t) => {
  const [client, server] = await connected(t);
  const sizes = [1, 0, 3 * MIB, ...Array(2000).fill(7), MIB];
  const chunks = sizes.map((size) => randomBytes(size));
  const echoed = pipeline(Readable.from(chunks), await client.openBi(), buffer);
  const stream = await server.acceptBi();
  await pipeline(stream, stream);
  assert.ok((await echoed).equals(Buffer.concat(chunks)));
});

test("a stream carries HTTP", async (t) => {
  const [client, server] = await connected(t);
  const stream = await client.openBi();
  const responded = once(request({ path: "/a", createConnection: () => stream }).end(), "response");
  const http = createServer((request, response) => response.end(`path ${request.url}`));
  http.emit("connection", await server.acceptBi());
  assert.equal(await text((await responded)[0]), "path /a");
});

test("a slow reader limits the writer", async (t) => {
  const [client, server] = await connected(t);
  let [nProduced, nConsumed, maxAhead] = [0, 0, 0];
  function* produce() {
    for (; nProduced < 32 * MIB; nProduced += MIB / 4) yield Buffer.alloc(MIB / 4);
  }
  const source = Readable.from(produce(), { objectMode: false });
  const sending = pipeline(source, await client.openUni());
  for await (const chunk of await server.acceptUni()) {
    nConsumed += chunk.length;
    maxAhead = Math.max(maxAhead, nProduced - nConsumed);
    // A round trip, during which a writer without backpressure would run ahead.
    const [sent, stream] = [(await server.openUni()).end("."), client.acceptUni()];
    await Promise.all([finished(sent), stream.then(text)]);
  }
  await sending;
  assert.equal(nConsumed, 32 * MIB);
  assert.ok(maxAhead < 8 * MIB, `the writer was ${maxAhead} bytes ahead`);
});

test("a failed source resets the stream", async (t) => {
  const [client, server] = await connected(t);
  const accepted = server.acceptUni();
  async function* produce() {
    yield "the first half";
    await accepted;
    throw new Error("disk failure");
  }
  await assert.rejects(pipeline(produce, await client.openUni()), /disk failure/);
  await assert.rejects(text(await accepted), StreamResetError);
});

test("aborting a blocked pipeline resets the stream", async (t) => {
  const [client, server] = await connected(t);
  const controller = new AbortController();
  const source = Readable.from([Buffer.alloc(16 * MIB)]);
  const sending = pipeline(source, await client.openUni(), { signal: controller.signal });
  const stream = await server.acceptUni();
  controller.abort();
  await assert.rejects(sending, { name: "AbortError" });
  await assert.rejects(buffer(stream), StreamResetError);
});

test("reset and stop send their codes", async (t) => {
  const [client, server] = await connected(t);
  const reset = await client.openUni();
  await new Promise((resolve) => reset.write("x", resolve));
  reset.reset(7);
  await assert.rejects(text(await server.acceptUni()), { resetCode: 7 });

  const stopped = (await client.openUni()).end(Buffer.alloc(16 * MIB));
  (await server.acceptUni()).stop(8);
  await assert.rejects(finished(stopped), { code: "ERR_ID_STREAM_RESET", resetCode: 8 });
});

test("destroyed streams free their slots without garbage collection", async (t) => {
  const [client, server] = await connected(t);
  const kept = [];
  for (let n = 0; n < 250; n++) {
    const outgoing = await client.openBi();
    outgoing.write("x");
    const incoming = await server.acceptBi();
    kept.push(outgoing.destroy(), incoming.destroy());
  }
  assert.equal(kept.length, 500);
});

test("closing a connection fails its streams and ends its iterators", async (t) => {
  const [client, server] = await connected(t);
  (await client.openUni()).write("unfinished");
  const stream = await server.acceptUni();
  await once(stream, "readable");
  const [reading, accepting] = [text(stream), server.incomingBi().next()];
  client.close(9, "bye");
  await assert.rejects(reading, { name: "ConnectionClosedError", closeCode: 9, reason: "bye" });
  assert.equal((await accepting).done, true);
  assert.match(await server.closed(), /bye/);
  await assert.rejects(client.openBi(), new ConnectionClosedError(undefined, ""));
});
