"""The start, fork and exit of a process with nodes."""

from __future__ import annotations

import atexit
import contextlib
import contextvars
import os
import sys
import threading
import weakref

from . import _calls, _descriptors, _logs, _waker
from .id_ffi import id_ffi


class _Process:
    """The state that a forked child must not share with its parent."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.lock = threading.RLock()
        self.logs: _logs.Forwarder | None = None
        """Set once a node has been started."""
        self.nodes: weakref.WeakKeyDictionary[id_ffi.Discovery, _descriptors.Resources] = weakref.WeakKeyDictionary()


_process = _Process()


def before_start() -> None:
    """Prepares the process for a node."""
    _after_fork()  # servers that fork in C, such as uWSGI, may skip Python's hooks
    _logs.update_level()
    with _process.lock:
        if _process.logs is None:
            _process.logs = _logs.Forwarder()
            _register_with_multiprocessing()


def track(node: id_ffi.Discovery, data_dir: str | None) -> None:
    """Records the resources of a started node, which a forked child will close."""
    lock = None
    if data_dir is not None:
        with contextlib.suppress(OSError):
            lock = os.stat(os.path.join(data_dir, "lock"))
    _process.nodes[node] = _descriptors.Resources(node.bound_sockets(), lock)


def untrack(node: id_ffi.Discovery) -> None:
    """Forgets a node that has left, since its port may be reused."""
    _process.nodes.pop(node, None)


def _after_fork() -> None:
    global _process
    if _process.pid != os.getpid():
        parent, _process = _process, _Process()
        _calls.set_exiting(False)
        _waker.reset()
        _descriptors.close(list(parent.nodes.values()))
        id_ffi.after_fork()


def _exit() -> None:
    """Makes the nodes of this process leave."""
    if _process.pid == os.getpid() and _process.logs is not None:
        _silence_ended_iterators()
        _calls.set_exiting(True)
        contextvars.Context().run(_calls.block_on, id_ffi.leave_all())
        _process.logs.flush()


def _silence_ended_iterators() -> None:
    """Omits the traceback of a daemon thread whose `next` finds that the leave has ended its iterator.

    A read that was pending at the exit is halted. A later one must finish, because another exit
    handler may have started it and be waiting for it.
    """
    report = threading.excepthook

    def report_unless_ended(uncaught: threading.ExceptHookArgs) -> None:
        if uncaught.exc_type not in (StopIteration, StopAsyncIteration):
            report(uncaught)

    threading.excepthook = report_unless_ended


def _register_with_multiprocessing() -> None:
    """Hooks into the exit of a forked `multiprocessing` child, which may skip `atexit`."""
    util = sys.modules.get("multiprocessing.util")
    if util is not None and sys.modules["multiprocessing"].parent_process() is not None:
        util.Finalize(None, _exit_unless_threads_remain, exitpriority=-sys.maxsize)


def _exit_unless_threads_remain() -> None:
    # `multiprocessing` runs its finalizers before it joins the child's threads.
    if all(thread.daemon or thread is threading.current_thread() for thread in threading.enumerate()):
        _exit()


atexit.register(_exit)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
