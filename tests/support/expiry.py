"""Expiry of a chosen lease in an in-memory server, without advancing any clock."""

import asyncio

from kvstore.store.auth.identity import SYSTEM
from kvstore.store.commands import Kind, LeaseExpire
from kvstore.testing import MemoryServer


def expire(server: MemoryServer, lease: int) -> None:
    """Apply the command that the leader proposes when a lease is due."""

    async def propose() -> None:
        node, applied = server.node, asyncio.Event()
        command = LeaseExpire(node.applier.machine.applied_term, [lease], [])
        deadline = server.loop.time() + 60
        node.proposals.submit(
            Kind.LEASE_EXPIRE, command, lambda _: applied.set(), deadline, identity=SYSTEM
        )
        await applied.wait()

    server.run(propose())
