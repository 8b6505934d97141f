"""Moves a Dask scheduler between hosts, and times its workers: dask_failover.py PROGRAMS EXAMPLE N_ROUNDS

Needs network and mount namespaces of its own, whose end also ends the programs. Prints the seconds
from each `kill -9` until all workers have registered with the next scheduler, which starts at once.
"""

import os
import queue
import re
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

OPERATOR, WORKERS, SCHEDULERS = 1, (2, 3), (4, 5)
"""The hosts, by the last number of their address."""
TIMEOUT = 60
SETTLE_TIME = 3
"""Seconds for which a cluster runs before its scheduler is killed."""


class Program:
    """A program on one host."""

    def __init__(self, host: int, *command: str | Path) -> None:
        self.process = subprocess.Popen(
            ["ip", "netns", "exec", f"h{host}", *command], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        self._lines: queue.Queue[tuple[float, str]] = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        for line in self.process.stdout or []:
            self._lines.put((time.monotonic(), line))

    def expect(self, pattern: str) -> float:
        """Waits for a matching line, and returns the time at which it was printed."""
        deadline, skipped = time.monotonic() + TIMEOUT, ""
        while True:
            try:
                printed_at, line = self._lines.get(timeout=max(0, deadline - time.monotonic()))
            except queue.Empty:
                sys.exit(f"no line matches {pattern!r}:\n{skipped}")
            if re.search(pattern, line):
                return printed_at
            skipped += line


def ip(*lines: str, namespace: str | None = None) -> None:
    command = ["ip", *(["-n", namespace] if namespace else []), "-batch", "-"]
    subprocess.run(command, input="\n".join(lines), text=True, check=True)


def make_hosts() -> None:
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    ip("link add lan type bridge", "link set lan up")
    for host in (OPERATOR, *WORKERS, *SCHEDULERS):
        ip(f"netns add h{host}", f"link add v{host} type veth peer name eth0 netns h{host}", f"link set v{host} master lan up")
        address = f"address add 10.99.0.{host}/24 dev eth0"
        ip("link set lo up", "link set eth0 up", address, "route add default via 10.99.0.254", namespace=f"h{host}")


def measure(programs: Path, example: str, n_rounds: int, data_dir: str) -> None:
    make_hosts()
    Program(OPERATOR, programs / "id-node", "init", "cluster", "--data-dir", data_dir).expect("^ticket")
    invite = [str(programs / "id-cli"), "invite", "--name", "dask", "--reusable", "--data-dir", data_dir]
    os.environ["INVITATION"] = subprocess.check_output(["ip", "netns", "exec", f"h{OPERATOR}", *invite], text=True)
    workers = [Program(host, sys.executable, example, "worker") for host in WORKERS]
    killed_at = None
    for index in range(n_rounds + 1):
        host = SCHEDULERS[index % len(SCHEDULERS)]
        scheduler = Program(host, sys.executable, example, "scheduler")
        found_at = max(worker.expect(f"^working for tcp://10.99.0.{host}:") for worker in workers)
        if killed_at is not None:
            print(f"{found_at - killed_at:.2f}", flush=True)
        Program(OPERATOR, sys.executable, example, "client").expect("^sum: 4950")
        time.sleep(SETTLE_TIME)
        killed_at = time.monotonic()
        scheduler.process.kill()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
        measure(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]), scratch)
