"""Peer discovery and connections on iroh.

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

__version__: str = id_ffi.version()
"""The version and, if known, the source commit: `0.1.1+05d117e`."""

Buffer = bytes | bytearray | memoryview
T = TypeVar("T")


@dataclass(frozen=True)
class Peer:
    """A snapshot of a peer."""

    id: str
    """The node id, used to connect."""
    name: str | None
    """The announced name. Untrusted: escape it before printing to a terminal."""
    tags: Mapping[str, str] = field(hash=False)
    """The announced tags."""
    agent: str
    """The announced program and version."""


@dataclass(frozen=True)
class Event:
    """A change in the state of a peer."""

    kind: EventKind
    peer: Peer


class DiscoveryError(Exception):
    """The base class of this package's errors."""


class InvalidArgument(DiscoveryError, ValueError):
    """An argument is invalid."""


class Left(DiscoveryError):
    """The node has left the network or the topic."""

    def __str__(self) -> str:
        return "node has left the network"


class NobodyMet(DiscoveryError):
    """No peer was found before the timeout."""


class ConnectionClosed(DiscoveryError):
    """The connection was closed: by the peer with `code` and `reason`, or locally if `code` is
    `None`.
    """

    def __init__(self, code: int | None, reason: str) -> None:
        super().__init__(code, reason)
        self.code, self.reason = code, reason

    def __str__(self) -> str:
        if self.code is None:
            return "connection closed locally"
        return f"connection closed by peer: {self.reason or 'no reason'} (code {self.code})"


class StreamReset(DiscoveryError):
    """The peer reset or stopped the stream with `code`."""

    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code

    def __str__(self) -> str:
        return f"stream reset or stopped by peer (code {self.code})"


class StreamEnded(DiscoveryError, EOFError):
    """The stream ended before the requested length."""


