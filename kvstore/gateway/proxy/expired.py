"""Keeps routing to instances whose registrations expired, while their service has no other one.

**The problem.** An instance is registered by a key with a lease. If the store is unreachable for
longer than the lease's TTL, all keys of a service can expire together while its programs still run.
Dropping them would turn an outage of the store into an outage of the service. An instance that
deregistered must get no more requests, however, and a watch shows both cases as a deletion.

**The method.** The worker passes every change under ``services/`` through ``adjust``.

1. A deleted instance immediately becomes a *candidate*, so that there is no gap in the traffic. An
   instance without a health check becomes one only if it was deleted during an outage.
2. A candidate is *kept*, which means that it stays in the routing table, only while no registered
   instance of its service is usable (``_route``).
3. The gateway asks a member every second why the key is gone, and drops a candidate that did not
   merely expire (``_ask``). If the member does not know, as on etcd or after a restore, the gateway
   decides from the lease and the key's history (``_seems_expired``).
4. The gateway runs each candidate's health check (``_follow``). ``client/discovery/kept.py`` has
   the candidate's states. It ends when its key or address is registered again, when its check gets
   no response, or after ``KEEP_SECONDS``.

**An example.** ``shop/a`` has a health check, and is its service's only instance::

     0 s   its key is deleted                 it is a candidate, and is kept
     0 s   a member confirms the expiry       the gateway logs that it keeps a
    12 s   it registers again                 the registration replaces the candidate

Had the member reported a deregistration, the requests would have stopped after that round trip.
"""

import asyncio
import logging
import ssl
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from kvstore import types as t
from kvstore.client import KvError
from kvstore.client.discovery.drain import last_version
from kvstore.client.discovery.kept import TIME_IS_UP, KeptInstance, KeptState, ask_departures
from kvstore.gateway.telemetry.owner_shares import shared_entries
from kvstore.routes.services.health import Health
from kvstore.routes.services.instances import (
    InstanceId,
    InvalidInstance,
    ServiceInstance,
    instance_id,
    is_available,
    read_instance,
)
from kvstore.types import KEPT_MAX, calls
from kvstore.types.prefixes import SERVICES
from kvstore.types.service_health import KEEP_SECONDS, displaced_key
from kvstore.util.text_encoding import decode_stored

if TYPE_CHECKING:
    from kvstore.client import AsyncStore
    from kvstore.client.discovery.probe import Probe
    from kvstore.gateway.discovery.store_cache import PrefixCache
    from kvstore.gateway.proxy.load_balancer import LoadBalancer
    from kvstore.routes.services.catalog import KnownServices

log = logging.getLogger("kvstore.gateway")

ASK_SECONDS: Final = 1.0
"""The interval between the questions to a member."""
ROUTE_SECONDS: Final = 0.1
"""The interval at which changes in health start or end the use of candidates."""
PUBLISHED_BYTES_MAX: Final = 256 * 1024
_ENTRY_BYTES: Final = 64

type Entries = dict[bytes, ServiceInstance | InvalidInstance | None]
"""Changes to the routing table, by key. None removes an instance."""


class _Candidate(msgspec.Struct, eq=False):
    """An instance that may be kept.

    Attributes:
        key: Its key in the routing table. Its registered key differs if a restore displaced it.
        kept: Its last registration, and the state of its health check.
        revision: The gateway has seen the key's changes up to this revision.
        follows_outage: Whether it was deleted while the gateway was not following the store.
        task: The task that runs its health check.
    """

    key: bytes
    kept: KeptInstance
    revision: int
    follows_outage: bool
    task: asyncio.Task[None] | None = None

    @property
    def instance(self) -> ServiceInstance:
        return self.kept.instance

    @property
    def item(self) -> t.KeyValue:
        return self.kept.item


