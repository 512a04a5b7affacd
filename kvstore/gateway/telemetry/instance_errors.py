"""The instances that are clearly failing, whether or not a rollout is in progress.

Members call their services degraded, listings show these counts, and rollouts avoid such instances
as their first canaries. Rollouts judge by the counts of ``instance_traffic.py``.

A service is published only while one of its instances is clearly failing. Its counts then cover
the time since an instance's share of failures last shifted, so they all describe the same period.
They are refreshed when they have doubled, so steady failures cause ever fewer writes.

A resting instance gets too few requests to be clearly failing, so its run of errors is published.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from kvstore.gateway.telemetry.owner_shares import shared_entries
from kvstore.types.prefixes import SERVICES_TEXT
from kvstore.util.error_counts import HEALTHY_COUNT, MARGIN, ErrorCount, total

INTERVAL_SECONDS: Final = 0.9
IDLE_SECONDS: Final = 300.0
"""An instance without requests is forgotten after this time."""
UNDECIDED_REQUESTS_MAX: Final = 1000
"""An unusual share that is still not a clear shift after this many requests counts as usual."""
PUBLISHED_MAX: Final = 500
_NONE: Final = ErrorCount()

type Published = dict[str, tuple[int, int, int, int]]
"""Requests and failures, and the same from before the instance was failing, by its key."""


@dataclass(slots=True)
class _Instance:
    """Counts start as recent ones, and are settled once no instance's share looks unusual."""

    requests: int = 0
    failures: int = 0
    settled: ErrorCount = _NONE
    earlier: ErrorCount = _NONE
    seen_at: float = 0.0
    is_resting: bool = False

    @property
    def recent(self) -> ErrorCount:
        return ErrorCount(self.requests, self.failures)

    @property
    def is_unusual(self) -> bool:
        is_undecided = 0 < self.requests < UNDECIDED_REQUESTS_MAX
        return is_undecided and abs(self.failures / self.requests - self.settled.share) > MARGIN

    @property
    def is_failing(self) -> bool:
        return self.is_resting or self.settled.is_clearly_above(HEALTHY_COUNT)

    @property
    def has_risen(self) -> bool:
        # After a restart, there are too few settled requests to compare with.
        return self.recent.is_clearly_above(self.settled if self.is_failing else HEALTHY_COUNT)

    def settle(self, count: ErrorCount) -> None:
        self.settled, self.requests, self.failures = count, 0, 0


class InstanceErrors:
    """Counts the responses of each instance, and notices when its share of failures shifts.

    Args:
        lasting_rests: Returns each resting instance's run of errors, by service and name.
    """

    def __init__(self, lasting_rests: Callable[[], Mapping[tuple[str, str], int]] = dict) -> None:
        self._lasting_rests = lasting_rests
        self._rests: Mapping[tuple[str, str], int] = {}
        """The rests at the last measurement."""
        self._services: defaultdict[str, defaultdict[str, _Instance]] = defaultdict(
            lambda: defaultdict(_Instance)
        )
        self._active: dict[str, None] = {}
        """The services that have changed since the last measurement."""
        self._failing: dict[str, Published] = {}
        self.published: Published = {}
        """The result of the last measurement."""
        self._now = self._swept_at = 0.0

    def count(self, service: str, name: str, failures: int, requests: int = 1) -> None:
        """Count completed requests."""
        instance = self._services[service][name]
        instance.requests += requests
        instance.failures += failures
        instance.seen_at = self._now
        self._active[service] = None

    def forget(self, service: str, name: str) -> None:
        """Drop the counts of an instance that has left, since it may return with other values."""
        if name in self._services.get(service, ()):
            self._services[service][name].settle(_NONE)
            self._services[service][name].is_resting = False
            self._failing.pop(service, None)
            self._active[service] = None

    def measure(self, now: float) -> Published:
        """Return the counts of the services that have a failing instance."""
        if now < self._now + INTERVAL_SECONDS:
            return self.published
        before, self._now = self._now, now
        self._follow_rests()
        if now >= self._swept_at + IDLE_SECONDS:
            self._swept_at = now
            self._sweep(before - IDLE_SECONDS)
        for service in self._active:
            self._update(service)
        self._active.clear()
        entries = [*service.items() for service in self._failing.values()]
        entries.sort(key=lambda entry: (-entry[1][1], entry[0]))
        self.published = shared_entries(dict(entries), PUBLISHED_MAX)
        return self.published

    def _follow_rests(self) -> None:
        earlier, self._rests = self._rests, self._lasting_rests()
        for key in earlier:
            if key not in self._rests:
                self.forget(*key)
        for (service, name), errors in self._rests.items():
            instance = self._services[service][name]
            if not (instance.is_failing and instance.settled.failures):
                self.forget(service, name)
                instance.settle(ErrorCount(errors, errors))
            instance.is_resting, instance.seen_at = True, self._now

    def _sweep(self, cutoff: float) -> None:
        for service, instances in self._services.items():
            for name in [name for name, each in instances.items() if each.seen_at < cutoff]:
                self.forget(service, name)
                del instances[name]

    def _update(self, service: str) -> None:
        instances = self._services[service]
        unusual = [each for each in instances.values() if each.is_unusual]
        has_recovered = any(each.settled.is_clearly_above(each.recent) for each in unusual)
        has_risen = any(each.has_risen for each in unusual)
        if unusual and not (has_recovered or has_risen) and service in self._failing:
            if sum(each.requests - each.settled.requests for each in instances.values()) < 0:
                return
            # The published counts are too few to compare with, for rollouts too.
            unusual = []
        if has_recovered or has_risen or not unusual:
            for each in instances.values():
                if not unusual and service not in self._failing:
                    each.earlier = total((each.earlier, each.recent))
                # The counts that show a recovery may begin with failures from before it.
                recent = _NONE if has_recovered else each.recent
                each.settle(recent if unusual else total((each.settled, recent)))
        published = sum(counts[0] for counts in self._failing.get(service, {}).values())
        if not any(each.is_failing for each in instances.values()):
            self._failing.pop(service, None)
        elif unusual or sum(e.settled.requests for e in instances.values()) >= 2 * published:
            self._failing[service] = {
                f"{SERVICES_TEXT}{service}/{name}": (*each.settled, *each.earlier)
                for name, each in instances.items()
                if each.settled.requests
            }
        if not instances:
            del self._services[service]
