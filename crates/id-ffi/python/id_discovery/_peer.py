"""Snapshots of peers, and their events."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime

from .id_ffi.id_ffi import EventKind, PeerState


@dataclass(frozen=True)
class Peer:
    """A snapshot of a peer. Comparisons ignore `state`, `ip` and `gone_since`."""

    id: str
    """The node id, used to connect."""
    name: str | None
    """The announced name. Untrusted: escape it before printing to a terminal."""
    tags: Mapping[str, str] = field(hash=False)
    """The announced tags."""
    agent: str
    """The announced program and version."""
    state: PeerState = field(default=PeerState.HERE, compare=False)
    """The state as seen by this node."""
    ip: str | None = field(default=None, compare=False)
    """The best IP address for reaching a plain TCP service on the peer's host, if one is known."""
    gone_since: datetime | None = field(default=None, compare=False)
    """The time at which the peer left or was lost, in UTC."""


@dataclass(frozen=True)
class Event:
    """A change in the state of a peer."""

    kind: EventKind
    peer: Peer


@dataclass(frozen=True)
class Standing:
    """A snapshot of this node's standing in its network."""

    state: str
    """`joining`, `member`, `alone`, `isolated`, `unlisted`, `expired` or `revoked`."""
    cause: str
    """The reason, for people."""
    advice: str | None
    """The next step, if one is needed."""
