"""Tests of the blocking API, and of how calls are woken."""

import asyncio
import gc
import inspect
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import id_discovery
from id_discovery import EventKind, Left, sync
from support import ECHO, LOCAL, TIMEOUT, Case


def echo(connection: sync.Connection) -> None:
    for send, recv in connection.incoming_bi():
        send.write_all(recv.read_to_end(1000))
        send.finish()


class LoopWithoutReaders(asyncio.SelectorEventLoop):
    """A loop that lacks `add_reader`, like the default one on Windows."""

    def add_reader(self, *_: Any) -> None:  # type: ignore[override]
        raise NotImplementedError


class Tests(Case):
    def test_has_every_method_of_the_async_api(self) -> None:
        for name in ("Discovery", "Connection", "SendStream", "RecvStream", "Topic"):
            original, blocking = getattr(id_discovery, name), getattr(sync, name)
            for method in [it for it in vars(original) if not it.startswith("_")]:
                self.assertEqual(inspect.getdoc(getattr(blocking, method)), inspect.getdoc(getattr(original, method)))
                self.assertFalse(inspect.iscoroutinefunction(getattr(blocking, method)), method)

    def test_threads_share_a_connection(self) -> None:
        ash = self.start(protocols=ECHO)
        birch = self.start(peers=ash.ticket)

        def request(number: int) -> bytes:
            with sync.timeout(TIMEOUT):
                send, recv = connection.open_bi()
                send.write_all(b"%d" % number)
                send.finish()
                return recv.read_to_end(1000)

        with ThreadPoolExecutor(9) as pool, birch.connect(ash.id, ECHO) as connection:
            pool.submit(echo, next(ash.accept()))
            self.assertEqual(list(pool.map(request, range(200))), [b"%d" % number for number in range(200)])

    def test_topic_delivers_messages(self) -> None:
        ash = self.start(tags={"role": "any"})
        birch = self.start(tags={"role": "any"}, peers=ash.ticket)
        received, sent = ash.join_topic(bytes(32), "role"), birch.join_topic(bytes(32), "role")
        sent.broadcast(b"to all")
        self.assertEqual(next(received), b"to all")
        ash.leave()
        self.assertEqual(list(received), [])

    def test_timeout_leaves_iterator_usable(self) -> None:
        ash = self.start()
        events = ash.events()
        with self.assertRaises(TimeoutError), sync.timeout(0.05):
            next(events)
        birch = self.start(peers=ash.ticket)
        event = next(events)
        self.assertEqual((event.kind, event.peer.id), (EventKind.UP, birch.id))

    def test_leave_ends_calls_of_other_threads(self) -> None:
        ash = self.start(protocols=ECHO)
        with ThreadPoolExecutor() as pool:
            found = pool.submit(ash.find, role="nobody")
            events, connections = pool.submit(list, ash.events()), pool.submit(list, ash.accept())
            ash.leave()
            self.assertIsInstance(found.exception(TIMEOUT), Left)
            self.assertEqual((events.result(TIMEOUT), connections.result(TIMEOUT)), ([], []))

    def test_works_inside_a_running_loop(self) -> None:
        async def cell() -> None:
            async with await id_discovery.Discovery.start("tests", secret="theirs", **LOCAL) as ash:
                birch = self.start(peers=ash.ticket)
                self.assertEqual(birch.find().id, ash.id)
                self.assertEqual((await ash.find(timeout=TIMEOUT)).id, birch.id)

        asyncio.run(cell())

    def test_ctrl_c_interrupts_a_call(self) -> None:
        ash = self.start()
        script = self.script("""
signal.signal(signal.SIGINT, signal.default_int_handler)
node = start()
try:
    print("waiting")
    node.find(role="nobody")
except KeyboardInterrupt:
    print("found", node.find().id)
""", ash.ticket)
        script.expect("waiting")
        ash.find()
        script.process.send_signal(signal.SIGINT)
        self.assertEqual(script.expect("found (.*)"), ash.id)

    def test_loop_without_add_reader_is_woken(self) -> None:
        async def find() -> str:
            async with await id_discovery.Discovery.start("tests", secret="theirs", peers=ash.ticket, **LOCAL) as birch:
                return (await birch.find()).id

        ash = self.start()
        with asyncio.Runner(loop_factory=LoopWithoutReaders) as runner:
            self.assertEqual(runner.run(asyncio.wait_for(find(), TIMEOUT)), ash.id)

    def test_closed_loops_leak_no_descriptors(self) -> None:
        async def time_out() -> None:
            with self.assertRaises(TimeoutError):
                await ash.find(timeout=0)

        ash = asyncio.run(id_discovery.Discovery.start("tests", secret="theirs", **LOCAL))
        gc.collect()
        before = len(os.listdir("/dev/fd"))
        for _ in range(100):
            asyncio.run(time_out())
        gc.collect()
        self.assertLess(len(os.listdir("/dev/fd")), before + 50)
        asyncio.run(ash.leave())
