"""Instances that the agent keeps in its responses for a while after their keys are gone.

The agent has no credentials with which to watch the store or to publish a result. It notices that
an instance is gone when a caller reads its service, and asks a member why with that caller's token.
``client/discovery/kept.py`` decides whether such an instance may be used.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from kvstore import types as t
from kvstore.agent.cluster import Cluster, Snapshot
from kvstore.client.discovery.kept import TIME_IS_UP, KeptInstance, KeptState, ask_departures
from kvstore.types import KEPT_MAX
from kvstore.types.prefixes import SERVICES
from kvstore.types.service_health import (
    FAILING,
    KEEP_SECONDS,
    KEPT,
    PASSING,
    READY,
    STARTING,
    UNCHECKED,
    by_service,
    displaced_key,
    registered_status,
)
from kvstore.types.service_instance import stored_address, stored_instance

log: Final = logging.getLogger("kvstore.agent")

TOKENS_MAX: Final = 256
REMEMBERED_MAX: Final = 10_000
"""The limit on the services of each token, and on the instances whose time is up."""


class _Sighting(msgspec.Struct):
    """A service's instances, as one token last read them."""

    items: list[t.KeyValue]
    revision: int
    cluster_id: int


class _Check:
    """The running checks of one instance."""

    def __init__(self, kept: KeptInstance) -> None:
        self.has_result = asyncio.Event()
        self.task = asyncio.create_task(kept.run_checks(self.has_result.set))
        self.task.add_done_callback(lambda _: self.has_result.set())


