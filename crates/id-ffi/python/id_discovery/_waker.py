"""Sockets through which Rust reports that a call can make progress, without taking the GIL."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import itertools
import socket
import sys
import threading
import time
import weakref
from collections.abc import Iterator
from typing import Any

from .id_ffi import id_ffi

_MAX_IDLE = 16
"""Number of wakers kept for later blocking calls. Origin: a guess at the threads of a web server."""
_MAX_WAIT = 0.1 if sys.platform == "win32" else 86400.0
"""Longest wait on a socket, in seconds. On Windows, Ctrl-C does not interrupt one."""


def _function(name: str, result: Any, *arguments: Any) -> Any:
    function = getattr(id_ffi._UniffiLib, f"id_ffi_waker_{name}")
    function.restype, function.argtypes = result, arguments
    return function


_new = _function("new", ctypes.c_void_p, ctypes.c_uint64)
_free = _function("free", None, ctypes.c_void_p)
_take = _function("take", ctypes.c_uint64, ctypes.c_void_p)
_poll = _function("poll", ctypes.c_bool, ctypes.c_void_p, ctypes.c_uint64, ctypes.c_void_p, ctypes.c_uint64)

tokens = itertools.count(1)
"""The source of tokens. A poll never reuses one, so a late wakeup of a cancelled call is ignored."""


class Waker:
    """A queue of tokens in Rust, and a socket that is readable while it has any."""

    def __init__(self) -> None:
        self._socket, writer = socket.socketpair()
        writer.setblocking(False)
        self._handle = _new(writer.detach())
        weakref.finalize(self, _close, self._handle, self._socket).atexit = False

    def poll(self, token: int, poll: Any, future: int) -> bool:
        """Polls a Rust future, and returns whether it has completed. If not, `token` is queued later."""
        return bool(_poll(self._handle, token, poll, future))

    def _take_all(self) -> list[int]:
        return list(iter(lambda: _take(self._handle), 0))


def _close(handle: int, reader: socket.socket) -> None:
    _free(handle)
    reader.close()


class ThreadWaker(Waker):
    """The waker of one blocking call at a time."""

    def wait(self, token: int, deadline: float) -> None:
        """Blocks until `token` is queued. Raises `TimeoutError` at the monotonic time `deadline`."""
        while token not in self._take_all():
            remaining = deadline - (now := time.monotonic())
            if remaining <= 0:
                raise TimeoutError("timed out")
            self._socket.settimeout(min(remaining, _MAX_WAIT))
            try:
                self._socket.recv(64)
            except TimeoutError:
                # An early one is the deadline's, or was raised by a signal handler.
                if time.monotonic() - now < _MAX_WAIT / 2:
                    raise


class LoopWaker(Waker):
    """The waker of all calls in one event loop, which owns it."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self._waiting: dict[int, asyncio.Future[None]] = {}
        self.next_yield_at = 0.0
        """The loop time after which the next call yields to other tasks."""
        self._socket.setblocking(False)
        try:
            loop.add_reader(self._socket, self._on_readable)
        except NotImplementedError:  # the default loop on Windows
            self._socket.setblocking(True)
            weakref.finalize(loop, self._socket.shutdown, socket.SHUT_RDWR).atexit = False
            threading.Thread(target=self._forward, args=[weakref.ref(loop)], name="id-waker", daemon=True).start()

    async def wait(self, token: int) -> None:
        """Waits until `token` is queued."""
        self._waiting[token] = woken = asyncio.get_running_loop().create_future()
        try:
            await woken
        finally:
            del self._waiting[token]

    def _on_readable(self) -> None:
        with contextlib.suppress(BlockingIOError):
            self._socket.recv(64)
        self._wake()

    def _forward(self, loop: weakref.ref[Any]) -> None:
        with contextlib.suppress(OSError, RuntimeError, AttributeError):  # the loop is closed or gone
            while self._socket.recv(64):
                loop().call_soon_threadsafe(self._wake)  # type: ignore[union-attr]

    def _wake(self) -> None:
        for token in self._take_all():
            woken = self._waiting.get(token)
            if woken is not None and not woken.done():
                woken.set_result(None)


_of_loops: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, weakref.ref[LoopWaker]] = weakref.WeakKeyDictionary()
_idle: list[ThreadWaker] = []


def of_loop(loop: asyncio.AbstractEventLoop) -> LoopWaker:
    """Returns the waker of the running loop."""
    known = _of_loops.get(loop)
    waker = known() if known else None
    if waker is None:
        waker = LoopWaker(loop)
        _of_loops[loop] = weakref.ref(waker)
    return waker


@contextlib.contextmanager
def borrow() -> Iterator[ThreadWaker]:
    """Lends a waker to a blocking call. A thread may need several: a signal handler can make calls."""
    try:
        waker = _idle.pop()
    except IndexError:
        waker = ThreadWaker()
    yield waker  # not reused after an exception, which may have left tokens in it
    if len(_idle) < _MAX_IDLE:
        _idle.append(waker)


def reset() -> None:
    """Forgets all wakers. A forked child shares their sockets with its parent."""
    _of_loops.clear()
    _idle.clear()
