// A chat that interoperates with the Rust and Python examples: node chat.mjs NAME [TICKET]

import { createInterface } from "node:readline";
import { Discovery } from "id-discovery";

const [name = "anonymous", ...peers] = process.argv.slice(2);
const id = await Discovery.start({
  network: "example chat",
  secret: "what only its users know",
  name,
  peers,
  tags: { status: "here" },
});
const room = id.joinTopic("the room in which all of us chat", "status");
console.log(`others join by: chat NAME ${id.ticket()}`);
await Promise.all([showEvents(), showMessages(), readInput()]);

async function showEvents() {
  for await (const { kind, peer } of id.events()) {
    show(`* ${peer.name} (${peer.id.slice(0, 10)}) ${kind}: ${peer.tags.status}`);
  }
}

async function showMessages() {
  for await (const message of room) show(message.toString());
}

async function readInput() {
  for await (const line of createInterface({ input: process.stdin })) {
    if (line.startsWith("/status ")) await id.setTags({ status: line.slice("/status ".length) });
    else await room.broadcast(`${name}: ${line}`);
  }
  await id.leave();
}

/**
 * Prints untrusted text without its control characters.
 *
 * @param {string} text
 */
function show(text) {
  console.log(text.replace(/\p{C}/gu, "?"));
}
