"""The API of `id_discovery` with blocking calls, for Flask, Django and scripts.

    with Discovery.start("my program", secret=os.environ["SECRET"]) as id:
        worker = id.find(role="worker", timeout=10)

All objects are thread-safe. Calls need no event loop, and also work inside a running one, as in
Jupyter. Ctrl-C interrupts them, and `timeout` bounds them. Peers, events and errors are those of
`id_discovery`.
"""

from __future__ import annotations

import contextvars
import functools
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar

from . import _connection, _discovery, _topic
from ._calls import block_on, timeout
from ._peer import Event, Standing

__all__ = ["Connection", "Discovery", "Incoming", "RecvStream", "SendStream", "Topic", "timeout"]

P = ParamSpec("P")
T = TypeVar("T")
U = TypeVar("U")


def _blocking(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[Any, P], T]:
    """Returns the blocking form of a method of the wrapped object."""
    return _then(_forwarded(method), block_on)


def _forwarded(method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    """Returns a method that calls `method` on the wrapped object."""

    @functools.wraps(method)
    def forwarded(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return method(self._wrapped, *args, **kwargs)

    return forwarded


def _then(function: Callable[P, T], convert: Callable[[T], U]) -> Callable[P, U]:
    """Returns a function that converts the result of `function`."""

    @functools.wraps(function, assigned=("__name__", "__qualname__", "__doc__"))
    def converted(*args: P.args, **kwargs: P.kwargs) -> U:
        return convert(function(*args, **kwargs))

    return converted


class _Wrapper(Generic[T]):
    def __init__(self, wrapped: T) -> None:
        """Internal; use `Discovery.start` and the methods of its result."""
        self._wrapped = wrapped


class Incoming(Iterator[T]):
    """An iterator that remains usable after a timeout or Ctrl-C."""

    def __init__(self, items: AsyncIterator[U], convert: Callable[[U], T]) -> None:
        """Internal; use the methods of `Discovery` and `Connection`."""
        self._items, self._convert = items, convert

    def __next__(self) -> T:
        try:
            return self._convert(block_on(_next(self._items)))
        except StopAsyncIteration:
            raise StopIteration from None


async def _next(items: AsyncIterator[T]) -> T:
    return await anext(items)


class SendStream(_Wrapper[_connection.SendStream]):
    """The sending half of a stream. Dropping it before `finish` resets the stream."""

    write_all = _blocking(_connection.SendStream.write_all)
    finish = _blocking(_connection.SendStream.finish)
    reset = _blocking(_connection.SendStream.reset)


class RecvStream(_Wrapper[_connection.RecvStream]):
    """The receiving half of a stream. A read that times out keeps its data for the next one."""

    read = _blocking(_connection.RecvStream.read)
    read_exact = _blocking(_connection.RecvStream.read_exact)
    read_to_end = _blocking(_connection.RecvStream.read_to_end)
    stop = _blocking(_connection.RecvStream.stop)


def _halves(stream: tuple[_connection.SendStream, _connection.RecvStream]) -> tuple[SendStream, RecvStream]:
    return SendStream(stream[0]), RecvStream(stream[1])


class Connection(_Wrapper[_connection.Connection]):
    """A QUIC connection to a peer."""

    open_bi = _then(_blocking(_connection.Connection.open_bi), _halves)
    accept_bi = _then(_blocking(_connection.Connection.accept_bi), _halves)
    open_uni = _then(_blocking(_connection.Connection.open_uni), SendStream)
    accept_uni = _then(_blocking(_connection.Connection.accept_uni), RecvStream)
    closed = _blocking(_connection.Connection.closed)
    close = _forwarded(_connection.Connection.close)
    close_when_lost = _forwarded(_connection.Connection.close_when_lost)

    @property
    def peer(self) -> str:
        """The peer's authenticated node id."""
        return self._wrapped.peer

    @property
    def protocol(self) -> str:
        """The negotiated ALPN protocol."""
        return self._wrapped.protocol

    def incoming_bi(self) -> Incoming[tuple[SendStream, RecvStream]]:
        """Returns the incoming bidirectional streams, until the connection is closed."""
        return Incoming(self._wrapped.incoming_bi(), _halves)

    def incoming_uni(self) -> Incoming[RecvStream]:
        """Returns the incoming unidirectional streams, until the connection is closed."""
        return Incoming(self._wrapped.incoming_uni(), RecvStream)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Topic(Incoming[bytes]):
    """A gossip topic. Iterate over it to receive the messages of other members."""

    broadcast = _blocking(_topic.Topic.broadcast)

    def __init__(self, wrapped: _topic.Topic) -> None:
        """Internal; use `Discovery.join_topic`."""
        super().__init__(wrapped, bytes)
        self._wrapped = wrapped


def _started(starting: Coroutine[Any, Any, _discovery.Discovery]) -> Discovery:
    return Discovery(block_on(starting))


class Discovery(_Wrapper[_discovery.Discovery]):
    """A node of a network.

    It leaves the network once it and all objects obtained from it are unreferenced, and when the
    interpreter exits.
    """

    start = staticmethod(_then(_discovery.Discovery.start, _started))
    peers = _forwarded(_discovery.Discovery.peers)
    try_peers = _forwarded(_discovery.Discovery.try_peers)
    gone = _forwarded(_discovery.Discovery.gone)
    forget = _blocking(_discovery.Discovery.forget)
    joined = _blocking(_discovery.Discovery.joined)
    find = _blocking(_discovery.Discovery.find)
    set_tags = _blocking(_discovery.Discovery.set_tags)
    set_name = _blocking(_discovery.Discovery.set_name)
    set_access = _blocking(_discovery.Discovery.set_access)
    connect = _then(_blocking(_discovery.Discovery.connect), Connection)
    join_topic = _then(_forwarded(_discovery.Discovery.join_topic), Topic)
    leave = _blocking(_discovery.Discovery.leave)

    @property
    def id(self) -> str:
        """This node's id."""
        return self._wrapped.id

    @property
    def ticket(self) -> str:
        """A ticket for joining through this node."""
        return self._wrapped.ticket

    def standing(self) -> Standing:
        """Returns this node's standing, such as joining, member, isolated or revoked."""
        return self._wrapped.standing()

    def events(self) -> Incoming[Event]:
        """Subscribes to peer events, starting with `UP` for each listed peer."""
        return Incoming(self._wrapped.events(), lambda event: event)

    def accept(self) -> Incoming[Connection]:
        """Returns the incoming connections, until this node leaves.

        In a private network they come only from members, unless `members_only` is `False`.
        """
        return Incoming(self._wrapped.accept(), Connection)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        contextvars.Context().run(self.leave)  # an expired `timeout` must not cut the leave short
