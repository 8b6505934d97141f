"""A chat that interoperates with the Rust example: python chat.py NAME [TICKET]"""

import asyncio
import contextlib
import sys

from id_discovery import Connection, Discovery, DiscoveryError, Topic

ROOM, WHISPER, MAX_WHISPER = b"the room in which all of us chat", "example/whisper/1", 1000
VERBS = {"UP": "is", "CHANGED": "is now", "BACK": "is", "LEFT": "has left, and was", "LOST": "is lost, and was"}


def show(text: str) -> None:
    """Prints untrusted text without its control characters."""
    print("".join(char if char.isprintable() else "?" for char in text), flush=True)


async def show_events(id: Discovery) -> None:
    async for event in id.events():
        if verb := VERBS.get(event.kind.name):
            show(f"* {event.peer.name} ({event.peer.id[:10]}) {verb} {event.peer.tags.get('status', 'quiet')}")


async def listen(room: Topic) -> None:
    async for message in room:
        show(message.decode(errors="replace"))


async def read_whisper(connection: Connection) -> None:
    with contextlib.suppress(DiscoveryError, TimeoutError):  # the peer sent nothing, or too much
        async with connection, asyncio.timeout(10):
            text = await (await connection.accept_uni()).read_to_end(MAX_WHISPER)
            show(f"{connection.peer[:10]} whispers: {text.decode(errors='replace')}")


async def accept_whispers(id: Discovery, group: asyncio.TaskGroup) -> None:
    async for connection in id.accept():
        group.create_task(read_whisper(connection))


async def main(name: str, *peers: str) -> None:
    async with asyncio.TaskGroup() as group, await Discovery.start("example chat", secret="what only its users know",
            name=name, peers=peers, tags={"status": "here"}, protocols=WHISPER) as id:
        show(f"others join by: chat NAME {id.ticket}")
        room = id.join_topic(ROOM, tag="status")
        for task in (show_events(id), listen(room), accept_whispers(id, group)):
            group.create_task(task)
        while (line := (await asyncio.to_thread(sys.stdin.readline)).strip()) not in ("", "/leave"):
            first, _, rest = line.partition(" ")
            if first == "/status":
                await id.set_tags(status=rest)
            elif not first.startswith("@"):
                await room.broadcast(f"{name}: {line}".encode())
            for peer in [peer for peer in id.peers() if first == f"@{peer.name}"]:
                with contextlib.suppress(DiscoveryError):  # the peer is gone
                    async with await id.connect(peer, WHISPER) as connection:
                        await (stream := await connection.open_uni()).write_all(rest.encode()[:MAX_WHISPER])
                        await stream.finish()

asyncio.run(main(*sys.argv[1:]))
