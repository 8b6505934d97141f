#!/usr/bin/env python3
"""Lists the peers of an id node. Written from docs/internals/protocol.md, without this project's code.

    pip install iroh blake3
    python3 list_peers.py NODE_ID@IP:PORT
    python3 list_peers.py NODE_ID@IP:PORT TOPIC SECRET_FILE     # a private network

Prints a line for each peer: node id, tab, name.
"""

import asyncio
import sys
from collections.abc import Callable, Iterator
from typing import TypeVar

import iroh
from blake3 import blake3

ALPN = b"id/meta/1"
DOMAIN = b"id-announcement-v1:"
PUBLIC = ("id-peer-discovery-v1", "id-public-discovery-v1")
MAX_RESPONSE_LEN = 65536
MAX_ENTRIES = 4096

WHOAMI, LIST_PEERS = 0, 1  # numbers of requests
ERROR, PEERS = 0, 2  # numbers of responses

T = TypeVar("T")


class ProtocolError(Exception):
    """Bytes that the protocol doesn't allow."""


class Reader:
    """Reads values from bytes, as specified in section "Encoding"."""

    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, n: int) -> bytes:
        if n > len(self.data) - self.at:
            raise ProtocolError("unexpected end of data")
        self.at += n
        return self.data[self.at - n : self.at]

    def varint(self, bits: int = 64) -> int:
        value = 0
        for i in range((bits + 6) // 7):
            (byte,) = self.take(1)
            value |= (byte & 0x7F) << (7 * i)
            if byte < 0x80:
                if value >> bits:
                    break
                return value
        raise ProtocolError("varint is too large")

    def blob(self) -> bytes:
        return self.take(self.varint())

    def string(self) -> str:
        try:
            return self.blob().decode()
        except UnicodeDecodeError as error:
            raise ProtocolError("string is not valid UTF-8") from error

    def flag(self) -> bool:
        (byte,) = self.take(1)
        if byte > 1:
            raise ProtocolError("invalid bool: expected 0 or 1")
        return byte == 1

    def option(self, read: Callable[[], T]) -> T | None:
        return read() if self.flag() else None


def varint(value: int) -> bytes:
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes(out) + bytes([value])


class Network:
    """The keys derived from a topic and a secret."""

    def __init__(self, topic: str, secret: str) -> None:
        parts = [part.encode() for part in (topic, secret)]
        inputs = b"".join(len(part).to_bytes(8, "little") + part for part in parts)

        def derive(what: str) -> bytes:
            return blake3(inputs, derive_key_context=f"id 2026-11-20 network v1 {what}").digest()

        self.tag = derive("tag")[:16]
        self.member_key = derive("member key")
        self.is_private = secret != PUBLIC[1]

    def proof(self, client: bytes, server: bytes) -> bytes:
        """Returns the membership proof for a request, encoded as an option."""
        if not self.is_private:
            return b"\0"
        return b"\1" + blake3(client + server + ALPN, key=self.member_key).digest()


def announcement(signed: bytes, network: Network) -> tuple[str, str | None]:
    """Verifies a signed announcement, and returns its author and name."""
    if len(signed) > 512:
        raise ProtocolError("announcement is too long")
    signature, body = signed[:64], signed[64:]
    reader = Reader(body)
    if reader.varint(32) != 0:
        raise ProtocolError("unsupported announcement version")
    node_id = reader.take(32)
    name = reader.option(reader.string)
    for _ in ("blob_count", "timestamp_secs", "seq"):
        reader.varint()
    if reader.take(16) != network.tag:
        raise ProtocolError("announcement is for another network")
    # iroh verifies by the strict rule of section "Keys". The remaining fields aren't needed here.
    key = iroh.EndpointId.from_bytes(node_id)
    key.verify(DOMAIN + body, iroh.Signature.from_bytes(signature))
    return node_id.hex(), name


def entries(items: bytes, network: Network) -> Iterator[tuple[str, str | None]]:
    """Yields the valid entries of a page, and skips invalid ones."""
    reader = Reader(items)
    while reader.at < len(items):
        entry = Reader(reader.blob())
        try:
            if entry.varint(32) == 0:
                yield announcement(entry.blob(), network)
        except (ProtocolError, iroh.IrohError) as error:
            print(f"skipped an entry: {describe(error)}", file=sys.stderr)


async def frame(stream: iroh.RecvStream) -> Reader:
    """Reads the next response from a stream."""
    length = shift = 0
    while True:
        (byte,) = await stream.read_exact(1)
        length |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80 or shift > 63:
            break
    if length > MAX_RESPONSE_LEN:
        raise ProtocolError("response is too long")
    return Reader(await stream.read_exact(length))


async def list_peers(node: str, network: Network) -> dict[str, str | None]:
    """Sends `ListPeers`, and returns ids and names."""
    node_id, _, addr = node.partition("@")
    bind = "127.0.0.1:0" if addr.startswith("127.") else None
    options = iroh.EndpointOptions(preset=iroh.preset_minimal(), bind_addr=bind)
    endpoint = await iroh.Endpoint.bind(options)
    server = iroh.EndpointId.from_string(node_id)
    connection = await endpoint.connect(iroh.EndpointAddr(server, None, addr.split(",")), ALPN)
    proof = network.proof(endpoint.id().to_bytes(), server.to_bytes())
    request = varint(LIST_PEERS) + proof + varint(MAX_ENTRIES)

    stream = await connection.open_bi()
    await stream.send().write_all(varint(len(request)) + request)
    await stream.send().finish()
    peers: dict[str, str | None] = {}
    more = True
    while more:
        response = await frame(stream.recv())
        kind = response.varint(32)
        if kind == ERROR:
            raise ProtocolError(f"node returned error {response.varint(16)}: {response.string()!r}")
        if kind != PEERS:
            raise ProtocolError(f"unexpected response {kind} to ListPeers")
        peers.update(entries(response.blob(), network))
        more = response.flag()
    connection.close(0, b"done")
    await endpoint.close()
    return peers


def describe(error: Exception) -> str:
    """Returns the message of an error, which `str` omits for iroh's errors."""
    return error.message() if isinstance(error, iroh.IrohError) else str(error)


def main() -> None:
    if len(sys.argv) not in (2, 4):
        sys.exit(__doc__)
    topic, secret = PUBLIC
    if len(sys.argv) == 4:
        topic = sys.argv[2]
        with open(sys.argv[3], encoding="utf-8") as file:
            secret = file.read().strip()
    peers = asyncio.run(list_peers(sys.argv[1], Network(topic, secret)))
    for node_id, name in sorted(peers.items()):
        # Names are untrusted: keep control characters out of the terminal.
        print(node_id, "".join(c if c.isprintable() else "\ufffd" for c in name or ""), sep="\t")


if __name__ == "__main__":
    try:
        main()
    except (ProtocolError, iroh.IrohError) as error:
        sys.exit(f"error: {describe(error)}")
