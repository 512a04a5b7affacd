"""Each instance's traffic, which rollouts judge their canaries by.

A worker always counts, so that it knows a service's recent past when a rollout starts. It publishes
a service's counts only while the cluster lists it as having canaries. It decides nothing: members
add up the counts of all workers, and the rollout's driver compares them.
"""

import asyncio
import math
from bisect import bisect_left
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Sequence
from typing import Any, Final

import kvstore.types as t
from kvstore.client import KvError, is_transient
from kvstore.client.lowlevel import Failover
from kvstore.gateway.telemetry.owner_shares import shared_entries
from kvstore.routes.services.instances import ServiceInstance
from kvstore.types import calls
from kvstore.types.prefixes import SERVICES, SERVICES_TEXT
from kvstore.types.recent_traffic import BOUNDS_SECONDS, FAST_BUCKETS

POLL_SECONDS: Final = 1.0
UNSUPPORTED_POLL_SECONDS: Final = 30.0
"""The interval while the store is etcd, or a member that cannot list the services."""
RESPONSE_SECONDS_MAX: Final = 2.0
"""A list that takes longer to arrive may lack a rollout that has started since."""
PUBLISH_SECONDS_MAX: Final = 10.0
BACKOFF_FACTOR: Final = 100
"""Counts are published at intervals of a step's age over this, so that long bakes write less."""
PUBLISHED_MAX: Final = 1000
PUBLISHED_ENTRY_BYTES: Final = 256
SPAN_SECONDS_MIN: Final = 15.0
SPAN_SECONDS_MAX: Final = 300.0
SPAN_REQUESTS: Final = 200
"""The recent past is the last two spans. A span ends with this many requests, within its limits."""
WINDOWS_SECONDS: Final = (10, 20, 40, 80)
"""The times before a rollout that are also counted alone, because the past dilutes an outage."""
_SLICE_SECONDS: Final = 5
RETURN_SECONDS: Final = 30.0
"""How long after a rollback its canaries may still fail."""
REFERENCE_SECONDS: Final = 60.0
"""How long each step needs responses from a stable instance that rests, for its baseline."""

_NO_TRAFFIC: Final = t.Traffic()

type _Counts = dict[str, t.Traffic]
type Published = dict[str, tuple[t.Traffic, t.Traffic]]
"""The traffic during the rollout and before it, by the instance's key."""
type Windows = dict[str, list[tuple[int, int]]]
"""Each instance's requests and failures in each of ``WINDOWS_SECONDS``."""


class _LastTraffic:
    """A service's requests and failures during the longest window, in slices of time."""

    def __init__(self) -> None:
        self._slices: deque[tuple[float, Counter[str], Counter[str]]] = deque(
            maxlen=WINDOWS_SECONDS[-1] // _SLICE_SECONDS
        )

    def add(self, counts: _Counts, now: float) -> None:
        if not self._slices or now >= self._slices[-1][0] + _SLICE_SECONDS:
            self._slices.append((now, Counter(), Counter()))
        _, requests, failures = self._slices[-1]
        for name, traffic in counts.items():
            requests[name] += traffic.requests
            failures[name] += traffic.failures

    def windows(self, now: float) -> Windows:
        names = {*requests for _, requests, _ in self._slices}
        return {name: [self._since(now - it, name) for it in WINDOWS_SECONDS] for name in names}

    def _since(self, start: float, name: str) -> tuple[int, int]:
        slices = [each for each in self._slices if each[0] >= start]
        return sum(each[1][name] for each in slices), sum(each[2][name] for each in slices)


class _Span:
    """A service's traffic since a moment."""

    def __init__(self, began: float) -> None:
        self.began = began
        self.requests = 0
        self.counts: _Counts = {}

    def add(self, counts: _Counts) -> None:
        for name, traffic in counts.items():
            self.counts[name] = self.counts.get(name, _NO_TRAFFIC) + traffic
            self.requests += traffic.requests

    def is_over(self, now: float) -> bool:
        is_full = self.requests >= SPAN_REQUESTS
        return now - self.began >= (SPAN_SECONDS_MIN if is_full else SPAN_SECONDS_MAX)


