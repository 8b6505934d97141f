"""A job queue that interoperates with the Rust example: python jobs.py work|count-primes [TICKET]"""

import asyncio
import contextlib
import struct
import sys

from id_discovery import Connection, Discovery, DiscoveryError, EventKind, Peer

COUNT_PRIMES, JOB, N_JOBS = "example/count-primes/1", 20_000, 50


async def serve(connection: Connection) -> None:
    with contextlib.suppress(DiscoveryError):  # the client may crash
        async with connection:
            send, recv = await connection.accept_bi()
            start, end = struct.unpack(">II", await recv.read_exact(8))
            numbers = range(max(start, 2), min(end, start + JOB))  # caps the work per request
            primes = (n for n in numbers if all(n % d for d in range(2, int(n**0.5) + 1)))
            await send.write_all(struct.pack(">I", await asyncio.to_thread(lambda: len(list(primes)))))
            await send.finish()


async def dispatch(id: Discovery, worker: Peer, jobs: asyncio.Queue[int], primes: asyncio.Queue[int]) -> None:
    while True:
        start = await jobs.get()
        try:
            async with await id.connect(worker, COUNT_PRIMES) as connection:
                send, recv = await connection.open_bi()
                await send.write_all(struct.pack(">II", start, start + JOB))
                primes.put_nowait(struct.unpack(">I", await recv.read_to_end(4))[0])
        except BaseException:
            jobs.put_nowait(start)  # requeue for another worker
            raise


async def track_workers(id: Discovery, jobs: asyncio.Queue[int], primes: asyncio.Queue[int]) -> None:
    workers: dict[str, asyncio.Task[None]] = {}
    async for event in id.events():
        if event.kind in (EventKind.LEFT, EventKind.LOST) and event.peer.id in workers:
            workers.pop(event.peer.id).cancel()
        elif event.peer.tags.get("role") == "work" and event.peer.id not in workers:
            workers[event.peer.id] = asyncio.create_task(dispatch(id, event.peer, jobs, primes))
            print(f"{event.peer.id[:10]} works for us", flush=True)


async def main(role: str, *peers: str) -> None:
    async with asyncio.TaskGroup() as group, await Discovery.start("example jobs", secret="what only its users know",
            tags={"role": role}, protocols=COUNT_PRIMES, peers=peers) as id:
        print("more workers join by: jobs work", id.ticket, flush=True)
        if role == "work":
            async for connection in id.accept():
                group.create_task(serve(connection))
        jobs, primes = asyncio.Queue[int](), asyncio.Queue[int]()
        for start in range(0, N_JOBS * JOB, JOB):
            jobs.put_nowait(start)
        group.create_task(track_workers(id, jobs, primes))
        print(sum([await primes.get() for _ in range(N_JOBS)]), "primes are below", N_JOBS * JOB, flush=True)

asyncio.run(main(*sys.argv[1:]))
