"""Moves log records from the queue in Rust to the logger `id_discovery`."""

from __future__ import annotations

import contextlib
import logging
import threading
import traceback

from ._calls import block_on
from .id_ffi import id_ffi

_LOGGER = logging.getLogger("id_discovery")
_LEVELS = {
    id_ffi.LogLevel.ERROR: logging.ERROR,
    id_ffi.LogLevel.WARN: logging.WARNING,
    id_ffi.LogLevel.INFO: logging.INFO,
    id_ffi.LogLevel.DEBUG: logging.DEBUG,
}


def update_level() -> None:
    """Queues debug records only if the logger wants them, because they are many."""
    id_ffi.set_log_level(id_ffi.LogLevel.DEBUG if _LOGGER.isEnabledFor(logging.DEBUG) else id_ffi.LogLevel.INFO)


class Forwarder:
    """The daemon thread that runs the logger's handlers."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        with contextlib.suppress(RuntimeError):  # the interpreter is exiting
            threading.Thread(target=self._run, name="id-logs", daemon=True).start()

    def flush(self) -> None:
        """Logs all queued records."""
        with self._lock:
            while record := id_ffi.try_next_log():
                try:
                    _log(record)
                except Exception:  # noqa: BLE001 (a faulty filter or handler must not end the thread)
                    traceback.print_exc()

    def _run(self) -> None:
        while True:
            block_on(id_ffi.wait_for_log())
            self.flush()
            update_level()


def _log(record: id_ffi.LogRecord) -> None:
    level = _LEVELS[record.level]
    if _LOGGER.isEnabledFor(level):
        extra = {"event": record.event, "target": record.target}
        made = _LOGGER.makeRecord(_LOGGER.name, level, record.target, 0, record.message, (), None, extra=extra)
        made.created, made.msecs = record.time.timestamp(), record.time.microsecond // 1000
        _LOGGER.handle(made)