class _Service:
    """One service's recent past, and its traffic during a rollout."""

    def __init__(self, now: float) -> None:
        self.published: Published = {}
        self.last: Windows = {}
        """The traffic just before the rollout, by the instance's key."""
        self._last_traffic = _LastTraffic()
        self._older, self._newer = _Span(now), _Span(now)
        self._before: _Counts = {}
        self._during: _Counts = {}
        self._rollout = t.RolloutService()
        self._listed_at = self._updated_at = self._published_at = -math.inf

    @property
    def is_idle(self) -> bool:
        return not (self._older.counts or self._newer.counts or self.published)

    def needs_evidence(self, name: str, now: float) -> bool:
        is_new_step = now < self._updated_at + REFERENCE_SECONDS
        return bool(self.published) and (is_new_step or name in self._rollout.canaries)

    def update(
        self, counts: _Counts, rollout: t.RolloutService | None, now: float, *, is_current: bool
    ) -> None:
        if rollout is None:
            self._during, self.published = {}, {}
        else:
            self._follow(rollout, now)
            self._publish(counts, now)
        if is_current:
            self._newer.add(counts)
            self._last_traffic.add(counts, now)
        if self._newer.is_over(now):
            self._older, self._newer = self._newer, _Span(now)

    def _follow(self, rollout: t.RolloutService, now: float) -> None:
        # Failures that a rollout has caused must not become the standard for its retry.
        includes_rollout = self._older.began < self._listed_at + RETURN_SECONDS
        is_tainted = rollout.follows_rollback and includes_rollout
        if rollout.started != self._rollout.started and not is_tainted:
            past = _Span(now)
            past.add(self._older.counts)
            past.add(self._newer.counts)
            self._before = past.counts
            windows = self._last_traffic.windows(now)
            self.last = {_key(rollout.name, name): each for name, each in windows.items()}
        # A rollout may end and the next start between two polls. One that overlaps another only
        # adds canaries, and must not reset the totals that the other's driver follows.
        overlaps = Counter(self._rollout.canaries) < Counter(rollout.canaries)
        if rollout.started > self._rollout.started and not overlaps:
            self._during = {}
        if rollout.updated != self._rollout.updated:
            self._updated_at = now
        self._rollout, self._listed_at = rollout, now

    def _publish(self, counts: _Counts, now: float) -> None:
        known, canaries = {*self._before, *self._during, *counts}, set(self._rollout.canaries)
        names = sorted(known & canaries) + sorted(known - canaries)[: t.COUNTED_CANARIES_MAX]
        self._during = {
            name: self._during.get(name, _NO_TRAFFIC) + counts.get(name, _NO_TRAFFIC)
            for name in names
        }
        interval = min((now - self._updated_at) / BACKOFF_FACTOR, PUBLISH_SECONDS_MAX)
        if now >= self._published_at + interval:
            self._published_at = now
            self.published = {
                _key(self._rollout.name, name): (traffic, self._before.get(name, _NO_TRAFFIC))
                for name, traffic in self._during.items()
            }


def _key(service: str, name: str) -> str:
    return f"{SERVICES_TEXT}{service}/{name}"


