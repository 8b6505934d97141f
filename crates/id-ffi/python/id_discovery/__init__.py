"""Finds the other nodes of your program, and connects to them.

    async with await Discovery.start("my program", secret="…", tags={"role": "worker"}) as id:
        worker = await id.find(role="worker")
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import ctypes
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from types import SimpleNamespace, TracebackType
from typing import Any, Self, TypeVar

from .id_ffi import id_ffi
from .id_ffi.id_ffi import EventKind

__all__ = [
    "Connection",
    "ConnectionClosed",
    "Discovery",
    "DiscoveryError",
    "Event",
    "EventKind",
    "Incoming",
    "InvalidArgument",
    "Left",
    "NobodyMet",
    "Peer",
    "RecvStream",
    "SendStream",
    "StreamEnded",
    "StreamReset",
    "Topic",
]


Buffer = bytes | bytearray | memoryview
T = TypeVar("T")


@dataclass(frozen=True)
class Peer:
    """A peer as it was when it was asked for."""

    id: str
    """By which others connect to it."""
    name: str | None
    """What it calls itself. It may hold anything: look at it before a terminal does."""
    tags: Mapping[str, str] = field(hash=False)
    """What it says of itself."""
    agent: str
    """Its program and version, as it says."""


@dataclass(frozen=True)
class Event:
    """Something that happened to a peer."""

    kind: EventKind
    peer: Peer


class DiscoveryError(Exception):
    """What went wrong. Those that a program may want to tell apart have a class of their own."""


class InvalidArgument(DiscoveryError, ValueError):
    """An argument is wrong."""


class Left(DiscoveryError):
    """This node has left the network, or the topic."""

    def __str__(self) -> str:
        return "the network was left"


class NobodyMet(DiscoveryError):
    """Nobody of the network was met in time."""


class ConnectionClosed(DiscoveryError):
    """The peer has closed the connection, with a code and a reason; or this node has, without a code."""

    def __init__(self, code: int | None, reason: str) -> None:
        super().__init__(code, reason)
        self.code, self.reason = code, reason

    def __str__(self) -> str:
        if self.code is None:
            return "the connection was closed by this node"
        return f"the connection was closed by the peer: {self.reason or 'no reason'} (code {self.code})"


class StreamReset(DiscoveryError):
    """The peer has given the stream up, with this code: it has reset what it sends, or doesn't read what it is sent."""

    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code

    def __str__(self) -> str:
        return f"the stream was given up by the peer (code {self.code})"


class StreamEnded(DiscoveryError, EOFError):
    """The stream has ended, and there are fewer bytes than were to be read."""


