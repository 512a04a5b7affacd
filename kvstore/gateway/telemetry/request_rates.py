"""Request rates, derived from monotonic counters."""

from collections.abc import Callable, Mapping
from typing import Final

WINDOW_SECONDS: Final = 60.0
"""Each change of the rates is a write to the store, which stays there until compaction."""
IDLE_WINDOW_SECONDS: Final = 5.0
"""The window after one without traffic or a change, so that new traffic shows up soon."""
SERVICES_MAX: Final = 50
"""Only the busiest services are published."""

type Rate = tuple[float, float]
"""Requests per second and failures per second."""


class Rates:
    """Per-service request rates over the last completed window."""

    def __init__(self) -> None:
        self._since = 0.0
        self._window_seconds = IDLE_WINDOW_SECONDS
        self._before: dict[str, tuple[int, int]] = {}
        self._rates: dict[str, Rate] = {}

    def measure(
        self, count: Callable[[], Mapping[tuple[str, bool], int]], now: float
    ) -> dict[str, Rate]:
        """Return the rates by service, omitting those that round to zero.

        Args:
            count: Returns the request totals by service and by whether they failed.
            now: The time on a monotonic clock.
        """
        seconds = now - self._since
        if seconds < self._window_seconds:
            return self._rates
        sums: dict[str, tuple[int, int]] = {}
        for (service, has_failed), ended in count().items():
            requests, failures = sums.get(service, (0, 0))
            sums[service] = requests + ended, failures + (ended if has_failed else 0)
        rates: dict[str, Rate] = {}
        for service, (requests, failures) in sums.items():
            before = self._before.get(service, (0, 0))
            if (rate := round((requests - before[0]) / seconds, 1)) > 0:
                rates[service] = rate, round((failures - before[1]) / seconds, 1)
        busiest = sorted(rates, key=lambda service: rates[service], reverse=True)[:SERVICES_MAX]
        self._since, self._before = now, sums
        self._window_seconds = WINDOW_SECONDS if rates or self._rates else IDLE_WINDOW_SECONDS
        self._rates = {service: rates[service] for service in sorted(busiest)}
        return self._rates
