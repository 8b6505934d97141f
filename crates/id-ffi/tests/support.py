"""Nodes on loopback, and the programs that tests run beside them."""

import contextlib
import logging
import os
import queue
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from id_discovery import Event, EventKind, sync

CRATE = Path(__file__).resolve().parent.parent
ECHO = "test/echo/1"
LOCAL: dict[str, Any] = {"relay": False, "bind": "127.0.0.1:0"}
TIMEOUT = 60
"""Seconds after which a test fails instead of hanging."""

PRELUDE = f"""
import asyncio, atexit, os, signal, sys, threading
last_handlers = []  # they run after the package's exit handler
atexit.register(lambda: [handler() for handler in last_handlers])
import id_discovery
from id_discovery.sync import Discovery

def start(api=Discovery, **settings):
    return api.start("tests", **{{"secret": "theirs", "peers": sys.argv[1:], **{LOCAL}, **settings}})
"""
"""The start of every script. Its arguments are bootstrap peers."""


class Program:
    """A running program, whose output is read line by line."""

    def __init__(self, *command: str | Path, **options: Any) -> None:
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            start_new_session=True, **options,
        )
        self.output: list[str] = []
        self._unread: queue.Queue[str | None] = queue.Queue()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        for line in self.process.stdout or []:
            self.output.append(line)
            self._unread.put(line)
        self._unread.put(None)

    def expect(self, pattern: str) -> str:
        """Waits for a line that matches, and returns its last group."""
        with contextlib.suppress(queue.Empty):
            while (line := self._unread.get(timeout=TIMEOUT)) is not None:
                if match := re.search(pattern, line):
                    return match[match.lastindex or 0]
        raise AssertionError(f"no line matches {pattern!r}:\n{''.join(self.output)}")

    def send(self) -> None:
        """Writes an empty line to the program."""
        print(file=self.process.stdin, flush=True)

    def wait(self) -> tuple[int, str]:
        """Returns the exit code and all output."""
        code = self.process.wait(TIMEOUT)
        self._reader.join(TIMEOUT)
        return code, "".join(self.output)

    def kill(self) -> None:
        """Kills the program and its children."""
        if self._reader.is_alive():
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
        self.wait()
        self.process.__exit__(None, None, None)


class Log(logging.Handler):
    """The records of the package's logger."""

    def __init__(self) -> None:
        super().__init__()
        self.records: list[logging.LogRecord] = []
        self._changed = threading.Condition()

    def emit(self, record: logging.LogRecord) -> None:
        with self._changed:
            self.records.append(record)
            self._changed.notify_all()

    def expect(self, event: str) -> logging.LogRecord:
        """Waits for a record of this event."""
        return self._wait(event, lambda record: vars(record)["event"] == event)

    def expect_message(self, text: str) -> logging.LogRecord:
        """Waits for a record whose message contains `text`."""
        return self._wait(repr(text), lambda record: text in record.getMessage())

    def _wait(self, what: str, matches: Callable[[logging.LogRecord], bool]) -> logging.LogRecord:
        with self._changed:
            found = self._changed.wait_for(lambda: list(filter(matches, self.records)), TIMEOUT)
        assert found, f"no {what} among {[record.getMessage() for record in self.records]}"
        return found[0]


class Office:
    """A daemon that operates the private network `office`."""

    def __init__(self, case: "Case", *args: str | Path) -> None:
        self._dir = case.directory()
        flags = ["--bind", case.DAEMON_ADDRESS, "--name", "cellar", "--data-dir", str(self._dir)]
        self.daemon = case.run_program(program("id-node"), *args, *flags)
        self.daemon.expect("^ticket")

    def cli(self, *args: str) -> str:
        """Runs `id-cli` and returns its output."""
        command = [str(program("id-cli")), *args, "--data-dir", str(self._dir)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout.strip()


class Case(unittest.TestCase):
    """A test whose nodes, programs and files end with it, and whose blocking calls are bounded."""

    DAEMON_ADDRESS = "127.0.0.1:0"

    def setUp(self) -> None:
        self.log = Log()
        logger = logging.getLogger("id_discovery")
        self.addCleanup(logger.setLevel, logger.level)
        self.addCleanup(logger.removeHandler, self.log)
        logger.addHandler(self.log)
        logger.setLevel(logging.INFO)
        self.enterContext(sync.timeout(TIMEOUT))

    def start(self, network: str | None = "tests", **settings: Any) -> sync.Discovery:
        """Starts a node on loopback."""
        return self.enterContext(sync.Discovery.start(network, **{"secret": "theirs", **LOCAL, **settings}))

    def invited(self, network: str | None = None, **settings: Any) -> sync.Discovery:
        """Starts a node on loopback, with the default relay setting and no secret."""
        return self.start(network, **{"secret": None, "relay": None, **settings})

    def directory(self) -> Path:
        """Returns an empty directory."""
        return Path(self.enterContext(tempfile.TemporaryDirectory()))

    def run_program(self, *command: str | Path, **options: Any) -> Program:
        """Starts a program."""
        started = Program(*command, **options)
        self.addCleanup(started.kill)
        return started

    def script(self, code: str, *peers: str) -> Program:
        """Starts a script that begins with `PRELUDE`."""
        return self.run_program(sys.executable, "-u", "-W", "ignore::DeprecationWarning", "-c", PRELUDE + code, *peers)

    def office(self) -> Office:
        """Starts a network with a roster."""
        return Office(self, "init", "office")

    def office_with_secret(self, secret: str) -> Office:
        """Starts a network without a roster."""
        file = self.directory() / "secret"
        file.touch(0o600)
        file.write_text(secret)
        return Office(self, "--topic", "office", "--topic-secret-file", file)


class IsolatedCase(Case):
    """A test that listens on all interfaces, and so runs only in a network namespace of its own."""

    DAEMON_ADDRESS = "0.0.0.0:0"

    def setUp(self) -> None:
        self.assertEqual([name for _, name in socket.if_nameindex()], ["lo"], "run `cargo xtask test bindings`")
        super().setUp()


def program(name: str) -> Path:
    """Returns the path of one of the workspace's programs."""
    return Path(os.environ.get("TEST_PROGRAMS", CRATE.parent.parent / "target/debug")) / name


def free_port(kind: socket.SocketKind = socket.SOCK_DGRAM) -> int:
    """Returns a port that was free a moment ago."""
    with socket.socket(type=kind) as free:
        free.bind(("127.0.0.1", 0))
        return int(free.getsockname()[1])


def next_event(events: Iterator[Event], *kinds: EventKind) -> Event:
    """Skips to the next event of one of these kinds."""
    return next(event for event in events if event.kind in kinds)


def departure(events: Iterator[Event]) -> tuple[EventKind, str | None]:
    """Returns how the next peer went, and its name."""
    event = next_event(events, EventKind.LEFT, EventKind.LOST)
    return event.kind, event.peer.name


def readme_blocks() -> list[str]:
    """Returns the Python programs in the README."""
    return re.findall(r"^```python\n(.*?)^```", (CRATE / "README.md").read_text(), re.DOTALL | re.MULTILINE)
