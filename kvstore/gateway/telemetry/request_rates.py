"""The request rates and latencies of the last window, derived from monotonic counters."""

from collections.abc import Callable, Mapping
from typing import Final

from kvstore.gateway.telemetry.owner_shares import shared_entries
from kvstore.types import Traffic
from kvstore.types.prefixes import SERVICES_TEXT
from kvstore.types.recent_traffic import TrafficWindow
from kvstore.util.error_counts import ErrorCount

WINDOW_SECONDS: Final = 60.0
"""Each change of the rates is a write to the store, which stays there until compaction."""
IDLE_WINDOW_SECONDS: Final = 5.0
"""The window after one without traffic or a change, so that new traffic shows up soon."""
SERVICES_MAX: Final = 50
"""Only the rates of each owner's busiest services are published."""
RECENT_SERVICES_MAX: Final = 200
RECENT_INSTANCES_MAX: Final = 300
"""Beyond this number, the instances that fail most and then the slowest ones are published."""

type Rate = tuple[float, float]
"""Requests per second and failures per second."""
type InstanceCounts = Mapping[str, Mapping[str, Traffic]]
"""By service and instance name."""


class Rates:
    """The traffic of the last completed window.

    Args:
        take_instances: Returns each instance's traffic since the previous call.

    Attributes:
        recent: The traffic by service name and by instance key.
        omits_recent: Whether a limit cut off some of it.
    """

    def __init__(self, take_instances: Callable[[], InstanceCounts] = dict) -> None:
        self.recent: dict[str, TrafficWindow] = {}
        self.omits_recent = False
        self._take_instances = take_instances
        self._since = 0.0
        self._window_seconds = IDLE_WINDOW_SECONDS
        self._before: dict[str, ErrorCount] = {}
        self._rates: dict[str, Rate] = {}

    def measure(
        self, count: Callable[[], Mapping[tuple[str, bool], int]], now: float
    ) -> dict[str, Rate]:
        """End the window if it is due, and return the rates by service that do not round to zero.

        Args:
            count: Returns the request totals by service and by whether they failed.
            now: The time on a monotonic clock.
        """
        seconds = now - self._since
        if seconds < self._window_seconds:
            return self._rates
        services, had_traffic = self._new_requests(count()), bool(self._rates or self.recent)
        rates = {
            service: (rate, round(each.failures / seconds, 1))
            for service, each in services.items()
            if (rate := round(each.requests / seconds, 1)) > 0
        }
        self._rates = dict(sorted(shared_entries(rates, SERVICES_MAX).items()))
        self._publish_recent(services, round(seconds))
        self._since = now
        has_changed = had_traffic or self._rates or self.recent
        self._window_seconds = WINDOW_SECONDS if has_changed else IDLE_WINDOW_SECONDS
        return self._rates

    def _new_requests(self, totals: Mapping[tuple[str, bool], int]) -> dict[str, ErrorCount]:
        """Return the requests of each service since the previous call, the busiest first."""
        sums: dict[str, ErrorCount] = {}
        for (service, has_failed), ended in totals.items():
            requests, failures = sums.get(service, ErrorCount())
            sums[service] = ErrorCount(requests + ended, failures + (ended if has_failed else 0))
        before, self._before = self._before, sums
        counts = [(name, it.without(before.get(name, ErrorCount()))) for name, it in sums.items()]
        counts.sort(key=lambda entry: entry[1].requests, reverse=True)
        # The totals decrease when the series of a deleted route are dropped.
        return {name: it for name, it in counts if it.requests > 0 and it.failures >= 0}

    def _publish_recent(self, services: Mapping[str, ErrorCount], seconds: int) -> None:
        counts = self._take_instances()
        totals = {
            service: _window(seconds, each, sum(counts.get(service, {}).values(), Traffic()))
            for service, each in services.items()
            if service
        }
        instances = [
            (f"{SERVICES_TEXT}{service}/{name}", _window(seconds, _errors_of(each), each))
            for service, by_name in counts.items()
            for name, each in by_name.items()
            if each.requests > 0
        ]
        instances.sort(key=lambda entry: _severity(entry[1]), reverse=True)
        self.recent = shared_entries(totals, RECENT_SERVICES_MAX)
        self.recent |= shared_entries(dict(instances), RECENT_INSTANCES_MAX)
        self.omits_recent = len(self.recent) < len(totals) + len(instances)


def _errors_of(traffic: Traffic) -> ErrorCount:
    return ErrorCount(traffic.requests, traffic.failures)


def _window(seconds: int, count: ErrorCount, traffic: Traffic) -> TrafficWindow:
    used = [index for index, each in enumerate(traffic.latencies) if each]
    if not used:
        return TrafficWindow(seconds, *count)
    return TrafficWindow(seconds, *count, used[0], tuple(traffic.latencies[used[0] : used[-1] + 1]))


def _severity(window: TrafficWindow) -> tuple[float, float]:
    """Return an instance's share of failures in tenths, and its mean latency bucket."""
    buckets = sum(at * count for at, count in enumerate(window.latencies, window.first_bucket))
    return round(window.failures / window.requests, 1), buckets / max(sum(window.latencies), 1)
