"""A service in an operator's private network: greeter.py INVITATION_FILE DATA_DIR

It greets members, and calls the greeter that a line on standard input names, in any language.
"""

import contextlib
import sys
import threading
from pathlib import Path

from id_discovery import DiscoveryError
from id_discovery.sync import Connection, Discovery, timeout

GREET = "example/greet/1"


def greet(connection: Connection) -> None:
    print(f"called by {connection.peer}", flush=True)
    with contextlib.suppress(DiscoveryError):
        stream = connection.open_uni()
        stream.write_all(b"hello from Python")
        stream.finish()
        connection.closed()


def serve(id: Discovery) -> None:
    for connection in id.accept():  # an invited node accepts only members
        threading.Thread(target=greet, args=[connection], daemon=True).start()


def call(id: Discovery, name: str) -> str:
    with timeout(30):
        peer = next(event.peer for event in id.events() if event.peer.name == name)
        with id.connect(peer, GREET) as connection:
            return connection.accept_uni().read_to_end(1000).decode()


def main(file: str, data_dir: str) -> None:
    invitation = Path(file).read_text()
    with Discovery.start(invitation=invitation, data_dir=data_dir, tags={"role": "greeter"}, protocols=GREET) as id:
        print(f"id: {id.id}\nticket: {id.ticket}", flush=True)
        threading.Thread(target=serve, args=[id], daemon=True).start()
        for name in map(str.strip, sys.stdin):
            try:
                print(f"{name} says {call(id, name)!r}", flush=True)
            except (DiscoveryError, TimeoutError) as error:
                print(f"{name} failed: {error}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