class KeptInstances:
    """Adds expired instances to a service that would otherwise have no usable one.

    Args:
        passes_locally: Returns whether a key belongs to a service that is registered with this
            agent, and passes its checks.
    """

    def __init__(self, cluster: Cluster, passes_locally: Callable[[bytes], bool]) -> None:
        self._cluster = cluster
        self._passes_locally = passes_locally
        self._now = asyncio.get_running_loop().time
        self._sightings: dict[str, dict[bytes, _Sighting]] = {}
        self._instances: dict[tuple[bytes, int], KeptInstance] = {}
        """By key and the revision of its last write. Ended ones stay, so that none starts over."""
        self._checks: dict[KeptInstance, _Check] = {}
        self._outage_at = self._warned_at = -math.inf

    def on_outage(self) -> None:
        """Note that the store is unavailable. Instances cannot register again until it is back."""
        self._outage_at = self._now()

    async def close(self) -> None:
        """Stop probing."""
        tasks = [each.task for each in self._checks.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def extend(self, token: str, prefix: bytes, snapshot: Snapshot) -> Snapshot:
        """Add the kept instances to a current read of one service, or of all services."""
        sightings = self._sightings[token] = self._sightings.pop(token, {})
        if len(self._sightings) > TOKENS_MAX:
            del self._sightings[next(iter(self._sightings))]
        services = by_service(snapshot.items)
        if prefix == SERVICES:
            names = list(services | sightings)
        else:
            # A caller may spell the name in another case.
            others = (each for each in sightings if each.lower() == prefix.lower())
            names = list(services or dict.fromkeys((prefix, *others)))
        for name in names:
            items, seen = services.get(name, []), sightings.get(name)
            missing = _missing(seen, items)
            present = {_status(each, snapshot.statuses) for each in items}
            is_unusable = prefix != SERVICES and READY.isdisjoint(present)
            if PASSING not in present and (missing or is_unusable):
                extended = await self._keep(token, name, items, seen, snapshot)
                if extended is not None:
                    snapshot = extended
                    continue
            sightings.pop(name, None)
            if items and len(sightings) < REMEMBERED_MAX:
                sightings[name] = _Sighting(items, snapshot.revision, snapshot.cluster_id)
        return snapshot

    async def _keep(
        self,
        token: str,
        prefix: bytes,
        items: list[t.KeyValue],
        seen: _Sighting | None,
        snapshot: Snapshot,
    ) -> Snapshot | None:
        """Return the snapshot with a service's kept instances, or None if it has none."""
        missing = _missing(seen, items)
        asked = [t.MissingInstance(each.key, _address(each)) for each in missing]
        request = t.ExpiriesRequest(prefix, asked, revision=snapshot.revision)
        report = await ask_departures(self._cluster.store(token).transport, request)
        if report is None:
            return None
        response = report.response
        is_continuous = seen is None or (
            seen.cluster_id == snapshot.cluster_id
            and response.known_since <= seen.revision <= snapshot.revision
        )
        unexplained = {each.key for each in asked if report.has_expired(each) is None}
        lost = [] if is_continuous else [each for each in missing if each.key in unexplained]
        statuses = {each.key: _status(each, snapshot.statuses) for each in items}
        if not lost and not response.kept and not READY.isdisjoint(statuses.values()):
            return None
        candidates = [(each, 0.0) for each in lost]
        # For an instance that was in use until an outage, the time starts at the outage's end.
        ages_max = {each.key: self._now() - self._outage_at for each in missing}
        for each in response.expired:
            age = min(each.age_ms / 1000, ages_max.get(each.key, math.inf))
            candidates.append((t.KeyValue(each.key, 0, each.mod_revision, 1, each.value), age))
        kept = {_address(each): each for each in response.kept or await self._passing(candidates)}
        if not kept:
            return None
        if lost and not response.kept:
            # The registered instances come from a backup, and may have stopped long ago.
            doubtful = [each for each in items if statuses[each.key] in (UNCHECKED, STARTING)]
            if await self._passing((each, 0.0) for each in doubtful):
                return None
            statuses |= {each.key: FAILING for each in doubtful}
        return self._with_kept(snapshot, statuses, kept)

    def _with_kept(
        self, snapshot: Snapshot, statuses: dict[bytes, str], kept: Mapping[str, t.KeyValue]
    ) -> Snapshot:
        added = [
            replace(each, key=displaced_key(each.key, address)) if each.key in statuses else each
            for address, each in kept.items()
        ]
        if self._now() >= self._warned_at + KEEP_SECONDS:
            self._warned_at = self._now()
            log.warning(
                "keeping %r: its service has no other usable instance", added[0].key.decode()
            )
        changed = {key: status for key, status in statuses.items() if status == FAILING}
        return snapshot._replace(
            items=sorted([*snapshot.items, *added], key=lambda each: each.key),
            statuses={**snapshot.statuses, **changed} | {each.key: KEPT for each in added},
            is_polled=True,
        )

    async def _passing(self, aged: Iterable[tuple[t.KeyValue, float]]) -> list[t.KeyValue]:
        """Return the instances that pass their checks, given how many seconds ago each expired."""
        self._checks = {kept: each for kept, each in self._checks.items() if not each.task.done()}
        pairs = [(item, kept) for item, age in aged if (kept := self._instance(item, age))]
        instances = [kept for _, kept in pairs]
        for kept in instances:
            is_due = kept.instance.health and kept.state(self._now()) is KeptState.UNCHECKED
            if is_due and kept not in self._checks and len(self._checks) < KEPT_MAX:
                self._checks[kept] = _Check(kept)
        for check in [self._checks[kept] for kept in instances if kept in self._checks]:
            await check.has_result.wait()
        return [item for item, kept in pairs if self._passes(kept)]

    def _instance(self, item: t.KeyValue, age_seconds: float) -> KeptInstance | None:
        """Return the state machine of a registration, or None if it is invalid."""
        version = item.key, item.mod_revision
        kept = self._instances.get(version)
        if kept is None and (instance := stored_instance(item.key, item.value)):
            deadline = self._now() - age_seconds + KEEP_SECONDS
            kept = KeptInstance(item, instance, KeptState.UNCHECKED, deadline)
            self._instances[version] = kept
            if len(self._instances) > REMEMBERED_MAX:
                self._instances.pop(next(iter(self._instances))).end(TIME_IS_UP)
        return kept

    def _passes(self, kept: KeptInstance) -> bool:
        state = kept.state(self._now())
        if state is KeptState.UNCHECKED and kept not in self._checks:
            return self._passes_locally(kept.item.key)
        return state is KeptState.PASSING


def _status(item: t.KeyValue, statuses: Mapping[bytes, str]) -> str:
    return statuses.get(item.key) or registered_status(item.key, item.value)


def _address(item: t.KeyValue) -> str:
    return stored_address(item.key, item.value)


def _missing(seen: _Sighting | None, items: list[t.KeyValue]) -> list[t.KeyValue]:
    """Return the leased, undrained instances whose addresses are no longer registered."""
    if seen is None or seen.items == items:
        return []
    addresses = set(map(_address, items))
    gone = (each for each in seen.items if each.lease and _address(each) not in addresses)
    return [each for each in gone if registered_status(each.key, each.value) in READY][:KEPT_MAX]