class ExpiredInstances:
    """Keeps the expired instances of a service that would otherwise have no usable one.

    Args:
        cache: The cache of ``services/``.
        services: Returns the services in the routing table.
        apply: Applies changes to the routing table.
        on_changed: Called when ``passing`` may have changed.

    Attributes:
        kept: The keys of the candidates that are in the routing table.
    """

    def __init__(
        self,
        db: AsyncStore,
        cache: PrefixCache,
        balancer: LoadBalancer,
        services: Callable[[], KnownServices],
        apply: Callable[[Entries], None],
        on_changed: Callable[[], None],
    ) -> None:
        self._transport = db.transport
        self._now = asyncio.get_running_loop().time
        self._cache = cache
        self._balancer = balancer
        self._services = services
        self._apply = apply
        self._on_changed = on_changed
        self._candidates: dict[bytes, _Candidate] = {}
        self._written: set[bytes] = set()
        """The keys written in this recovery, whose owners can therefore reach the store."""
        self._outage = 0
        """The cache's count of outages when ``_written`` was last cleared."""
        self._revision = 0
        """The cache's revision after the previous change."""
        self._added = asyncio.Event()
        self.kept: set[bytes] = set()

    def adjust(self, entries: Entries, *, is_event: bool) -> Entries:
        """Return the changes to apply in place of those from the store.

        Args:
            entries: The changes in the store.
            is_event: Whether they come from a watch event. Otherwise the cache has read all keys
                again, and may have skipped versions.
        """
        cache, services = self._cache, self._services()
        if self._outage != cache.outages:
            self._outage, self._written = cache.outages, set()
        new = [*self._new_candidates(entries, services, is_event=is_event)]
        self._revision = cache.revision
        if cache.is_recovering:
            self._written.update(key for key, entry in entries.items() if entry is not None)
        if not new and not self._candidates:
            return entries
        taken = {each.address for each in entries.values() if isinstance(each, ServiceInstance)}
        adjusted: Entries = {}
        for each in list(self._candidates.values()):
            if each.key in entries or each.item.key in entries or each.instance.address in taken:
                adjusted |= self._forget(each, "its key or address was registered again")
        for each in new:
            if each.instance.address not in taken and len(self._candidates) < KEPT_MAX:
                self._candidates[each.key] = each
                each.task = asyncio.create_task(self._follow(each))
                self._added.set()
        adjusted |= entries
        self._on_changed()
        affected = {_service_of(key) for key in entries}
        candidates = [
            each for each in self._candidates.values() if each.instance.service in affected
        ]
        return adjusted | self._route(candidates, services.changed(adjusted))

    def passing(self) -> dict[str, str]:
        """Return the values of the candidates that pass their checks, by key, for other readers."""
        values = {
            key.decode(): decode_stored(each.item.value, "the value")
            for key, each in self._candidates.items()
            if each.instance.health and self._is(each, KeptState.PASSING)
        }
        return shared_entries(values, PUBLISHED_BYTES_MAX // _ENTRY_BYTES, _ENTRY_BYTES)

    def follows_outage(self, key: bytes) -> bool:
        """Return whether a key was deleted during an outage, and its instance may still run."""
        return key in self._candidates and self._candidates[key].follows_outage

    def failing(self) -> frozenset[InstanceId]:
        """Return the expired instances that failed their checks."""
        failing = (each for each in self._candidates.values() if self._is(each, KeptState.FAILING))
        return frozenset(instance_id(each.instance) for each in failing)

    async def run(self) -> None:
        """Follow the candidates until canceled."""
        try:
            while await self._added.wait():
                await asyncio.gather(self._keep_routing(), self._keep_asking())
        finally:
            for each in list(self._candidates.values()):
                self._forget(each, "the gateway is stopping")

    def _is(self, candidate: _Candidate, state: KeptState) -> bool:
        return candidate.kept.state(self._now()) is state

    def _new_candidates(
        self, entries: Entries, services: KnownServices, *, is_event: bool
    ) -> Iterator[_Candidate]:
        """Yield a candidate for each serving instance that these changes delete or displace."""
        cache, deadline = self._cache, self._now() + KEEP_SECONDS
        for key, entry in entries.items():
            service = services.by_name.get(_service_of(key))
            old = service.entries.get(key) if service and key not in self.kept else None
            # A drained instance was about to leave, and a key without a lease cannot expire.
            if not is_available(old) or cache.leases.get(key) == 0:
                continue
            follows_outage = cache.is_recovering and key not in self._written
            health = self._balancer.health.of(old)
            if health is Health.STARTING or not (old.health or follows_outage):
                continue
            item = t.KeyValue(key, value=cache.previous[key], lease=cache.leases.get(key, 0))
            state = KeptState.FAILING if health is Health.FAILING else KeptState.PASSING
            was_missed = follows_outage or not is_event
            if entry is None:
                kept = KeptInstance(item, old, state, deadline)
                yield _Candidate(key, kept, self._revision, follows_outage=was_missed)
            elif old.health and not is_event:
                # A restore may have brought back an earlier instance with the same name.
                alias = displaced_key(key, old.address)
                renamed = replace(old, name=alias.decode().split("/", 2)[2])
                kept = KeptInstance(item, renamed, state, deadline)
                yield _Candidate(alias, kept, self._revision, follows_outage=was_missed)

    def _route(self, candidates: Iterable[_Candidate], services: KnownServices) -> Entries:
        """Return the changes that start and end the use of candidates."""
        entries: Entries = {}
        best: dict[str, Health] = {}
        for each in candidates:
            instance, is_kept = each.instance, each.key in self.kept
            if instance.service not in best:
                best[instance.service] = self._best_health(services, instance.service)
            reason = "another one is usable"
            if not self._is(each, KeptState.PASSING):
                is_needed, reason = False, each.kept.reason or TIME_IS_UP
            elif instance.health:
                is_needed = best[instance.service] is not Health.PASSING
            else:
                # Nothing shows that it still runs, so its use begins only right after an outage.
                is_empty = best[instance.service] is Health.FAILING
                is_needed = is_kept or (is_empty and self._cache.is_recovering)
            if is_needed == is_kept:
                continue
            if is_needed:
                entries[each.key] = instance
                self.kept.add(each.key)
            else:
                entries[each.key] = None
                self.kept.remove(each.key)
            self._report(each, reason)
        return entries

    def _best_health(self, services: KnownServices, name: str) -> Health:
        """Return the best health among the registered instances of a service."""
        entries = services.by_name[name].entries.items() if name in services.by_name else ()
        best = Health.FAILING
        for key, entry in entries:
            if key not in self.kept and is_available(entry):
                best = min(best, self._balancer.health.of(entry))
                if best is Health.PASSING:
                    break
        return best

    def _report(self, candidate: _Candidate, reason: str) -> None:
        """Log that a candidate is now in use, or else why it no longer is."""
        key = candidate.key
        if candidate.kept.has_expired and key in self.kept:
            message = "keeping %s for up to %.0f s: its service has no other usable instance"
            log.warning(message, key.decode(), KEEP_SECONDS)
        elif candidate.kept.has_expired:
            log.warning("no longer keeping %s: %s", key.decode(), reason)

    def _forget(self, candidate: _Candidate, reason: str) -> Entries:
        """End a candidate, and return the change that removes it if it was kept."""
        key = candidate.key
        if self._candidates.get(key) is not candidate:
            return {}
        del self._candidates[key]
        if candidate.task is not None:
            candidate.task.cancel()
        self._on_changed()
        if key not in self.kept:
            return {}
        self.kept.remove(key)
        self._report(candidate, reason)
        return {key: None}

    def _remove(self, candidate: _Candidate, reason: str) -> None:
        if entries := self._forget(candidate, reason):
            self._apply(entries)

    async def _keep_routing(self) -> None:
        while self._candidates:
            if entries := self._route(self._candidates.values(), self._services()):
                self._apply(entries)
                self._on_changed()
            await asyncio.sleep(ROUTE_SECONDS)

    async def _follow(self, candidate: _Candidate) -> None:
        """Check a candidate until it ends. A failing one is remembered until its time is up."""
        kept = candidate.kept
        await kept.run_checks(tls=self._tls_context)
        if self._is(candidate, KeptState.FAILING):
            self._on_changed()
            await asyncio.sleep(kept.deadline - self._now())
        self._remove(candidate, kept.reason)

    async def _tls_context(self, probe: Probe) -> ssl.SSLContext:
        context, _ = await self._balancer.tls.options(probe.tls_name, probe.alpn)
        return context

    async def _keep_asking(self) -> None:
        self._added.clear()
        while self._candidates:
            self._added.clear()
            # The caches report an outage.
            with suppress(KvError):
                await self._ask(list(self._candidates.values()))
            with suppress(TimeoutError):
                async with asyncio.timeout(ASK_SECONDS):
                    await self._added.wait()

    async def _ask(self, candidates: list[_Candidate]) -> None:
        """Remove the candidates that did not merely expire."""
        missing = [each.kept.missing for each in candidates]
        request = t.ExpiriesRequest(SERVICES, missing, only_missing=True)
        report = await ask_departures(self._transport, request)
        for each in candidates:
            kept, was_confirmed = each.kept, each.kept.has_expired
            has_expired = None if report is None else report.has_expired(kept.missing)
            if report is None and each.key != each.item.key:
                # Only a member can tell a restore from a new registration.
                has_expired = False
            elif has_expired is None:
                has_expired = was_confirmed or await self._seems_expired(each)
            kept.on_departure(has_expired=has_expired)
            if not has_expired:
                self._remove(each, kept.reason)
            elif not was_confirmed and each.key in self.kept:
                self._report(each, "")

    async def _seems_expired(self, candidate: _Candidate) -> bool:
        """Judge a deletion that no member can explain.

        It counts as an expiry if it happened during an outage, the lease is gone, and the key's
        history shows no drain.
        """
        key, lease = candidate.item.key, candidate.item.lease
        if not candidate.follows_outage or candidate.key != key:
            return candidate.follows_outage
        request = t.LeaseTimeToLiveRequest(lease)
        if lease and (await self._transport.invoke(calls.LEASE_TIME_TO_LIVE, request)).TTL > 0:
            return False
        last = await last_version(self._transport, key, candidate.revision)
        return last is None or is_available(read_instance(key, last.value))


def _service_of(key: bytes) -> str:
    return key.removeprefix(SERVICES).partition(b"/")[0].decode(errors="replace")