class Discovery:
    """A node of a network.

    It leaves the network once it and all objects obtained from it are unreferenced.
    """

    def __init__(self, inner: id_ffi.Discovery) -> None:
        """Internal; use `Discovery.start`."""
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
        failure_timeout: float | None = None,
    ) -> Discovery:
        """Starts a node and joins the network with this name and secret.

        Without a secret, the name is enough to join. Whitespace around both is ignored, so a secret
        can be read from a file. A wrong secret or ticket raises no error here; `joined` detects it.

        - `name` and `tags` are announced to peers.
        - `protocols` are the ALPN protocols that `accept` returns connections for.
        - `peers` are bootstrap peers: tickets, `host:port` or `id@host:port`. Host names are
          resolved again while the node runs.
        - `relay=False` uses no third-party server, so only directly reachable nodes are found.
        - `bind` is the socket address to bind, such as `127.0.0.1:0` in a test.
        - `dht` selects discovery through the BitTorrent DHT. By default it is used only with relays
          and without a secret.
        - `advertise` lists external `host[:port]` addresses, such as a published container port.
        - `failure_timeout` is about how many seconds a node may be unresponsive before it is
          reported lost, from 1 to 600; the default is 5. Two nodes use the longer of their values.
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
            failure_timeout=failure_timeout,
        )
        _process.has_threads = True
        return cls(await id_ffi.start(settings))

    @property
    def id(self) -> str:
        """This node's id."""
        return self._inner.id()

    @property
    def ticket(self) -> str:
        """A ticket for joining through this node."""
        return self._inner.ticket()

    def peers(self) -> list[Peer]:
        """Returns the currently listed peers."""
        return [Peer(**vars(peer)) for peer in self._inner.peers()]

    async def joined(self, timeout: float) -> None:
        """Waits until this node has met a peer and received its peer list.

        Raises `NobodyMet` after `timeout` seconds: no other node is running, the secrets differ, or
        a ticket is needed. Discovery continues in the background.
        """
        await self._inner.joined(timedelta(seconds=timeout))

    async def find(self, /, **tags: str) -> Peer:
        """Waits for the first peer that has all of `tags`."""
        return Peer(**vars(await self._inner.find(tags)))

    def events(self) -> Incoming[Event]:
        """Subscribes to peer events, starting with `UP` for each listed peer."""
        events = self._inner.events()

        async def next_event() -> Event | None:
            event = await events.next()
            return None if event is None else Event(event.kind, Peer(**vars(event.peer)))

        return Incoming(self, next_event)

    async def set_tags(self, /, **tags: str | None) -> None:
        """Updates the given tags and keeps the others. `None` removes a tag.

        The first one or two updates are announced immediately. Further updates in quick succession
        are coalesced, and announced every six seconds.
        """
        await self._inner.set_tags(tags)

    async def connect(self, peer: Peer | str, protocol: str) -> Connection:
        """Connects to a peer, given as a `Peer` or a node id."""
        inner = await self._inner.connect(peer if isinstance(peer, str) else peer.id, protocol)
        return Connection(inner, self)

    def accept(self) -> Incoming[Connection]:
        """Returns the incoming connections, until this node leaves."""

        async def next_connection() -> Connection | None:
            inner = await self._inner.accept()
            return None if inner is None else Connection(inner, self)

        return Incoming(self, next_connection)

    def join_topic(self, topic: Buffer, tag: str) -> Topic:
        """Joins the gossip topic with this 32-byte id, through the peers that have `tag`.

        `tag` is `key` or `key=value`.
        """
        return Topic(self._inner.join_topic(_bytes(topic), tag), self)

    async def leave(self) -> None:
        """Announces the leave and closes all connections."""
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
    """A QUIC connection to a peer."""

    def __init__(self, inner: id_ffi.Connection, node: Discovery) -> None:
        """Internal; use `Discovery.connect` or `Discovery.accept`."""
        self._inner, self._node = inner, node

    @property
    def peer(self) -> str:
        """The peer's authenticated node id."""
        return self._inner.peer()

    @property
    def protocol(self) -> str:
        """The negotiated ALPN protocol."""
        return self._inner.protocol()

    async def open_bi(self) -> tuple[SendStream, RecvStream]:
        """Opens a bidirectional stream. The peer sees it after the first write.

        Waits while 100 are open. A stream counts until both halves are finished or reset, and read
        to the end or stopped.
        """
        stream = await self._inner.open_bi()
        return SendStream(stream.send, self), RecvStream(stream.recv, self)

    async def accept_bi(self) -> tuple[SendStream, RecvStream]:
        """Accepts the next bidirectional stream."""
        stream = await self._inner.accept_bi()
        return SendStream(stream.send, self), RecvStream(stream.recv, self)

    async def open_uni(self) -> SendStream:
        """Opens a unidirectional stream. Waits while 100 are open, like `open_bi`."""
        return SendStream(await self._inner.open_uni(), self)

    async def accept_uni(self) -> RecvStream:
        """Accepts the next unidirectional stream."""
        return RecvStream(await self._inner.accept_uni(), self)

    def incoming_bi(self) -> Incoming[tuple[SendStream, RecvStream]]:
        """Returns the incoming bidirectional streams, until the connection is closed."""
        return Incoming(self, lambda: _unless_closed(self.accept_bi()))

    def incoming_uni(self) -> Incoming[RecvStream]:
        """Returns the incoming unidirectional streams, until the connection is closed."""
        return Incoming(self, lambda: _unless_closed(self.accept_uni()))

    async def closed(self) -> str:
        """Waits until the connection is closed, and returns the reason."""
        return await self._inner.closed()

    def close(self, code: int = 0, reason: str = "") -> None:
        """Closes the connection immediately with a code and reason. Undelivered data is lost."""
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
    """The sending half of a stream.

    Dropping it before `finish` resets the stream: the peer gets an error and may lose data.
    """

    def __init__(self, inner: id_ffi.SendStream, connection: Connection) -> None:
        """Internal; use the methods of `Connection`."""
        self._inner, self._connection = inner, connection

    async def write_all(self, data: Buffer) -> None:
        """Writes all of `data`, subject to flow control. Chunks of a megabyte are fastest.

        Cancelling a partial write resets the stream.
        """
        await self._inner.write_all(_bytes(data))

    async def finish(self) -> None:
        """Finishes the stream and waits until the peer has received all data.

        Fails if the peer stops the stream, or closes the connection before seeing its end, so the
        peer should read to the end before closing. May be called again after cancellation.
        """
        await self._inner.finish()

    async def reset(self, code: int = 0) -> None:
        """Resets the stream; the peer gets `StreamReset(code)`. Waits for a write in progress."""
        await self._inner.reset(code)


class RecvStream:
    """The receiving half of a stream. A cancelled or failed read keeps its data for the next one."""

    def __init__(self, inner: id_ffi.RecvStream, connection: Connection) -> None:
        """Internal; use the methods of `Connection`."""
        self._inner, self._connection = inner, connection

    async def read(self, limit: int = 1 << 18) -> bytes:
        """Reads at most `limit` bytes, waiting until data is available.

        Returns `b""` at the end of the stream. Limits above the default are slower.
        """
        return await self._inner.read(limit) or b""

    async def read_exact(self, length: int) -> bytes:
        """Reads exactly `length` bytes. Raises `StreamEnded` if the stream ends earlier."""
        return await self._inner.read_exact(length)

    async def read_to_end(self, limit: int) -> bytes:
        """Reads to the end of the stream. Fails if it exceeds `limit` bytes."""
        return await self._inner.read_to_end(limit)

    async def stop(self, code: int = 0) -> None:
        """Stops the stream; the peer gets `StreamReset(code)`. Waits for a read in progress."""
        await self._inner.stop(code)


