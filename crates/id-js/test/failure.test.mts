import assert from "node:assert/strict";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { test } from "node:test";
import { type Connection, ConnectionClosedError, PeerLostError } from "id-discovery";
import { NETWORK, node, PROTOCOL, pair, path, start } from "./support.mjs";

test("clients close early, or right after the response", async (t) => {
  const [client, server] = await pair(t);
  const echo = async (connection: Connection) => {
    for await (const stream of connection.incomingBi()) pipeline(stream, stream).catch(() => {});
  };
  const serving = (async () => {
    for await (const connection of server.accept()) await echo(connection);
  })();
  const { REQUESTS = "100" } = process.env;
  for (let n = 0; n < Number(REQUESTS); n++) {
    const connection = await client.connect(server.id, PROTOCOL);
    const stream = await connection.openBi();
    if (n % 4 === 0) await new Promise((resolve) => stream.write("pi", resolve));
    else assert.equal(await text(stream.end("ping")), "ping");
    connection.close();
  }
  await server.leave();
  await serving;
});

test("dials and reads end when the peer is lost", async (t) => {
  const client = await start(t);
  const options = { ...NETWORK, name: "worker", protocols: PROTOCOL, peers: client.ticket() };
  const program = `require("id-discovery").Discovery.start(${JSON.stringify(options)})`;
  const worker = node(t, ["-e", `${program}; process.stdin.resume()`], { cwd: path(".") });
  const peer = await client.find({ name: "worker" });
  const connection = await client.connect(peer, PROTOCOL);
  connection.closeWhenLost();
  const stream = await connection.openBi();
  worker.child.kill("SIGKILL");
  await worker.exited;
  await Promise.all([
    assert.rejects(text(stream), ConnectionClosedError),
    assert.rejects(client.connect(peer, PROTOCOL), PeerLostError),
  ]);
});