class Discovery:
    """A node of a network: finds the others, and is found by them.

    It leaves when nobody has it any more, nor anything that came of it.
    """

    def __init__(self, inner: id_ffi.Discovery) -> None:
        """For `Discovery.start`."""
        self._inner = inner

    @classmethod
    async def start(
        cls,
        network: str,
        *,
        secret: str | None = None,
        name: str | None = None,
        tags: Mapping[str, str] | None = None,
        protocols: str | Iterable[str] = (),
        peers: str | Iterable[str] = (),
        relay: bool = True,
        bind: str | None = None,
        dht: bool | None = None,
        advertise: str | Iterable[str] = (),
    ) -> Discovery:
        """Starts to find everybody who names the same network and secret.

        Without a secret, anybody can join who knows the network's name. Line ends and blanks around both don't count, so a secret
        can be read from a file. `protocols` are those that `accept` waits for, `peers` are tickets of nodes to join through: a
        wrong one isn't noticed, nor is a wrong secret, until `joined` is asked. Without `relay`, no server of others is used, and
        only nodes are reached that need none. `bind` is the address to listen at, such as `127.0.0.1:0` in a test. `dht` is whether
        to look for others in BitTorrent's DHT, which finds them wherever they are; by default, only with relays and without a
        secret.

        `peers` also takes `host:port` and `id@host:port`; names are resolved again while the node runs. `advertise` lists the
        `host[:port]` addresses at which peers reach this node, such as a published container port.
        """
        settings = id_ffi.Settings(
            network=network,
            secret=secret,
            name=name,
            tags=dict(tags or {}),
            protocols=_list(protocols),
            peers=_list(peers),
            relay=relay,
            bind=bind,
            dht=dht,
            advertise=_list(advertise),
        )
        _process.has_threads = True
        return cls(await id_ffi.start(settings))

    @property
    def id(self) -> str:
        """By which others connect to this node."""
        return self._inner.id()

    @property
    def ticket(self) -> str:
        """What to give to somebody who shall join through this node."""
        return self._inner.ticket()

    def peers(self) -> list[Peer]:
        """Who is there now, as far as it is known."""
        return [Peer(**vars(peer)) for peer in self._inner.peers()]

    async def joined(self, timeout: float) -> None:
        """Waits until this node has met others, and knows whom they know.

        If it has met nobody after so many seconds, that is a `NobodyMet`: the others aren't there, have another secret, or need a
        ticket to be found. The search goes on.
        """
        await self._inner.joined(timedelta(seconds=timeout))

    async def find(self, /, **tags: str) -> Peer:
        """Waits for the first peer that has these tags."""
        return Peer(**vars(await self._inner.find(tags)))

    def events(self) -> Incoming[Event]:
        """Who is there, and then what happens to peers."""
        events = self._inner.events()

        async def next_event() -> Event | None:
            event = await events.next()
            return None if event is None else Event(event.kind, Peer(**vars(event.peer)))

        return Incoming(self, next_event)

    async def set_tags(self, /, **tags: str | None) -> None:
        """Changes these tags of this node, and leaves the others as they are. `None` removes one.

        Others hear of one or two changes at once. Of those that follow quickly they hear the last, every six seconds.
        """
        await self._inner.set_tags(tags)

    async def connect(self, peer: Peer | str, protocol: str) -> Connection:
        """Connects to a peer, or to the node with this id."""
        inner = await self._inner.connect(peer if isinstance(peer, str) else peer.id, protocol)
        return Connection(inner, self)

    def accept(self) -> Incoming[Connection]:
        """The connections of others, until this node leaves."""

        async def next_connection() -> Connection | None:
            inner = await self._inner.accept()
            return None if inner is None else Connection(inner, self)

        return Incoming(self, next_connection)

    def join_topic(self, topic: Buffer, tag: str) -> Topic:
        """Joins a gossip topic, which 32 bytes name, with the peers that have `tag`: `key`, or `key=value`."""
        return Topic(self._inner.join_topic(_bytes(topic), tag), self)

    async def leave(self) -> None:
        """Says goodbye, and closes all connections."""
        await self._inner.leave()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.leave()


class Connection:
    """A connection to a peer."""

    def __init__(self, inner: id_ffi.Connection, node: Discovery) -> None:
        """For `Discovery.connect` and `Discovery.accept`."""
        self._inner, self._node = inner, node

    @property
    def peer(self) -> str:
        """The peer's id, which it has proven."""
        return self._inner.peer()

    @property
    def protocol(self) -> str:
        """Which of the protocols it is for."""
        return self._inner.protocol()

    async def open_bi(self) -> tuple[SendStream, RecvStream]:
        """Opens a stream in both directions. The peer hears of it once something is sent.

        Waits while 100 are open: a stream is over when both directions were finished or reset, and read to the end or stopped.
        """
        stream = await self._inner.open_bi()
        return SendStream(stream.send, self), RecvStream(stream.recv, self)

    async def accept_bi(self) -> tuple[SendStream, RecvStream]:
        """Waits for one that the peer opens."""
        stream = await self._inner.accept_bi()
        return SendStream(stream.send, self), RecvStream(stream.recv, self)

    async def open_uni(self) -> SendStream:
        """Opens a stream to the peer. Waits while 100 are open, as `open_bi` does."""
        return SendStream(await self._inner.open_uni(), self)

    async def accept_uni(self) -> RecvStream:
        """Waits for one that the peer opens."""
        return RecvStream(await self._inner.accept_uni(), self)

    def incoming_bi(self) -> Incoming[tuple[SendStream, RecvStream]]:
        """The streams in both directions that the peer opens, until the connection is closed."""
        return Incoming(self, lambda: _unless_closed(self.accept_bi()))

    def incoming_uni(self) -> Incoming[RecvStream]:
        """The streams that the peer opens to this node, until the connection is closed."""
        return Incoming(self, lambda: _unless_closed(self.accept_uni()))

    async def closed(self) -> str:
        """Waits until it is closed, and says why."""
        return await self._inner.closed()

    def close(self, code: int = 0, reason: str = "") -> None:
        """Closes it at once, and tells the peer why: what wasn't received yet is lost."""
        self._inner.close(code, reason)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()


