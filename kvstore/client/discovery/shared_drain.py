"""Whether a new registration joins a manual drain, or ends it.

A restart ends a manual drain, but the replacement of one of several workers must not. The key does
not tell them apart: a killed process leaves a lease that looks alive, and a running worker's lease
has no key while another worker's write is the latest.

So the newcomer asks for proof. It deletes the drained key, which gets no traffic either way. Every
running registration restores a deleted key together with its drain, under a lease that it renews.
If the key comes back drained, another process is running. Otherwise, the drain ends.
"""

import logging
from typing import Any, Final

from kvstore.client import op
from kvstore.client.discovery.drain import last_version
from kvstore.client.kv import KeyOperations
from kvstore.client.models import Item
from kvstore.client.transport.base import Failover
from kvstore.types.service_instance import MARK, stored_instance

log = logging.getLogger("kvstore.client")

PROOF_SECONDS: Final = 2.0
"""How long the others get to restore the key. A new registration starts watching it after 1 s."""
POLL_SECONDS: Final = 0.05


def is_manual_drain(version: Item | None, address: str) -> bool:
    """Return whether a version of a key is a leased registration that an operator has drained."""
    if version is None or not version.lease:
        return False
    instance = stored_instance(version.key_bytes, version.value)
    if instance is None or instance.address != address:
        return False
    return instance.draining and MARK in instance.metadata


async def read_proven(transport: Failover[Any], key: str, address: str) -> Item | None:
    """Read an instance's key. It has a manual drain only if a running process has confirmed that.

    Raises:
        KvError: A request failed.
    """
    keys = KeyOperations(transport)

    async def read() -> Item | None:
        return (await keys.txn([], [op.get(key)], idempotent=True)).items[0]

    stored = await read()
    # A worker that exits deletes the key, and the others may not have restored it yet.
    if not is_manual_drain(stored or await last_version(transport, key.encode()), address):
        return stored
    if stored is not None:
        await keys.txn([op.at_revision(key, stored.revision)], [op.delete(key)], idempotent=True)
    for _ in range(round(PROOF_SECONDS / POLL_SECONDS)):
        await transport.pause(POLL_SECONDS)
        if (stored := await read()) is not None:
            return stored
    log.info("ending the manual drain of %s, because no other process renews it", key)
    return None
