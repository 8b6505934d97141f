"""Connections and their streams."""

from __future__ import annotations

from collections.abc import Awaitable
from types import TracebackType
from typing import TYPE_CHECKING, Self, TypeVar

from ._arguments import Buffer, to_bytes
from ._errors import ConnectionClosed
from ._incoming import Incoming
from .id_ffi import id_ffi

if TYPE_CHECKING:
    from ._discovery import Discovery

T = TypeVar("T")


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

    def close_when_lost(self) -> None:
        """Closes the connection when its peer is lost, so that pending calls raise `ConnectionClosed`.

        Otherwise a connection outlasts an outage of up to 30 s.
        """
        self._node._inner.close_when_lost(self._inner)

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
        await self._inner.write_all(to_bytes(data))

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


async def _unless_closed(accepting: Awaitable[T]) -> T | None:
    try:
        return await accepting
    except ConnectionClosed:
        return None