class SendStream:
    """A stream to a peer. If it isn't finished, the peer gets an error in place of the end, and maybe not everything before."""

    def __init__(self, inner: id_ffi.SendStream, connection: Connection) -> None:
        """For the methods of `Connection`."""
        self._inner, self._connection = inner, connection

    async def write_all(self, data: Buffer) -> None:
        """Sends all of `data`, as fast as the peer takes it. A file goes fastest in parts of a megabyte.

        If that is cancelled, the stream is reset, unless everything was sent by then, or nothing.
        """
        await self._inner.write_all(_bytes(data))

    async def finish(self) -> None:
        """Says that there is no more, and waits until the peer has received everything.

        It fails if the peer stops reading, or closes the connection before it has seen the end: a peer that closes at once after
        what it expects should read to the end. If it is cancelled, it can be called again.
        """
        await self._inner.finish()

    async def reset(self, code: int = 0) -> None:
        """Gives the stream up: the peer gets a `StreamReset` with this code. Waits for a write that is under way."""
        await self._inner.reset(code)


class RecvStream:
    """A stream from a peer. If a read is cancelled or fails, what has come is left for the next one."""

    def __init__(self, inner: id_ffi.RecvStream, connection: Connection) -> None:
        """For the methods of `Connection`."""
        self._inner, self._connection = inner, connection

    async def read(self, limit: int = 1 << 18) -> bytes:
        """Reads what is there, at most `limit` bytes; waits if there is nothing. Empty at the end. More at once is slower."""
        return await self._inner.read(limit) or b""

    async def read_exact(self, length: int) -> bytes:
        """Reads so many bytes. If there are fewer, it is a `StreamEnded`."""
        return await self._inner.read_exact(length)

    async def read_to_end(self, limit: int) -> bytes:
        """Reads everything. It is an error if there is more than `limit`."""
        return await self._inner.read_to_end(limit)

    async def stop(self, code: int = 0) -> None:
        """Stops reading: the peer gets a `StreamReset` with this code. Waits for a read that is under way."""
        await self._inner.stop(code)


class Topic(AsyncIterator[bytes]):
    """A gossip topic: everybody in it hears what anybody says. Iterate over it to hear the others."""

    def __init__(self, inner: id_ffi.Topic, node: Discovery) -> None:
        """For `Discovery.join_topic`."""
        self._inner, self._node = inner, node

    async def broadcast(self, message: Buffer) -> None:
        """Says something to everybody."""
        await self._inner.broadcast(_bytes(message))

    async def __anext__(self) -> bytes:
        return _unless_ended(await self._inner.next())


class Incoming(AsyncIterator[T]):
    """What comes, one after the other, until there is no more. It goes on after a time-out, unlike an async generator."""

    def __init__(self, owner: object, function: Callable[[], Awaitable[T | None]]) -> None:
        """For the methods of `Discovery` and `Connection`."""
        self._owner, self._function = owner, function

    async def __anext__(self) -> T:
        return _unless_ended(await self._function())


def _unless_ended(item: T | None) -> T:
    if item is None:
        raise StopAsyncIteration
    return item


async def _unless_closed(accepting: Awaitable[T]) -> T | None:
    try:
        return await accepting
    except ConnectionClosed:
        return None


def _list(items: str | Iterable[str]) -> list[str]:
    """A single one is a list of one, not of its letters."""
    return [items] if isinstance(items, str) else list(items)


