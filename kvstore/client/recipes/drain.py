"""The wait for a draining instance: until nothing sends it requests or hands out its address."""

from __future__ import annotations

import math
from typing import Any, Final

from kvstore.client.recipes.gateway_status import GATEWAYS, Gateway, gateways
from kvstore.client.transport.base import Failover
from kvstore.client.transport.retry import is_transient
from kvstore.client.watch.status import log
from kvstore.errors import Code, KvError
from kvstore.types import DrainStatusRequest, calls

POLL_SECONDS: Final = 0.1
DNS_MARGIN_SECONDS: Final = 2.0
"""Added to the TTL: caches count whole seconds, and HAProxy queries every second."""
DNS_CACHES: Final = "DNS caches"
UNKNOWN_GATEWAYS: Final = "unknown gateways"
"""Stands for all gateways if their status cannot be read."""


async def wait_drained(
    transport: Failover[Any], instance: str, revision: int, until: float
) -> list[str]:
    """Wait until the instance that began draining at ``revision`` can stop.

    No gateway may have requests to it, and the DNS records that name it must have expired.

    Returns:
        The gateways that are pending at ``until``, and ``DNS_CACHES`` or ``UNKNOWN_GATEWAYS``.
    """
    reader = _StatusReader(transport, instance)
    ttl, cached_until, is_published = 0, -math.inf, True
    while True:
        running = await reader.read()
        now = transport.clock()
        if running is None:
            pending = [UNKNOWN_GATEWAYS]
        else:
            pending = [str(each) for each in running if not each.has_drained(instance, revision)]
            # Records outlive the gateway that served them.
            ttl = max([ttl, *(each.dns_ttl for each in running)])
            was_published = is_published
            is_published = any(
                each.dns_ttl and not each.has_applied(instance, revision) for each in running
            )
            if ttl and (was_published or is_published):
                cached_until = now + ttl + DNS_MARGIN_SECONDS
        if now < cached_until:
            pending.append(DNS_CACHES)
        if not pending or now >= until:
            return pending
        await transport.pause(min(POLL_SECONDS, until - now))


class _StatusReader:
    """Reads the gateways' status from their keys or, without that permission, through a member."""

    def __init__(self, transport: Failover[Any], instance: str) -> None:
        self._transport = transport
        self._instance = instance
        self._sources = [self._from_keys, self._from_member]

    async def read(self) -> list[Gateway] | None:
        """Return the running gateways, or None if they are unknown."""
        while self._sources:
            try:
                return await self._sources[0]()
            except KvError as error:
                if is_transient(error):
                    return None
                # etcd and members of version 0.2.0 do not know DrainStatus.
                if error.code not in (Code.PERMISSION_DENIED, Code.NOT_FOUND, Code.UNIMPLEMENTED):
                    raise
                del self._sources[0]
                if not self._sources:
                    log.warning(
                        "cannot follow the drain of %s, so waiting for the whole timeout; "
                        "grant read permission on %s",
                        self._instance,
                        GATEWAYS,
                    )
        return None

    async def _from_keys(self) -> list[Gateway]:
        return (await gateways(self._transport))[0]

    async def _from_member(self) -> list[Gateway]:
        key = self._instance
        response = await self._transport.invoke(
            calls.DRAIN_STATUS, DrainStatusRequest(key.encode())
        )
        return [
            Gateway(
                each.name,
                revisions={key: each.revision},
                requests={key: each.requests},
                dns_ttl=each.dns_ttl,
            )
            for each in response.gateways
        ]
