"""The exceptions of this package."""

from ._peer import Standing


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


class NoMatch(DiscoveryError, TimeoutError):
    """No peer with the requested tags was found before the timeout."""


class IncompleteList(DiscoveryError):
    """The list of peers may be incomplete, for the cause in `standing`."""

    def __init__(self, standing: Standing) -> None:
        super().__init__(standing)
        self.standing = standing

    def __str__(self) -> str:
        return f"incomplete list of peers: {self.standing.state}: {self.standing.cause}"


class NotMember(DiscoveryError):
    """The peer is not a member of the network."""

    def __str__(self) -> str:
        return "peer is not a member of the network"


class PeerLost(DiscoveryError):
    """The peer was lost before it accepted the connection."""

    def __str__(self) -> str:
        return "peer is lost"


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
