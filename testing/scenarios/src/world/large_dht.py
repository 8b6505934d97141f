"""A model of a mainline DHT of 2^23 nodes, in one process.

Node i has an id that starts with the 23 bits of i, and an address in 10.128.0.0/9, which must be
routed to this host. It responds with eight nodes from the bucket that holds the target. Half of
the nodes are dead, and the others lose 5 % of the requests. Round trips are log-normal, with a
median of 175 ms. Any other address of this host is a bootstrap node, which always responds.

Prints `flow: CLIENT` for a client's first request to a node within the timeout of a NAT's entry.
"""

import hashlib
import heapq
import itertools
import math
import random
import select
import socket
import statistics
import struct
import time
from typing import Any

BITS = 23
SIZE = 1 << BITS
BASE = 0x0A800000
# Scatters neighbouring nodes over the addresses.
STEP = 0x2545F5
IP_PKTINFO = 8
FLOW_TIMEOUT = 30.0

Address = tuple[str, int]
Fields = dict[str, Any]

items: dict[tuple[int, bytes], Fields] = {}
announced: dict[tuple[int, bytes], set[bytes]] = {}


def encode(value: Any) -> bytes:
    if isinstance(value, int):
        return b"i%de" % value
    if isinstance(value, bytes):
        return b"%d:%s" % (len(value), value)
    if isinstance(value, list):
        return b"l" + b"".join(map(encode, value)) + b"e"
    return b"d" + b"".join(encode(key.encode()) + encode(value[key]) for key in sorted(value)) + b"e"


def decode(data: bytes, at: int = 0) -> tuple[Any, int]:
    kind = data[at : at + 1]
    if kind == b"i":
        end = data.index(b"e", at)
        return int(data[at + 1 : end]), end + 1
    if kind in (b"l", b"d"):
        values, at = [], at + 1
        while data[at : at + 1] != b"e":
            value, at = decode(data, at)
            values.append(value)
        if kind == b"l":
            return values, at + 1
        return {values[n].decode(): values[n + 1] for n in range(0, len(values), 2)}, at + 1
    start = data.index(b":", at) + 1
    end = start + int(data[at : start - 1])
    return data[start:end], end


def noise(*of: object) -> int:
    return int.from_bytes(hashlib.blake2b(repr(of).encode(), digest_size=32).digest(), "big")


def share(*of: object) -> float:
    return (noise(*of) % 9999 + 0.5) / 10000


def id_of(node: int) -> bytes:
    return (node << 160 - BITS | noise(node) >> 96 + BITS).to_bytes(20, "big")


def nearer(node: int, target: bytes) -> bytes:
    goal = int.from_bytes(target, "big") >> 160 - BITS
    free = (node ^ goal).bit_length() - 1
    if free <= 3:
        found = [goal ^ n for n in range(9) if goal ^ n != node][:8]
    else:
        picks = noise(node, free)
        found = list({goal >> free << free | (picks >> 24 * n) % (1 << free) for n in range(8)})
    return b"".join(id_of(it) + struct.pack(">IH", BASE + it * STEP % SIZE, 6881) for it in found)


def answer(node: int, client: Address, kind: bytes, args: Fields) -> Fields:
    reply: Fields = {"id": id_of(node)}
    target = args.get("target") or args.get("info_hash", b"")
    if kind in (b"find_node", b"get", b"get_peers"):
        reply["nodes"] = nearer(node, target)
    if kind in (b"get", b"get_peers"):
        reply["token"] = b"%08d" % node
    if kind == b"get":
        reply |= items.get((node, target), {})
    elif kind == b"get_peers" and (node, target) in announced:
        reply["values"] = list(announced[node, target])[:100]
    elif kind == b"announce_peer":
        peer = socket.inet_aton(client[0]) + struct.pack(">H", args["port"])
        announced.setdefault((node, target), set()).add(peer)
    elif kind == b"put":
        # Like libtorrent, a node keeps the first of two items with one sequence number.
        place = node, hashlib.sha1(args["k"] + args.get("salt", b"")).digest()
        old = items.get(place)
        if old and args["seq"] < old["seq"]:
            return {"y": b"e", "e": [302, b"old"]}
        if not old or args["seq"] > old["seq"]:
            items[place] = {key: args[key] for key in ("k", "seq", "sig", "v")}
    return {"y": b"r", "r": reply}


def round_trip(node: int) -> float | None:
    if share("up", node) < 0.5 or random.random() < 0.05:
        return None
    return 0.175 * math.exp(0.9 * statistics.NormalDist().inv_cdf(share("far", node)))


def main() -> None:
    sockets = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(2)]
    for it, port in zip(sockets, (6881, 25401), strict=True):
        it.setsockopt(socket.SOL_IP, IP_PKTINFO, 1)
        it.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 24)
        it.bind(("0.0.0.0", port))
    print("ready", flush=True)

    queue: list[tuple[float, int, socket.socket, bytes, bytes, Address]] = []
    flows: dict[tuple[Address, bytes], float] = {}
    order, unstep = itertools.count(), pow(STEP, -1, SIZE)
    while True:
        while queue and queue[0][0] <= time.monotonic():
            _, _, via, data, source, client = heapq.heappop(queue)
            info = struct.pack("i4s4s", 0, source, source)
            via.sendmsg([data], [(socket.SOL_IP, IP_PKTINFO, info)], 0, client)
        wait = max(queue[0][0] - time.monotonic(), 0) if queue else None
        for via in select.select(sockets, [], [], wait)[0]:
            data, control, _, client = via.recvmsg(2048, 64)
            now, source, message = time.monotonic(), control[0][2][8:12], decode(data)[0]
            if message["y"] != b"q":
                continue
            if now > flows.get((client, source), -math.inf) + FLOW_TIMEOUT:
                print("flow:", client[0], flush=True)
            flows[client, source] = now
            offset = int.from_bytes(source, "big") - BASE
            node = offset * unstep % SIZE
            delay = round_trip(node) if 0 <= offset < SIZE else 0.1
            if delay is not None:
                reply = answer(node, client, message["q"], message["a"]) | {"t": message["t"]}
                heapq.heappush(queue, (now + delay, next(order), via, encode(reply), source, client))


main()