def _bytes(data: Buffer) -> bytes:
    """`bytes` alone would make five zeros of 5."""
    return data if isinstance(data, bytes) else bytes(memoryview(data))


# How Python and Rust call each other.

_ffi: Any = id_ffi  # what uniffi generates has no types here


def _write(builder: id_ffi._UniffiRustBufferBuilder, data: bytes) -> None:
    """Copies all bytes at once. What uniffi 0.31 generates copies them one by one, which takes seconds for a file."""
    with builder._reserve(len(data)):
        start = ctypes.cast(builder.rbuf.data, ctypes.c_void_p).value or 0
        ctypes.memmove(start + builder.rbuf.len, data, len(data))


_TURN = 0.002
"""For how long calls may go on at once, in seconds."""


async def _call(
    call: int,
    poll: Callable[..., None],
    complete: Callable[..., Any],
    free: Callable[[int], None],
    lift: Callable[[Any], Any],
    errors: Any,
) -> Any:
    """Takes a result as soon as there is one, so that it can't be lost if the call is cancelled.

    What uniffi 0.31 generates takes it one turn of the loop later, and drops it if the call was cancelled meanwhile.
    """
    loop = asyncio.get_running_loop()
    is_ready = False

    def wake() -> None:
        if not woken.done():
            woken.set_result(None)

    def go_on(code: int) -> None:
        nonlocal is_ready
        if code == _ffi._UNIFFI_RUST_FUTURE_POLL_READY:
            is_ready = True  # said within `poll`, or when nobody listens any more
        else:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(wake)

    try:
        if loop.time() > _process.lets_others_run_at:
            await asyncio.sleep(0)  # nothing waits while a program reads what is there
            _process.lets_others_run_at = loop.time() + _TURN
        while True:
            _check_process()
            woken = loop.create_future()
            poll(call, _CONTINUE, _ffi._UniffiContinuationHandleMap.insert(go_on))
            if is_ready:
                return lift(_ffi._uniffi_rust_call_with_error(errors, complete, call))
            await woken
            _process.lets_others_run_at = loop.time() + _TURN
    finally:
        if not _process.is_forked:
            free(call)


@_ffi._UNIFFI_RUST_FUTURE_CONTINUATION_CALLBACK  # type: ignore[untyped-decorator]
def _continue(handle: int, code: int) -> None:
    _ffi._UniffiContinuationHandleMap.remove(handle)(code)


class _Process:
    """What all calls of this process have to know."""

    has_threads = False
    """Whether Rust's threads run in it."""
    is_forked = False
    """Whether they run in the one that it was forked from."""
    lets_others_run_at = 0.0
    """When the next call gives the loop's other tasks a turn, if none has to wait before."""


_process = _Process()


def _check_process() -> None:
    if _process.is_forked:
        raise DiscoveryError("this process was forked from one with a node: start it by multiprocessing's method `spawn`")


def _after_fork() -> None:
    """A forked process has none of the threads, but their sockets: what it did there, it would do to the other one's node."""
    if _process.has_threads:
        _process.is_forked = True
        _ffi._uniffi_rust_call_with_error = _refuse


def _refuse(_errors: object, function: Any, *_args: object) -> None:
    if "_fn_free_" not in function.__name__:  # Python has done with it, and the other process may not have
        _check_process()


def _end() -> None:
    if not _process.is_forked:
        _ffi._UniffiLib.id_ffi_set_continue(None)


_ffi._UniffiRustBufferBuilder.write = _write
_ffi._uniffi_rust_call_async = _call
_ffi.DiscoveryError = SimpleNamespace(
    Invalid=InvalidArgument,
    Failed=DiscoveryError,
    Closed=ConnectionClosed,
    Reset=StreamReset,
    Ended=StreamEnded,
    NobodyMet=NobodyMet,
    Left=Left,
)
_CONTINUE = ctypes.cast(_ffi._UniffiLib.id_ffi_continue, _ffi._UNIFFI_RUST_FUTURE_CONTINUATION_CALLBACK)
_ffi._UniffiLib.id_ffi_set_continue(_continue)
atexit.register(_end)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
