"""Tests of the async API, with nodes on loopback."""

import asyncio
import contextlib
import socket
import subprocess
import sys
import time
import unittest
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

from id_discovery import (
    Connection,
    ConnectionClosed,
    Discovery,
    DiscoveryError,
    EventKind,
    Incoming,
    Left,
    NobodyMet,
    StreamEnded,
    StreamReset,
    Topic,
    __version__,
)

ECHO = "test/echo/1"


async def start(*tickets: str, role: str = "echo") -> Discovery:
    return await Discovery.start(
        "tests", secret="theirs", tags={"role": role}, protocols=ECHO,
        peers=tickets, relay=False, bind="127.0.0.1:0",
    )


async def echo(connection: Connection) -> None:
    send, recv = await connection.accept_bi()
    while part := await recv.read():
        await send.write_all(part)
    await send.finish()


@contextlib.asynccontextmanager
async def two() -> AsyncIterator[tuple[Discovery, Discovery]]:
    """Yields two nodes; the second bootstraps from the first."""
    async with asyncio.timeout(40), await start() as ash, await start(ash.ticket, role="asker") as birch:
        yield ash, birch


@contextlib.asynccontextmanager
async def connected() -> AsyncIterator[tuple[Connection, Connection]]:
    """Yields both ends of a connection."""
    async with two() as (ash, birch):
        connection = await birch.connect(ash.id, ECHO)
        yield connection, await anext(ash.accept())


async def cancel_next(*iterators: Incoming[Any] | Topic) -> None:
    for iterator in iterators:
        waiting = asyncio.create_task(anext(iterator))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([waiting])


BUSY_AT_THE_END = """
import asyncio, threading
from id_discovery import Discovery

def start(*peers):
    return Discovery.start("tests", protocols=["busy"], peers=peers, relay=False, bind="127.0.0.1:0")

async def write(stream):
    while True:
        await stream.write_all(bytes(1000))

async def read(stream):
    while await stream.read(100):
        started.set()

async def keep_busy():
    async with await start() as ash, await start(ash.ticket) as birch:
        connection = await birch.connect(ash.id, "busy")
        writing = asyncio.create_task(write(await connection.open_uni()))
        await read(await (await anext(ash.accept())).accept_uni())

started = threading.Event()
threading.Thread(target=lambda: asyncio.run(keep_busy()), daemon=True).start()
started.wait()
"""


