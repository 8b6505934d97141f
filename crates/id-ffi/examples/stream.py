"""Sends 1 GiB over one stream: python stream.py receive, then python stream.py send TICKET"""

import asyncio
import sys
import time

from id_discovery import Discovery

PROTOCOL, PART, N_PARTS = "example/stream/1", 1 << 20, 1 << 10


async def send(id: Discovery) -> None:
    async with await id.connect(await id.find(role="receive"), PROTOCOL) as connection:
        stream = await connection.open_uni()
        part = bytes([7]) * PART
        for _ in range(N_PARTS):
            await stream.write_all(part)
        await stream.finish()


async def receive(id: Discovery) -> None:
    print("ticket:", id.ticket, flush=True)
    async for connection in id.accept():
        stream = await connection.accept_uni()
        started, received = time.monotonic(), 0
        while part := await stream.read():
            received += len(part)
        print(f"received: {received} bytes in {time.monotonic() - started:.3f} s", flush=True)
        return


async def main(role: str, *peers: str) -> None:
    async with await Discovery.start("example stream", tags={"role": role}, protocols=[PROTOCOL], peers=peers,
                                     members_only=True, relay=False, bind="127.0.0.1:0") as id:
        await (send(id) if role == "send" else receive(id))

asyncio.run(main(*sys.argv[1:]))
