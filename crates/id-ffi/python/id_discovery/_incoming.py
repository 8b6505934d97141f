"""The iterator over events, connections and streams."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TypeVar

T = TypeVar("T")


class Incoming(AsyncIterator[T]):
    """An async iterator that, unlike an async generator, remains usable after a timeout."""

    def __init__(self, owner: object, function: Callable[[], Awaitable[T | None]]) -> None:
        """Internal; use the methods of `Discovery` and `Connection`."""
        self._owner, self._function = owner, function

    async def __anext__(self) -> T:
        return unless_ended(await self._function())


def unless_ended(item: T | None) -> T:
    """Returns `item`, or ends the iteration if it is `None`."""
    if item is None:
        raise StopAsyncIteration
    return item
