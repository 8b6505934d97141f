"""Dials greeters without being a member, and prints how each dial ends: outsider.py SETTINGS_JSON ID@TICKET..."""

import asyncio
import json
import sys

from id_discovery import ConnectionClosed, Discovery


async def dial(node: Discovery, peer: str) -> str:
    try:
        connection = await node.connect(peer, "example/greet/1")
        await connection.accept_uni()
    except ConnectionClosed as closed:
        return f"closed-{closed.code}"
    return "served"


async def main(settings: str, *targets: str) -> None:
    ids, tickets = zip(*(target.split("@") for target in targets), strict=True)
    async with await Discovery.start(**json.loads(settings), peers=tickets, relay=False, members_only=False) as node:
        ends = await asyncio.gather(*(dial(node, peer) for peer in ids))
        print(f"id: {node.id}\nends: {' '.join(ends)}", flush=True)


asyncio.run(main(*sys.argv[1:]))
