"""Turns requests into the counts that rollouts judge by, including requests that hang."""

from __future__ import annotations

from typing import Final

from kvstore.gateway.telemetry.instance_errors import IDLE_SECONDS, InstanceErrors
from kvstore.gateway.telemetry.request_record import RequestOutcome, is_failure

SLOW_SECONDS: Final = 0.5
"""A request fails if its client gives up after this long without a response."""
HUNG_SECONDS: Final = 5.0
"""A request fails while it still waits after this long, unless its service was recently as slow."""
_NONE: Final = (0.0, 0.0)


class Waits:
    """Counts each request once: when it ends, or earlier if it hangs."""

    def __init__(self, errors: InstanceErrors) -> None:
        self._errors = errors
        self._now = 0.0
        self._slow: dict[object, tuple[float, bool]] = {}
        """How long each slow request has waited for its response, and whether it was counted."""
        self._slowest: dict[str, tuple[float, float]] = {}
        """Each service's longest recent wait for a successful response, and when that expires."""

    def on_waiting(self, request: object, service: str, instance: str, seconds: float) -> None:
        """Note that an instance has not begun its response yet."""
        if seconds < SLOW_SECONDS:
            return
        _, is_counted = self._slow.get(request, (0.0, False))
        slowest, _ = self._slowest.get(service, _NONE)
        is_hung = seconds > max(HUNG_SECONDS, 2 * slowest)
        if is_hung and not is_counted:
            self._errors.count(service, instance, 1)
        self._slow[request] = seconds, is_counted or is_hung

    def on_ended(self, request: object, outcome: RequestOutcome) -> None:
        """Count a request, unless its client left early or it has been counted."""
        seconds, is_counted = self._slow.pop(request, (0.0, False))
        has_failed = not outcome.status or is_failure(outcome.status, outcome.grpc_status)
        if outcome.instance and (outcome.status or seconds) and not is_counted:
            self._errors.count(outcome.service, outcome.instance, has_failed)
        if seconds and not has_failed:
            slowest, _ = self._slowest.get(outcome.service, _NONE)
            if 2 * seconds >= slowest:
                self._slowest[outcome.service] = max(seconds, slowest), self._now + IDLE_SECONDS

    def on_tick(self, now: float) -> None:
        """Forget the slow responses that are no longer recent."""
        self._now = now
        self._slowest = {name: each for name, each in self._slowest.items() if each[1] > now}
