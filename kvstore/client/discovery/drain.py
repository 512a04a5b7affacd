"""How an instance leaves: the wait for its drain, and a deregistration that outlasts an outage."""

import logging
import math
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from kvstore import types as t
from kvstore.client import op
from kvstore.client.discovery.gateway_status import Gateway, gateways
from kvstore.client.models import Item
from kvstore.client.transport.base import Failover, Rest
from kvstore.client.transport.retry import is_transient
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.prefixes import GATEWAYS_TEXT
from kvstore.types.service_drain import OUTAGE_SECONDS_MAX, draining, last_write

log = logging.getLogger("kvstore.client")

POLL_SECONDS: Final = 0.1
DNS_MARGIN_SECONDS: Final = 2.0
"""Added to the TTL: caches count whole seconds, and HAProxy queries every second."""
MIN_DRAIN_SECONDS_MAX: Final = 24 * 3600
DNS_CACHES: Final = "DNS caches"
UNKNOWN_GATEWAYS: Final = "unknown gateways"
"""Stands for all gateways if their status cannot be read."""
RETRY_SECONDS: Final = 1.0
HISTORY_PAGES_MAX: Final = 10


async def last_version(
    transport: Failover[Any], key: bytes, after: int = 0, seconds: float | None = None
) -> Item | None:
    """Return a key's last write after a revision, or None if its history is unavailable.

    It shows a drain that the caller missed, because the key has expired since.
    """
    last: Item | None = None
    for _ in range(HISTORY_PAGES_MAX):
        try:
            request = t.HistoryRequest(key, after, reveal=True)
            page = await transport.invoke(calls.HISTORY, request, seconds=seconds)
        except KvError as error:
            if is_transient(error):
                raise
            break
        for each in page.versions:
            after = each.revision
            last = last if each.deleted else Item(key, each.value, after, 0, 0, each.lease)
        if not page.more:
            return last
    return None


async def revoke(transport: Failover[Any], lease: int, seconds: float) -> bool:
    """Revoke a lease, and return whether it existed."""
    request = t.LeaseRevokeRequest(lease)
    try:
        await transport.invoke(calls.LEASE_REVOKE, request, idempotent=True, seconds=seconds)
    except KvError as error:
        if error != ErrorKind.LEASE_NOT_FOUND.error():
            raise
        return False
    return True


async def _write_briefly(transport: Failover[Any], put: t.PutRequest, seconds: float) -> int:
    """Add a version to a missing key's history, and return its revision, or 0 if the key exists."""
    invoke = partial(transport.invoke, idempotent=True, seconds=seconds)
    lease = (await invoke(calls.LEASE_GRANT, t.LeaseGrantRequest(math.ceil(seconds), put.lease))).ID
    write = t.RequestOp(request_put=t.PutRequest(put.key, put.value, lease))
    result = await invoke(calls.TXN, t.TxnRequest([op.missing(put.key)], [write]))
    await revoke(transport, lease, seconds)
    return result.header.revision if result.succeeded and result.header else 0


async def plan_expired_drain(
    transport: Failover[Any], key: bytes, drain: Callable[[bytes], bytes]
) -> t.PutRequest | None:
    """Return the write that drains an instance that may be kept, or None if there is none."""
    try:
        gone = await transport.invoke(calls.EXPIRIES, t.ExpiriesRequest(key))
    except KvError as error:
        if is_transient(error):
            raise
        # The caller may read only this one key, or the store is etcd.
        return None
    return last_write(key, gone, drain)


async def drain_expired(
    transport: Failover[Any], key: bytes, drain: Callable[[bytes], bytes]
) -> int:
    """Drain an instance that may be kept, and return the revision, or 0 if there is none."""
    put = await plan_expired_drain(transport, key, drain)
    return await _write_briefly(transport, put, transport.timeout_seconds) if put else 0


async def deregister(
    transport: Failover[Any], key: bytes, value: bytes, lease: int, seconds: float, *, is_lost: bool
) -> None:
    """Revoke an instance's lease, in the background if the store is unavailable.

    Gateways and agents may keep an instance that has expired. So if the lease is or may be lost,
    the key is written once more, as draining, and deleted again.
    """

    async def attempt(*, is_lost: bool) -> bool:
        try:
            if not await revoke(transport, lease, seconds) or is_lost:
                await _write_briefly(transport, t.PutRequest(key, draining(value)), seconds)
        except KvError as error:
            if is_transient(error):
                return False
            log.warning("cannot deregister %s: %s", key.decode(), error)
        return True

    async def retry(rest: Rest) -> None:
        until = transport.clock() + OUTAGE_SECONDS_MAX
        while await rest(transport.jitter(RETRY_SECONDS)) and transport.clock() < until:
            if await attempt(is_lost=True):
                return

    if not await attempt(is_lost=is_lost):
        log.warning(
            "cannot deregister %s yet; if this process exits first, gateways may use the instance "
            "for a minute after the outage, unless you stop it or send DELETE /v1/%s",
            *[key.decode()] * 2,
        )
        transport.start(retry)


async def wait_drained(
    transport: Failover[Any], instance: str, revision: int, until: float, min_seconds: float = 0.0
) -> list[str]:
    """Wait until the instance that began draining at ``revision`` can stop.

    No gateway may have requests to it, and the DNS records that name it must have expired. Other
    proxies do not report their state, so they get ``min_seconds``, even beyond ``until``.

    Returns:
        The gateways that are pending at ``until``, and ``DNS_CACHES`` or ``UNKNOWN_GATEWAYS``.
    """
    earliest = transport.clock() + min_seconds
    until = max(until, earliest)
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
            if now < earliest:
                await transport.pause(earliest - now)
            return pending
        # No response can shorten the wait for DNS caches.
        pause = cached_until - now if pending == [DNS_CACHES] else 0
        await transport.pause(min(max(pause, POLL_SECONDS), until - now))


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
                # etcd does not know DrainStatus.
                if error.code not in (Code.PERMISSION_DENIED, Code.NOT_FOUND, Code.UNIMPLEMENTED):
                    raise
                del self._sources[0]
                if not self._sources:
                    log.warning(
                        "cannot follow the drain of %s, so waiting for the whole timeout; "
                        "grant read permission on %s",
                        self._instance,
                        GATEWAYS_TEXT,
                    )
        return None

    async def _from_keys(self) -> list[Gateway]:
        return (await gateways(self._transport))[0]

    async def _from_member(self) -> list[Gateway]:
        key, request = self._instance, t.DrainStatusRequest(self._instance.encode())
        response = await self._transport.invoke(calls.DRAIN_STATUS, request)
        return [
            Gateway(
                each.name,
                revisions={key: each.revision},
                requests={key: each.requests},
                dns_ttl=each.dns_ttl,
            )
            for each in response.gateways
        ]
