"""Peer discovery and connections on iroh.

    async with await Discovery.start("my program", secret=os.environ["SECRET"]) as id:
        worker = await id.find(role="worker")

`id_discovery.sync` has the same API without asyncio. Logs go to the logger `id_discovery`.
"""

from . import _glue
from ._arguments import Buffer as Buffer
from ._connection import Connection, RecvStream, SendStream
from ._discovery import Discovery
from ._errors import (
    ConnectionClosed,
    DiscoveryError,
    IncompleteList,
    InvalidArgument,
    Left,
    NobodyMet,
    NoMatch,
    NotMember,
    PeerLost,
    StreamEnded,
    StreamReset,
)
from ._incoming import Incoming
from ._peer import Event, Peer, Standing
from ._topic import Topic
from .id_ffi import id_ffi
from .id_ffi.id_ffi import EventKind, PeerState

__all__ = [
    "Connection",
    "ConnectionClosed",
    "Discovery",
    "DiscoveryError",
    "Event",
    "EventKind",
    "Incoming",
    "IncompleteList",
    "InvalidArgument",
    "Left",
    "NoMatch",
    "NobodyMet",
    "NotMember",
    "Peer",
    "PeerLost",
    "PeerState",
    "RecvStream",
    "SendStream",
    "Standing",
    "StreamEnded",
    "StreamReset",
    "Topic",
]

__version__: str = id_ffi.version()
"""The version and, if known, the source commit: `0.1.1+05d117e`."""

_glue.install()
for _error in (DiscoveryError, *DiscoveryError.__subclasses__()):
    _error.__module__ = __name__  # tracebacks show the public name
