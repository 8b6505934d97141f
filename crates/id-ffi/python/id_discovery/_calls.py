"""Drives Rust futures: in an event loop, or by blocking the calling thread."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import threading
import time
from collections.abc import Callable, Coroutine, Iterator
from contextvars import ContextVar
from typing import Any, TypeVar

from . import _arguments, _waker
from ._errors import DiscoveryError
from .id_ffi import id_ffi

T = TypeVar("T")

_TIME_SLICE = 0.002
"""Seconds for which calls may complete without yielding to the event loop."""

_is_blocking = ContextVar("is_blocking", default=False)
_deadline = ContextVar("deadline", default=math.inf)
_exiting_thread: int | None = None


async def call(
    future: int,
    poll: Callable[..., None],
    complete: Callable[..., Any],
    free: Callable[[int], None],
    lift: Callable[[Any], Any],
    errors: Any,
) -> Any:
    """Awaits a Rust future, and takes its result as soon as it is ready.

    uniffi 0.31 takes it one loop iteration later, and loses it if the call is cancelled in between.
    """
    pid, was_exiting = os.getpid(), _exiting_thread is not None
    try:
        if _is_blocking.get():
            _poll_blocking(future, poll)
        else:
            await _poll_in_loop(future, poll)
        if not was_exiting and _is_other_thread_exiting():
            await _halt()
        return lift(id_ffi._uniffi_rust_call_with_error(errors, complete, future))  # type: ignore[no-untyped-call]
    except DiscoveryError:
        if _is_other_thread_exiting():
            await _halt()
        raise
    finally:
        if pid == os.getpid():  # a forked child leaks the futures of its parent
            free(future)


async def _poll_in_loop(future: int, poll: Callable[..., None]) -> None:
    loop = asyncio.get_running_loop()
    waker = _waker.of_loop(loop)
    if loop.time() > waker.next_yield_at:
        await asyncio.sleep(0)  # reads of buffered data would starve other tasks
        waker.next_yield_at = loop.time() + _TIME_SLICE
    while not waker.poll(token := next(_waker.tokens), poll, future):
        await waker.wait(token)
        waker.next_yield_at = loop.time() + _TIME_SLICE


def _poll_blocking(future: int, poll: Callable[..., None]) -> None:
    deadline = _deadline.get()
    if time.monotonic() > deadline:
        raise TimeoutError("timed out")
    with _waker.borrow() as waker:
        while not waker.poll(token := next(_waker.tokens), poll, future):
            waker.wait(token, deadline)


def block_on(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that awaits only Rust futures on the calling thread, without an event loop."""
    previous = _is_blocking.set(True)
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    finally:
        _is_blocking.reset(previous)
    raise AssertionError("a blocking call was suspended")


@contextlib.contextmanager
def timeout(seconds: float) -> Iterator[None]:
    """Makes the blocking calls inside a `with` block raise `TimeoutError` once `seconds` have passed.

    Like `asyncio.timeout`, it cancels the call and leaves the object usable.
    """
    deadline = time.monotonic() + _arguments.duration("seconds", seconds).total_seconds()
    previous = _deadline.set(min(deadline, _deadline.get()))
    try:
        yield
    finally:
        _deadline.reset(previous)


def set_exiting(is_exiting: bool) -> None:
    """Records whether the calling thread is ending the process."""
    global _exiting_thread
    _exiting_thread = threading.get_ident() if is_exiting else None


def halt_if_exiting() -> None:
    """Halts the calling thread if another one is ending the process, unless it runs an event loop."""
    if _is_other_thread_exiting() and asyncio._get_running_loop() is None:
        threading.Event().wait()


def _is_other_thread_exiting() -> bool:
    return _exiting_thread is not None and _exiting_thread != threading.get_ident()


async def _halt() -> None:
    """Halts a caller on a daemon thread, as the interpreter is about to.

    Otherwise the nodes' leave would raise errors in it, and it would print their tracebacks. An
    event loop keeps running, because other exit handlers may need it.
    """
    if _is_blocking.get():
        threading.Event().wait()
    await _waker.of_loop(asyncio.get_running_loop()).wait(next(_waker.tokens))