class Topic(AsyncIterator[bytes]):
    """A gossip topic. Iterate over it to receive the messages of other members.

    Delivery is best effort: messages may be lost or reordered.
    """

    def __init__(self, inner: id_ffi.Topic, node: Discovery) -> None:
        """Internal; use `Discovery.join_topic`."""
        self._inner, self._node = inner, node

    async def broadcast(self, message: Buffer) -> None:
        """Broadcasts a message to the topic's other members."""
        await self._inner.broadcast(_bytes(message))

    async def __anext__(self) -> bytes:
        return _unless_ended(await self._inner.next())


class Incoming(AsyncIterator[T]):
    """An async iterator that, unlike an async generator, remains usable after a timeout."""

    def __init__(self, owner: object, function: Callable[[], Awaitable[T | None]]) -> None:
        """Internal; use the methods of `Discovery` and `Connection`."""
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
    """Converts to a list without splitting a single string into characters."""
    return [items] if isinstance(items, str) else list(items)


def _bytes(data: Buffer) -> bytes:
    """Converts a buffer to bytes. Rejects integers, which `bytes` would turn into zeros."""
    return data if isinstance(data, bytes) else bytes(memoryview(data))


# Replacements for parts of uniffi's generated glue code.

_ffi: Any = id_ffi  # uniffi's internals are untyped


def _write(builder: id_ffi._UniffiRustBufferBuilder, data: bytes) -> None:
    """Copies `data` in one call. uniffi 0.31 copies byte by byte, which takes seconds for a file."""
    with builder._reserve(len(data)):
        start = ctypes.cast(builder.rbuf.data, ctypes.c_void_p).value or 0
        ctypes.memmove(start + builder.rbuf.len, data, len(data))


_TIME_SLICE = 0.002
"""Seconds for which calls may complete without yielding to the event loop."""


async def _call(
    call: int,
    poll: Callable[..., None],
    complete: Callable[..., Any],
    free: Callable[[int], None],
    lift: Callable[[Any], Any],
    errors: Any,
) -> Any:
    """Awaits a Rust future, and takes its result as soon as it is ready.

    uniffi 0.31 takes it one loop iteration later, and loses it if the call is cancelled in between.
    """
    loop = asyncio.get_running_loop()
    is_ready = False

    def wake() -> None:
        if not woken.done():
            woken.set_result(None)

    def resume(code: int) -> None:
        nonlocal is_ready
        if code == _ffi._UNIFFI_RUST_FUTURE_POLL_READY:
            is_ready = True  # reported inside `poll`, or after the caller is gone
        else:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(wake)

    try:
        if loop.time() > _process.next_yield_at:
            await asyncio.sleep(0)  # reads of buffered data would starve other tasks
            _process.next_yield_at = loop.time() + _TIME_SLICE
        while True:
            _check_process()
            woken = loop.create_future()
            poll(call, _CONTINUE, _ffi._UniffiContinuationHandleMap.insert(resume))
            if is_ready:
                return lift(_ffi._uniffi_rust_call_with_error(errors, complete, call))
            await woken
            _process.next_yield_at = loop.time() + _TIME_SLICE
    finally:
        if not _process.is_forked:
            free(call)


@_ffi._UNIFFI_RUST_FUTURE_CONTINUATION_CALLBACK  # type: ignore[untyped-decorator]
def _continue(handle: int, code: int) -> None:
    _ffi._UniffiContinuationHandleMap.remove(handle)(code)


class _Process:
    """Process-wide state shared by all calls."""

    has_threads = False
    """Whether the Rust runtime has started."""
    is_forked = False
    """Whether this process was forked after the runtime had started."""
    next_yield_at = 0.0
    """The loop time after which the next call yields to other tasks."""


_process = _Process()


def _check_process() -> None:
    if _process.is_forked:
        raise DiscoveryError("process was forked from one with a node: use multiprocessing's `spawn` start method")


def _after_fork() -> None:
    """Disables the package in a forked child, which has the parent's sockets but not its threads."""
    if _process.has_threads:
        _process.is_forked = True
        _ffi._uniffi_rust_call_with_error = _refuse


def _refuse(_errors: object, function: Any, *_args: object) -> None:
    if "_fn_free_" not in function.__name__:  # frees are ignored: the parent may still use the object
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
