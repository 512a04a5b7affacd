"""Instances that a gateway keeps for a while, although they expired during a store outage.

The store's events do not tell an expiry from a deregistration. A deletion counts as an expiry if it
arrives as the gateway catches up after an outage, and the key had a lease that no longer exists.
A registrant that deregisters around an outage therefore writes its key once more, as draining.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from kvstore.client import KvError
from kvstore.client.recipes.drain import last_version
from kvstore.client.recipes.probe import Probe, run_probe, send_async
from kvstore.gateway.discovery.instances import (
    SERVICES,
    InvalidInstance,
    ServiceInstance,
    is_available,
    read_instance,
)
from kvstore.types import LeaseTimeToLiveRequest, calls

if TYPE_CHECKING:
    from kvstore.client import AsyncStore
    from kvstore.gateway.discovery.catalog import KnownServices
    from kvstore.gateway.discovery.store_cache import PrefixCache

log = logging.getLogger("kvstore.gateway")

KEEP_SECONDS: Final = 60.0
"""Long enough for the next heartbeat at a TTL of three minutes."""
PROBE_SECONDS: Final = 1.0
KEPT_MAX: Final = 1000
"""Each kept instance is probed over its own connection."""

Entries: TypeAlias = dict[bytes, ServiceInstance | InvalidInstance | None]


class _Expired(NamedTuple):
    instance: ServiceInstance
    lease: int | None
    """None if the instance was loaded from the cache file."""
    revision: int
    """The gateway has seen the key's changes up to this revision."""


class ExpiredInstances:
    """Keeps the expired instances of a service that would otherwise have none.

    Args:
        is_unhealthy: Returns whether an instance fails its health check.
        apply: Applies changes to the routing table.

    Attributes:
        kept: The task that probes each kept instance, by key.
    """

    def __init__(
        self,
        db: AsyncStore,
        is_unhealthy: Callable[[ServiceInstance], bool],
        apply: Callable[[Entries], None],
    ) -> None:
        self._db = db
        self._is_unhealthy = is_unhealthy
        self._apply = apply
        self._expired: dict[str, dict[bytes, _Expired]] = {}
        """The instances that were removed in this recovery, by service."""
        self._written: set[bytes] = set()
        """The keys written in this recovery, whose owners can therefore reach the store."""
        self._outage = self._revision = 0
        self.kept: dict[bytes, asyncio.Task[None]] = {}

    def adjust(self, entries: Entries, services: KnownServices, cache: PrefixCache) -> Entries:
        """Return the changes to apply in place of those from the store."""
        known, self._revision = self._revision, cache.revision
        if self._outage != cache.outages:
            self._outage, self._expired, self._written = cache.outages, {}, set()
        for key in entries.keys() & self.kept.keys():
            self.kept.pop(key).cancel()
        if not cache.is_recovering:
            return entries
        affected: dict[str, None] = {}
        for key, entry in entries.items():
            name = key.removeprefix(SERVICES).partition(b"/")[0].decode(errors="replace")
            old = services.by_name[name].entries.get(key) if name in services.by_name else None
            if entry is not None:
                self._written.add(key)
                self._expired.get(name, {}).pop(key, None)
            elif is_available(old) and cache.leases.get(key) != 0 and key not in self._written:
                expired = _Expired(old, cache.leases.get(key), known)
                self._expired.setdefault(name, {})[key] = expired
                affected[name] = None
        after, adjusted = services.changed(entries) if affected else services, dict(entries)
        for name in affected:
            left = after.by_name[name].entries.items() if name in after.by_name else ()
            if not any(key not in self.kept and self._is_usable(each) for key, each in left):
                adjusted |= self._keep(self._expired.pop(name))
        return adjusted

    def close(self) -> None:
        """Stop probing."""
        for task in self.kept.values():
            task.cancel()

    def _is_usable(self, entry: ServiceInstance | InvalidInstance) -> bool:
        return is_available(entry) and not self._is_unhealthy(entry)

    def _keep(self, expired: Mapping[bytes, _Expired]) -> Entries:
        entries: Entries = {}
        for key, each in expired.items():
            if self._is_usable(each.instance) and len(self.kept) < KEPT_MAX:
                message = "keeping %s for up to %.0f s: it expired during a store outage"
                log.warning(message, key.decode(), KEEP_SECONDS)
                entries[key] = each.instance
                self.kept[key] = asyncio.create_task(self._remove_later(key, each))
        return entries

    async def _remove_later(self, key: bytes, expired: _Expired) -> None:
        reason = "it has not registered again"
        with suppress(TimeoutError):
            async with asyncio.timeout(KEEP_SECONDS):
                reason = await self._until_gone(key, expired)
        log.warning("no longer keeping %s: %s", key.decode(), reason)
        del self.kept[key]
        self._apply({key: None})

    async def _until_gone(self, key: bytes, expired: _Expired) -> str:
        """Wait for a reason to remove an instance."""
        instance, lease, revision = expired
        with suppress(KvError):
            transport, request = self._db.transport, LeaseTimeToLiveRequest(lease or 0)
            if lease and (await transport.invoke(calls.LEASE_TIME_TO_LIVE, request)).TTL > 0:
                return "it was deregistered"
            last = await last_version(transport, key, revision)
            if last and not is_available(read_instance(key, last.value)):
                return "it was drained or deregistered"
        host, _, port = instance.address.rpartition(":")
        probe = Probe(host.strip("[]"), int(port), instance.check.timeout)
        while not self._is_unhealthy(instance):
            # Running out of file descriptors is not the instance's fault.
            with suppress(OSError):
                if fault := (await run_probe(probe, send_async)).fault:
                    return fault
            await asyncio.sleep(PROBE_SECONDS)
        return "it fails its health check"