class Tests(unittest.IsolatedAsyncioTestCase):
    async def test_joins_by_host_name(self) -> None:
        with socket.socket(type=socket.SOCK_DGRAM) as free:
            free.bind(("127.0.0.1", 0))
            port = free.getsockname()[1]
        seed = await Discovery.start(
            "tests", secret="theirs", tags={"role": "seed"}, relay=False, bind=f"127.0.0.1:{port}", advertise="localhost",
        )
        async with asyncio.timeout(40), seed, await start(f"localhost:{port}") as birch:
            self.assertEqual((await birch.find(role="seed")).id, seed.id)
        with self.assertRaisesRegex(DiscoveryError, "invalid address"):
            await Discovery.start("tests", relay=False, bind="127.0.0.1:0", advertise="0.0.0.0")

    async def test_failure_timeout_is_validated(self) -> None:
        async with await Discovery.start("tests", relay=False, bind="127.0.0.1:0", failure_timeout=1.5):
            pass
        for seconds in (0.5, 601, -1, float("nan")):
            with self.assertRaisesRegex(DiscoveryError, "expected 1 to 600 s"):
                await Discovery.start("tests", relay=False, bind="127.0.0.1:0", failure_timeout=seconds)

    async def test_discover_echo_and_leave(self) -> None:
        async with asyncio.timeout(40), await start() as ash:
            async with await start(ash.ticket, role="asker") as birch:
                self.assertEqual((await ash.find(role="asker")).id, birch.id)
                events = ash.events()
                self.assertEqual((await anext(events)).kind, EventKind.UP)
                connection = await birch.connect(await birch.find(role="echo"), ECHO)
                accepted = await anext(ash.accept())
                self.assertEqual((accepted.peer, accepted.protocol), (birch.id, ECHO))
                answering = asyncio.create_task(echo(accepted))
                send, recv = await connection.open_bi()
                said = bytes(range(256)) * 8192
                sending = asyncio.create_task(send.write_all(memoryview(said)))
                self.assertEqual(await recv.read_exact(300), said[:300])
                await sending
                await send.finish()
                self.assertEqual(await recv.read_to_end(len(said)), said[300:])
                self.assertEqual(await recv.read(), b"")
                await answering
            while (event := await anext(events)).kind != EventKind.LEFT:
                self.assertNotEqual(event.kind, EventKind.LOST)
            self.assertEqual(event.peer.id, birch.id)

    async def test_errors_name_the_cause(self) -> None:
        for settings, why in [
            ({"network": ""}, "topic"),
            ({"network": "tests", "peers": ["nonsense"]}, "nonsense"),
            ({"network": "tests", "bind": "nowhere"}, "address"),
        ]:
            with self.assertRaisesRegex(DiscoveryError, why):
                await Discovery.start(**settings, relay=False)  # type: ignore[arg-type]
        async with await start() as ash:
            with self.assertRaisesRegex(DiscoveryError, 'invalid node id "ash": expected 64 hex digits'):
                await ash.connect("ash", ECHO)
        with self.assertRaisesRegex(DiscoveryError, "left"):
            ash.peers()

    async def test_find_is_cancellable(self) -> None:
        async with await start() as ash:
            started = time.monotonic()
            with self.assertRaises(TimeoutError):
                async with asyncio.timeout(0.05):
                    await ash.find(role="nobody")
            self.assertLess(time.monotonic() - started, 10)
            self.assertEqual(ash.peers(), [])

    async def test_cancelled_read_loses_no_data(self) -> None:
        async with connected() as (ash, birch):
            send = await ash.open_uni()
            await send.write_all(b"-")
            recv = await birch.accept_uni()
            heard = await recv.read()
            said = bytes(range(200))
            reads: list[Callable[[], Coroutine[Any, Any, bytes]]]
            reads = [recv.read, lambda: recv.read_exact(3), lambda: recv.read_to_end(1000)]
            for number in said:
                reading = asyncio.create_task(reads[number % 3]())
                await asyncio.sleep(0)
                await send.write_all(bytes([number]))
                for _ in range(number % 4):
                    await asyncio.sleep(0)
                reading.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    heard += await reading
            self.assertEqual(heard + await recv.read_exact(1 + len(said) - len(heard)), b"-" + said)

    async def test_cancelled_write_or_drop_resets_stream(self) -> None:
        async with connected() as (ash, birch):
            send = await ash.open_uni()
            writing = asyncio.create_task(send.write_all(bytes(20_000_000)))
            recv = await birch.accept_uni()
            await recv.read_exact(1000)
            writing.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await writing
            for _ in range(2):
                with self.assertRaises(StreamReset):
                    await recv.read_to_end(1_000_000_000)
            for call in (send.write_all(b"more"), send.finish()):
                with self.assertRaisesRegex(DiscoveryError, "cancelled midway"):
                    await call
            send = await ash.open_uni()
            await send.write_all(b"a part")
            recv = await birch.accept_uni()
            del send
            with self.assertRaises(StreamReset):
                await recv.read_to_end(1000)

    async def test_reset_and_stop_deliver_their_codes(self) -> None:
        async with connected() as (ash, birch):
            send, recv = await ash.open_bi()
            await send.write_all(b"a part")
            response, request = await birch.accept_bi()
            await send.reset(7)
            with self.assertRaises(StreamReset) as reset:
                await request.read_to_end(1000)
            self.assertEqual(reset.exception.code, 7)
            await recv.stop(8)
            with self.assertRaises(StreamReset) as stopped:
                while True:
                    await response.write_all(b"more")
            self.assertEqual(stopped.exception.code, 8)

    async def test_streams_check_types_and_lengths(self) -> None:
        async with connected() as (ash, birch):
            send = await ash.open_uni()
            for data in (5, "text", [1, 2]):
                with self.assertRaises(TypeError):
                    await send.write_all(data)  # type: ignore[arg-type]
            await send.write_all(bytearray(b"bytes"))
            recv = await birch.accept_uni()
            with self.assertRaisesRegex(StreamEnded, "5 of 6"):
                _, _ = await asyncio.gather(send.finish(), recv.read_exact(6))
            with self.assertRaisesRegex(DiscoveryError, "longer than 4"):
                await recv.read_to_end(4)
            self.assertEqual(await recv.read_to_end(5), b"bytes")

    async def test_dropped_node_leaves_gracefully(self) -> None:
        async with asyncio.timeout(40), await start() as ash:
            events = ash.events()
            birch = await start(ash.ticket)
            self.assertEqual((await anext(events)).peer.id, birch.id)
            connection = await birch.connect(ash.id, ECHO)
            accepted = [await anext(ash.accept())]
            accepted.clear()
            self.assertIn("closed by peer", await connection.closed())
            del birch, connection
            self.assertEqual((await anext(events)).kind, EventKind.LEFT)

    async def test_interpreter_exits_cleanly_with_busy_daemon_thread(self) -> None:
        program = await asyncio.to_thread(
            subprocess.run, [sys.executable, "-c", BUSY_AT_THE_END], capture_output=True, timeout=60,
        )
        self.assertEqual((program.returncode, program.stderr), (0, b""))

    async def test_iterators_survive_cancellation(self) -> None:
        async with asyncio.timeout(40), await start() as ash, contextlib.AsyncExitStack() as stack:
            events, connections, heard = ash.events(), ash.accept(), ash.join_topic(bytes(32), "role")
            # With a peer, a call could return its event before it is cancelled.
            await cancel_next(events, connections, heard)
            birch = await stack.enter_async_context(await start(ash.ticket, role="asker"))
            said = birch.join_topic(bytes(32), "role")
            self.assertEqual((await anext(events)).peer.id, birch.id)
            connection = await birch.connect(ash.id, ECHO)
            accepted = await anext(connections)
            await said.broadcast(bytearray(b"to all"))
            self.assertEqual(await anext(heard), b"to all")
            both, single = accepted.incoming_bi(), accepted.incoming_uni()
            await cancel_next(both, single)
            send = await connection.open_uni()
            await send.write_all(b"to one")
            self.assertEqual(await (await anext(single)).read(), b"to one")
            connection.close(3, "enough")
            self.assertEqual([stream async for stream in both], [])
            with self.assertRaises(ConnectionClosed) as closed:
                await accepted.accept_bi()
            self.assertEqual((closed.exception.code, closed.exception.reason), (3, "enough"))
        with self.assertRaises(Left):
            await said.broadcast(b"too late")

    async def test_set_tags_merges_and_removes(self) -> None:
        async with two() as (ash, birch):
            events = ash.events()
            self.assertEqual((await anext(events)).peer.tags, {"role": "asker"})
            await birch.set_tags(status="here", mood="fine")
            await birch.set_tags(status="away", mood=None)
            while (peer := (await anext(events)).peer).tags.get("status") != "away":
                pass
            self.assertEqual(peer.tags, {"role": "asker", "status": "away"})

    async def test_peers_are_hashable_and_comparable(self) -> None:
        async with two() as (ash, birch):
            peer = await ash.find(role="asker")
            self.assertEqual({peer}, set(ash.peers()))
            self.assertNotIn(None, [peer])
            self.assertIn(birch.id, repr(peer))

    async def test_agent_carries_version_and_commit(self) -> None:
        self.assertRegex(__version__, r"^\d+\.\d+\.\d+(\+[0-9a-f]{7})?$")
        async with two() as (ash, _birch):
            self.assertEqual((await ash.find(role="asker")).agent, f"id-discovery/{__version__}")

    async def test_joined_times_out_with_wrong_secret(self) -> None:
        async with asyncio.timeout(40), await start() as ash:
            settings: dict[str, Any] = {"peers": ash.ticket, "relay": False, "bind": "127.0.0.1:0"}
            async with await Discovery.start("tests", secret="theirs\n", **settings) as birch:
                await birch.joined(30)
            async with await Discovery.start("tests", secret="another", **settings) as birch:
                with self.assertRaises(NobodyMet):
                    await birch.joined(0.1)
                joining = asyncio.create_task(birch.joined(30))
                await asyncio.sleep(0)
            with self.assertRaises(Left):
                await joining

    async def test_leave_does_not_wait_for_dead_peers(self) -> None:
        async with await start() as ash:
            ticket = ash.ticket
        nodes = [await start(ticket) for _ in range(3)]
        async with asyncio.timeout(7):  # iroh would wait three seconds for each
            for node in nodes:
                await node.leave()
