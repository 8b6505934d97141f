// A service in an operator's private network: node greeter.mjs INVITATION_FILE DATA_DIR
//
// It greets members, and calls the greeter that a line on standard input names, in any language.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { Discovery } from "id-discovery";

const GREET = "example/greet/1";

const [file = "invitation", dataDir = "state"] = process.argv.slice(2);
const id = await Discovery.start({
  invitation: readFileSync(file, "utf8"),
  dataDir,
  tags: { role: "greeter" },
  protocols: [GREET],
});
console.log(`id: ${id.id}\nticket: ${id.ticket()}`);
await Promise.all([serve(), readInput()]);

async function serve() {
  for await (const connection of id.accept()) {
    console.log(`called by ${connection.peer}`);
    connection
      .openUni()
      .then((stream) => pipeline(["hello from Node.js"], stream))
      .then(() => connection.closed())
      .catch(() => connection.close());
  }
}

async function readInput() {
  for await (const name of createInterface({ input: process.stdin })) {
    console.log(await call(name).catch((error) => `${name} failed: ${error}`));
  }
  await id.leave();
}

/** @param {string} name */
async function call(name) {
  const signal = AbortSignal.timeout(30_000);
  for await (const { peer } of id.events({ signal })) {
    if (peer.name !== name) continue;
    const connection = await id.connect(peer, GREET, { signal });
    const greeting = await text(await connection.acceptUni({ signal }));
    connection.close();
    return `${name} says ${JSON.stringify(greeting)}`;
  }
  throw new Error("this node has left");
}
