import assert from "node:assert/strict";
import { test } from "node:test";
import {
  ConnectionClosedError,
  Discovery,
  DiscoveryError,
  IncompleteListError,
  TimeoutError,
} from "id-discovery";
import { startDaemon } from "./daemon.mjs";
import { LOOPBACK, next, PROTOCOL, pair, start, temporaryDir } from "./support.mjs";

const OUTSIDER = { secret: "another secret", membersOnly: false };

test("an outsider's connection never reaches accept", async (t) => {
  const [server, member] = await pair(t);
  const accepting = next(server.accept());
  const outsider = await start(t, { ...OUTSIDER, peers: server.ticket() });
  const refused = await outsider.connect(server.id, PROTOCOL);
  await assert.rejects(refused.acceptUni(), { name: "ConnectionClosedError", closeCode: 403 });

  using _connection = await member.connect(server.id, PROTOCOL);
  assert.equal((await accepting).peer, member.id);
});

test("connect refuses an outsider", async (t) => {
  const outsider = await start(t, OUTSIDER);
  const member = await start(t, { peers: outsider.ticket() });
  await assert.rejects(member.connect(outsider.id, PROTOCOL), { code: "ERR_ID_NOT_MEMBER" });
});

test("membersOnly false accepts an outsider", async (t) => {
  const server = await start(t, { membersOnly: false });
  const outsider = await start(t, { ...OUTSIDER, peers: server.ticket() });
  using _connection = await outsider.connect(server.id, PROTOCOL);
  assert.equal((await next(server.accept())).peer, outsider.id);
});

test("tryPeers throws until the list is complete", async (t) => {
  const dataDir = await temporaryDir(t);
  const stopped = await start(t, { dataDir });
  const ticket = stopped.ticket();
  await stopped.leave();
  const node = await start(t, { peers: ticket });
  assert.throws(
    () => node.tryPeers(),
    (error) =>
      error instanceof IncompleteListError &&
      error.code === "ERR_ID_INCOMPLETE_LIST" &&
      ["joining", "isolated"].includes(error.standing.state),
  );
  assert.deepEqual(node.peers(), []);

  const back = await start(t, { dataDir, peers: node.ticket() });
  await Promise.all([node.joined(), node.find({})]);
  assert.deepEqual(
    node.tryPeers().map((peer) => peer.id),
    [back.id],
  );
});

test("setAccess disconnects a denied member", async (t) => {
  const [server, member] = await pair(t);
  const connection = await member.connect(server.id, PROTOCOL);
  using _accepted = await next(server.accept());
  await server.setAccess({ deny: member.id });
  await assert.rejects(connection.acceptUni(), ConnectionClosedError);
});

test("invited nodes join a daemon, and a revoked one is disconnected", async (t) => {
  const { cli } = await startDaemon(t);
  const invite = async (name: string) => {
    const [invitation, dataDir] = [await cli("invite", "--name", name), await temporaryDir(t)];
    const options = { ...LOOPBACK, invitation, dataDir, tags: { name }, protocols: PROTOCOL };
    const node = await Discovery.start(options);
    t.after(() => node.leave());
    return { node, options };
  };
  const [app, laptop] = [await invite("app"), await invite("laptop")];
  const peer = await laptop.node.find({ name: "app" });
  assert.equal(peer.name, "app");
  assert.match(await cli("members"), /^app .* member/m);
  using _connection = await laptop.node.connect(peer, PROTOCOL);
  const accepted = await next(app.node.accept());

  await cli("revoke", "laptop", "--yes");
  await assert.rejects(accepted.acceptUni(), DiscoveryError);

  // The invitation is used up and the secret has changed; the data directory has the new one.
  await app.node.leave();
  await using restarted = await Discovery.start(app.options);
  await restarted.joined();
  assert.ok(restarted.peers().some((peer) => peer.name === "cellar"));
  assert.equal(restarted.standing().state, "member");
});

test("waiting for an offline operator times out or is aborted", async (t) => {
  const { daemon, cli } = await startDaemon(t);
  const options = { ...LOOPBACK, invitation: await cli("invite", "--name", "app") };
  daemon.child.kill("SIGKILL");
  await daemon.exited;
  await assert.rejects(Discovery.start({ ...options, joinTimeout: 100 }), TimeoutError);
  const signal = AbortSignal.timeout(100);
  await assert.rejects(Discovery.start({ ...options, signal }), (error) => error === signal.reason);
});
