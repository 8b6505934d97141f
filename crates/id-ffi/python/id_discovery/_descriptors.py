"""Closes a forked child's copies of a node's file descriptors.

They would keep the port bound and the data directory locked after the parent has left or crashed.
"""

from __future__ import annotations

import contextlib
import os
import socket
import stat
from collections.abc import Collection
from dataclasses import dataclass


@dataclass(frozen=True)
class Resources:
    """The UDP sockets and the lock file of a node."""

    sockets: Collection[str]
    """The bound addresses, each `ip:port` or `[ip]:port`."""
    lock: os.stat_result | None


def close(nodes: Collection[Resources]) -> None:
    """Closes the descriptors of `nodes`, whose Rust objects must never be dropped in this process."""
    sockets = {address for node in nodes for address in node.sockets}
    locks = [node.lock for node in nodes if node.lock]
    for descriptor in _open_descriptors() if nodes else []:
        with contextlib.suppress(OSError):  # for example the descriptor of the listing
            status = os.fstat(descriptor)
            is_lock = any(os.path.samestat(status, lock) for lock in locks)
            if is_lock or stat.S_ISSOCK(status.st_mode) and _udp_address(descriptor) in sockets:
                os.close(descriptor)


def _open_descriptors() -> list[int]:
    for directory in ("/proc/self/fd", "/dev/fd"):
        with contextlib.suppress(OSError):
            return [int(name) for name in os.listdir(directory)]
    return []


def _udp_address(descriptor: int) -> str | None:
    # The base class is not patched by gevent. A default timeout would still make the socket
    # non-blocking, also for the parent.
    default_timeout = socket.getdefaulttimeout()
    socket.setdefaulttimeout(None)
    try:
        borrowed = socket.SocketType(fileno=descriptor)
    finally:
        socket.setdefaulttimeout(default_timeout)
    try:
        if borrowed.type != socket.SOCK_DGRAM or borrowed.family not in (socket.AF_INET, socket.AF_INET6):
            return None
        ip, port = borrowed.getsockname()[:2]
        return f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"
    finally:
        borrowed.detach()