class InstanceTraffic:
    """Counts the requests of each instance.

    Attributes:
        published: The counts for the worker's status record.
        last: The traffic of the same instances just before their rollouts.
        sticky: The published services that have had sticky clients.
        is_supported: Whether the cluster can list the services that have canaries.
    """

    def __init__(self) -> None:
        self.published: Published = {}
        self.last: Windows = {}
        self.sticky: list[str] = []
        self.is_supported = True
        self._new: defaultdict[str, _Counts] = defaultdict(lambda: defaultdict(t.Traffic))
        """The counts since the last update, during which a rollout may have started.

        Their latencies are in the finer buckets of ``BOUNDS_SECONDS``, as are those of ``_window``.
        """
        self._window: defaultdict[str, _Counts] = defaultdict(dict)
        """With ``_new``, this adds up to the counts since the last ``take_window``."""
        self._services: dict[str, _Service] = {}
        self._sticky: set[str] = set()

    def count(self, service: str, name: str, has_failed: bool, is_rejected: bool) -> None:
        """Count a request."""
        traffic = self._new[service][name]
        traffic.requests += 1
        if has_failed:
            traffic.failures += 1
        if is_rejected:
            traffic.rejections += 1

    def count_latency(self, service: str, name: str, seconds: float) -> None:
        """Count the duration of a successful response."""
        latencies = self._new[service][name].latencies
        bucket = bisect_left(BOUNDS_SECONDS, seconds)
        try:
            latencies[bucket] += 1
        except IndexError:
            latencies += [0] * (bucket - len(latencies))
            latencies.append(1)

    def take_window(self) -> dict[str, _Counts]:
        """Return the counts since the previous call, by service and instance name."""
        self._add_to_window()
        window, self._window = self._window, defaultdict(dict)
        for service, counts in self._new.items():
            self._window[service] = {name: _NO_TRAFFIC - each for name, each in counts.items()}
        return window

    def _add_to_window(self) -> None:
        for service, counts in self._new.items():
            window = self._window[service]
            for name, traffic in counts.items():
                window[name] = window.get(name, _NO_TRAFFIC) + traffic

    def needs_evidence(self, instance: ServiceInstance, now: float) -> bool:
        """Return whether a rollout needs an instance's responses, even if they are errors."""
        service = self._services.get(instance.service)
        return service is not None and service.needs_evidence(instance.name, now)

    def on_sticky(self, service: str) -> None:
        """Note that a service has a client that stays with one instance."""
        self._sticky.add(service)

    def update(
        self, rollouts: Sequence[t.RolloutService], now: float, *, is_current: bool = True
    ) -> None:
        """Take the latest list of services that have canaries, and refresh ``published``.

        Unless the list is current, the new counts do not become part of any service's past. They
        may include the failures of an unlisted canary, which would then seem to be usual.
        """
        by_name = {each.name: each for each in rollouts}
        self._add_to_window()
        for name, counts in self._new.items():
            for traffic in counts.values():
                if latencies := traffic.latencies:
                    # The first bucket of rollouts spans all the fast ones.
                    latencies[: FAST_BUCKETS + 1] = [sum(latencies[: FAST_BUCKETS + 1])]
            if name not in self._services:
                self._services[name] = _Service(now)
        for name, service in list(self._services.items()):
            service.update(self._new.pop(name, {}), by_name.get(name), now, is_current=is_current)
            if service.is_idle:
                del self._services[name]
                self._sticky.discard(name)
        entries = {**each.published for each in self._services.values()}
        self.published = shared_entries(entries, PUBLISHED_MAX, PUBLISHED_ENTRY_BYTES)
        self.last = {
            key: service.last[key]
            for service in self._services.values()
            for key in service.published
            if key in service.last and key in self.published
        }
        self.sticky = sorted(self._sticky.intersection(key.split("/")[1] for key in self.published))

    async def follow(self, transport: Failover[Any], on_changed: Callable[[], None]) -> None:
        """Poll the cluster for the services that have canaries, until canceled."""
        request = t.RolloutServicesRequest(SERVICES)
        rollouts: list[t.RolloutService] = []
        while True:
            sent_at, is_current = transport.clock(), False
            try:
                rollouts = (await transport.invoke(calls.ROLLOUT_SERVICES, request)).services
                is_current = transport.clock() - sent_at <= RESPONSE_SECONDS_MAX
                self.is_supported = True
            except KvError as error:
                if not is_transient(error):
                    rollouts, self.is_supported = [], False
            before = self.published
            self.update(rollouts, transport.clock(), is_current=is_current)
            if self.published != before:
                on_changed()
            await asyncio.sleep(POLL_SECONDS if self.is_supported else UNSUPPORTED_POLL_SECONDS)
