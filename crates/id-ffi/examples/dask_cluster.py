"""A Dask cluster whose scheduler may move: INVITATION=… python dask_cluster.py scheduler|worker|client

The invitation comes from `id-cli invite --name dask --reusable`. Dask's own TCP connections are not
authenticated: use its TLS settings outside a trusted LAN.
"""

import asyncio
import contextlib
import os
import sys

from distributed import Client, Scheduler, Worker
from id_discovery import Discovery


async def find_scheduler(id: Discovery) -> str:
    peer = await id.find(role="scheduler")
    host = f"[{peer.ip}]" if ":" in str(peer.ip) else peer.ip
    return f"tcp://{host}:{peer.tags['port']}"


async def scheduler(id: Discovery) -> None:
    async with Scheduler(port=0, dashboard_address=None) as scheduler:
        await id.set_tags(role="scheduler", port=str(scheduler.port))
        print("scheduling at port", scheduler.port, flush=True)
        await scheduler.finished()


async def worker(id: Discovery) -> None:
    while True:
        address = await find_scheduler(id)
        # A scheduler that has just crashed is still listed, so the attempt must be short.
        with contextlib.suppress(OSError, RuntimeError):
            async with Worker(address, death_timeout=1, dashboard_address=None) as worker:
                print("working for", address, flush=True)
                await worker.finished()


async def client(id: Discovery) -> None:
    async with Client(await find_scheduler(id), asynchronous=True) as client:
        print("sum:", await client.submit(sum, range(100)), flush=True)


async def main(role: str) -> None:
    async with await Discovery.start(invitation=os.environ["INVITATION"]) as id:
        await {"scheduler": scheduler, "worker": worker, "client": client}[role](id)

asyncio.run(main(*sys.argv[1:]))
