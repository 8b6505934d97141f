"""The node."""

from __future__ import annotations

import functools
import logging
import os
from collections.abc import Iterable, Mapping
from types import TracebackType
from typing import Any, Self

from . import _arguments as check
from . import _lifecycle
from ._arguments import Buffer
from ._connection import Connection
from ._incoming import Incoming
from ._peer import Event, Peer, Standing
from ._topic import Topic
from .id_ffi import id_ffi

_OMITTED: Any = object()
"""A default that differs from `None`, which `os.environ.get` returns for an unset variable."""


class Discovery:
    """A node of a network.

    It leaves the network once it and all objects obtained from it are unreferenced, and when the
    interpreter exits.
    """

    def __init__(self, inner: id_ffi.Discovery) -> None:
        """Internal; use `Discovery.start`."""
        self._inner = inner

    @classmethod
    async def start(
        cls,
        network: str | None = None,
        *,
        secret: str | None = _OMITTED,
        invitation: str | None = _OMITTED,
        data_dir: str | os.PathLike[str] | None = None,
        name: str | None = None,
        tags: Mapping[str, str] | None = None,
        protocols: str | Iterable[str] = (),
        members_only: bool | None = None,
        peers: str | Iterable[str] = (),
        dns: str | Iterable[str] = (),
        mdns: bool | None = None,
        dht: bool | None = None,
        relay: bool | str | Iterable[str] | None = None,
        relay_token: str | None = None,
        bind: str | None = None,
        advertise: str | Iterable[str] = (),
        observer: bool = False,
        allow: str | Iterable[str] | None = None,
        deny: str | Iterable[str] = (),
        operators: str | Iterable[str] = (),
        failure_timeout: float | None = None,
        remember_gone: float | None = None,
        join_timeout: float | None = None,
    ) -> Discovery:
        """Starts a node and joins the network with this name and secret, or that of an invitation.

        Whitespace around name and secret is ignored, so a secret can be read from a file. A wrong
        secret or ticket raises no error here; it is logged as a warning, and `joined` detects it.

        Without a secret, the network is open: its name is enough to join. To select it, omit
        `secret` and `invitation`. `None`, as from an unset variable, is an error there unless
        `members_only` is `False`.

        - `invitation` comes from `id-cli invite` or `id-cli ticket --with-secret`, and is also
          recognized in `peers` unless `secret` is set. It is an error if `network` or `secret`
          contradicts it.
        - `data_dir` keeps the identity, port, peers and secrets across restarts, for one node at a
          time. A node that was in a private network restarts in it, as if by invitation.
        - `name` and `tags` are announced to peers.
        - `protocols` are the ALPN protocols that `accept` returns connections for.
        - `members_only` restricts `accept`, `connect` and `join_topic` to members of the network.
          It is on by default in a private network. `False` serves any caller.
        - `peers` are bootstrap peers: tickets, `host:port` or `id@host:port`. Host names are
          resolved again while the node runs.
        - `dns` lists DNS names whose TXT, SRV or address records name bootstrap peers.
        - `mdns` selects discovery on the local network. It is on unless bound to loopback.
        - `dht` selects discovery through the BitTorrent DHT. By default it is used only with n0's
          relays and without a secret.
        - `relay` is `True` for the relays and DNS servers of n0, a third party; `False` for none,
          so that only directly reachable nodes are found; or the URLs of your own relays, with
          `relay_token` if they need one. By default a node with a secret uses none, an invited node
          the relays that its invitation names or else the network's hubs, and an open network n0's.
        - `bind` is the socket address to bind, such as `127.0.0.1:0` in a test.
        - `advertise` lists external `host[:port]` addresses, such as a published container port.
        - `observer=True` lists peers without announcing this node.
        - `allow` and `deny` are node ids; see `set_access`.
        - `operators` are the keys that may change the secret of a network without a roster.
        - `failure_timeout` is about how many seconds a node may be unresponsive before it is
          reported lost, from 1 to 600; the default is 5. Two nodes use the longer of their values.
        - `remember_gone` is for how many seconds `gone` lists a peer; the default is 72 hours.
        - `join_timeout` is how many seconds to wait for a member to accept an invitation from
          `id-cli invite`, before `NobodyMet` is raised; the default is 60.
        """
        requires_secret = members_only is not False and (secret is None or invitation is None)
        secret, invitation = (None if it is _OMITTED else it for it in (secret, invitation))
        settings = id_ffi.Settings(
            requires_secret=requires_secret,
            network=check.optional(check.text, "network", network),
            secret=check.optional(check.text, "secret", secret),
            invitation=check.optional(check.text, "invitation", invitation),
            data_dir=check.optional(check.path, "data_dir", data_dir),
            name=check.optional(check.text, "name", name),
            tags=check.tags(tags or {}, check.text),
            protocols=check.texts("protocols", protocols),
            members_only=check.optional(check.flag, "members_only", members_only),
            peers=check.texts("peers", peers),
            dns=check.texts("dns", dns),
            mdns=check.optional(check.flag, "mdns", mdns),
            dht=check.optional(check.flag, "dht", dht),
            relay=check.optional(check.relays, "relay", relay),
            relay_token=check.optional(check.text, "relay_token", relay_token),
            bind=check.optional(check.text, "bind", bind),
            advertise=check.texts("advertise", advertise),
            observer=check.flag("observer", observer),
            allow=check.optional(_ids, "allow", allow),
            deny=_ids("deny", deny),
            operators=_ids("operators", operators),
            failure_timeout=check.optional(check.number, "failure_timeout", failure_timeout),
            remember_gone=check.optional(check.number, "remember_gone", remember_gone),
            join_timeout=check.optional(check.number, "join_timeout", join_timeout),
        )
        _lifecycle.before_start()
        inner = await id_ffi.start(settings)
        _lifecycle.track(inner, settings.data_dir)
        return cls(inner)

    @property
    def id(self) -> str:
        """This node's id."""
        return self._inner.id()

    @property
    def ticket(self) -> str:
        """A ticket for joining through this node."""
        return self._inner.ticket()

    def standing(self) -> Standing:
        """Returns this node's standing, such as joining, member, isolated or revoked."""
        return Standing(**vars(self._inner.standing()))

    def peers(self) -> list[Peer]:
        """Returns the currently listed peers, even if the list is incomplete; see `try_peers`."""
        return [Peer(**vars(peer)) for peer in self._inner.peers()]

    def try_peers(self) -> list[Peer]:
        """Returns the same as `peers`, if that list is complete.

        Raises `IncompleteList` while this node is joining or isolated, or has lost its membership.
        """
        return [Peer(**vars(peer)) for peer in self._inner.try_peers()]

    def gone(self) -> list[Peer]:
        """Returns the peers that have left, are lost or are out of reach; see `Peer.state`."""
        return [Peer(**vars(peer)) for peer in self._inner.gone()]

    async def forget(self, peer: Peer | str) -> bool:
        """Removes a peer from `gone`, and returns whether it was listed. The peer can still rejoin."""
        return await self._inner.forget(_id("peer", peer))

    async def joined(self, timeout: float) -> None:
        """Waits until this node has met a peer and received its peer list.

        Raises `NobodyMet` after `timeout` seconds: no other node is running, the secrets differ, or
        a ticket is needed. Discovery continues in the background.
        """
        await self._inner.joined(check.duration("timeout", timeout))

    async def find(
        self, mapping: Mapping[str, str] | None = None, /, *, timeout: float | str | None = None, **tags: str
    ) -> Peer:
        """Waits for a peer that has all of `tags`, and prefers a healthy peer to a suspected one.

        `mapping` holds further tags, whose keys need not be identifiers. Raises `NoMatch` after
        `timeout` seconds; a `timeout` that is a string is a tag like any other. `name` also matches
        the name of a peer without such a tag.
        """
        if isinstance(timeout, str):
            logging.getLogger("id_discovery").warning(
                "find() waits for a tag named `timeout`, because that argument is a string: pass a number of seconds",
                extra={"event": "timeout_is_tag", "target": __name__},
            )
            tags, timeout = {**tags, "timeout": timeout}, None
        wanted = check.tags(mapping or {}, check.text) | check.tags(tags, check.text)
        return Peer(**vars(await self._inner.find(wanted, check.optional(check.duration, "timeout", timeout))))

    def events(self) -> Incoming[Event]:
        """Subscribes to peer events, starting with `UP` for each listed peer."""
        events = self._inner.events()

        async def next_event() -> Event | None:
            event = await events.next()
            return None if event is None else Event(event.kind, Peer(**vars(event.peer)))

        return Incoming(self, next_event)

    async def set_tags(self, mapping: Mapping[str, str | None] | None = None, /, **tags: str | None) -> None:
        """Updates the given tags and keeps the others. `None` removes a tag.

        `mapping` holds further tags, whose keys need not be identifiers.

        The first one or two updates are announced immediately. Further updates in quick succession
        are coalesced, and announced every six seconds.
        """
        value = functools.partial(check.optional, check.text)
        await self._inner.set_tags(check.tags(mapping or {}, value) | check.tags(tags, value))

    async def set_name(self, name: str | None) -> None:
        """Changes the announced name. `None` removes it."""
        await self._inner.set_name(check.optional(check.text, "name", name))

    async def set_access(
        self, allow: Peer | str | Iterable[Peer | str] | None = None, deny: Peer | str | Iterable[Peer | str] = ()
    ) -> None:
        """Replaces both access lists, and disconnects the peers that they no longer admit.

        Unless `allow` is `None`, only its peers are admitted. Peers in `deny` never are. The lists
        apply to `accept` and `connect` if `members_only` is on, as it is in a private network.
        """
        await self._inner.set_access(check.optional(_ids, "allow", allow), _ids("deny", deny))

    async def connect(self, peer: Peer | str, protocol: str) -> Connection:
        """Connects to a peer, given as a `Peer` or a node id.

        Raises `PeerLost` once the peer is lost, and `NotMember` for an outsider of a private network.
        """
        inner = await self._inner.connect(_id("peer", peer), check.text("protocol", protocol))
        return Connection(inner, self)

    def accept(self) -> Incoming[Connection]:
        """Returns the incoming connections, until this node leaves.

        In a private network they come only from members, unless `members_only` is `False`.
        """

        async def next_connection() -> Connection | None:
            inner = await self._inner.accept()
            return None if inner is None else Connection(inner, self)

        return Incoming(self, next_connection)

    def join_topic(self, topic: Buffer, tag: str) -> Topic:
        """Joins the gossip topic with this 32-byte id, through the peers that have `tag`.

        `tag` is `key` or `key=value`.
        """
        return Topic(self._inner.join_topic(check.to_bytes(topic), check.text("tag", tag)), self)

    async def leave(self) -> None:
        """Announces the leave and closes all connections."""
        await self._inner.leave()
        _lifecycle.untrack(self._inner)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.leave()


def _id(name: str, peer: Peer | str) -> str:
    return peer.id if isinstance(peer, Peer) else check.text(name, peer)


def _ids(name: str, peers: Peer | str | Iterable[Peer | str]) -> list[str]:
    return [_id(f"each item of {name}", peer) for peer in check.items(name, [peers] if isinstance(peers, Peer) else peers)]
