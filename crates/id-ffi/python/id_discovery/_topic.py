"""Gossip topics."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

from ._arguments import Buffer, to_bytes
from ._incoming import unless_ended
from .id_ffi import id_ffi

if TYPE_CHECKING:
    from ._discovery import Discovery


class Topic(AsyncIterator[bytes]):
    """A gossip topic. Iterate over it to receive the messages of other members.

    Delivery is best effort: messages may be lost or reordered.
    """

    def __init__(self, inner: id_ffi.Topic, node: Discovery) -> None:
        """Internal; use `Discovery.join_topic`."""
        self._inner, self._node = inner, node

    async def broadcast(self, message: Buffer) -> None:
        """Broadcasts a message to the topic's other members."""
        await self._inner.broadcast(to_bytes(message))

    async def __anext__(self) -> bytes:
        return unless_ended(await self._inner.next())
