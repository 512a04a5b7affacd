"""Turns requests into the counts that rollouts judge by, including requests that hang."""

from __future__ import annotations

from typing import Final

from kvstore.gateway.grpc_status import has_expired
from kvstore.gateway.telemetry.instance_errors import IDLE_SECONDS, InstanceErrors
from kvstore.gateway.telemetry.instance_traffic import InstanceTraffic
from kvstore.gateway.telemetry.request_record import RequestOutcome, is_failure

SLOW_SECONDS: Final = 0.5
"""A request fails if its client gives up after this long without a response."""
HUNG_SECONDS: Final = 5.0
"""A request fails while it still waits after this long, unless its service was recently as slow."""
DEADLINE_SHARE: Final = 0.9
"""A gRPC call that is canceled after this share of its timeout has missed its deadline. The
client's timer starts before the gateway's, and the timeout that it sends is rounded up.
"""
_NONE: Final = (0.0, 0.0)
_BROKEN: Final = ("backend_lost", "timeout")
"""The labels of responses that the instance did not finish after their status line."""
_SWITCHING: Final = 101
_OK: Final = 200
_CLIENT_ERRORS: Final = 400
_GRPC_ACCEPTED: Final = ("", "OK", "CANCELLED")


class Waits:
    """Counts each request once: when it ends, or earlier if it hangs."""

    def __init__(self, errors: InstanceErrors, traffic: InstanceTraffic) -> None:
        self._errors = errors
        self._traffic = traffic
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
            self._traffic.count(service, instance, has_failed=True, is_rejected=False)
        self._slow[request] = seconds, is_counted or is_hung

    def on_ended(self, request: object, outcome: RequestOutcome) -> None:
        """Count a request, unless its client left early or it has been counted."""
        seconds, is_counted = self._slow.pop(request, (0.0, False))
        service, instance, status = outcome.service, outcome.instance, outcome.status
        for attempt in outcome.retries:
            # A retry hides the failure only while other instances work.
            if attempt.why != "refused_unread":
                self._traffic.count(service, attempt.instance, has_failed=True, is_rejected=False)
        # The gateway itself ends the streams of a draining instance.
        if not instance or outcome.error == "left":
            return
        is_late = _has_missed_deadline(outcome)
        if is_late and not is_counted:
            # Healthy streams may end this way too. Only a comparison of instances can tell, so
            # this does not mark the instance as failing.
            self._traffic.count(service, instance, has_failed=True, is_rejected=False)
        if not (status or seconds):
            return
        is_broken = outcome.error in _BROKEN and status != _SWITCHING
        is_error = not status or is_failure(status, outcome.grpc_status)
        has_failed = is_error or is_broken
        is_accepted = status < _CLIENT_ERRORS and outcome.grpc_status in _GRPC_ACCEPTED
        if not is_counted:
            # These counts cause writes outside rollouts too, and healthy streams may time out.
            self._errors.count(service, instance, is_error)
            if not (is_late or _is_silent_stream(outcome)):
                is_rejected = not (has_failed or is_accepted)
                self._traffic.count(service, instance, has_failed, is_rejected)
        if is_accepted and not has_failed and _has_latency(outcome):
            self._traffic.count_latency(service, instance, outcome.instance_seconds)
        if seconds and not has_failed:
            slowest, _ = self._slowest.get(outcome.service, _NONE)
            if 2 * seconds >= slowest:
                self._slowest[outcome.service] = max(seconds, slowest), self._now + IDLE_SECONDS

    def on_tick(self, now: float) -> None:
        """Forget the slow responses that are no longer recent."""
        self._now = now
        self._slowest = {name: each for name, each in self._slowest.items() if each[1] > now}


def _has_missed_deadline(outcome: RequestOutcome) -> bool:
    """Return whether a gRPC client gave up at its deadline, which it signals by canceling."""
    if outcome.error != "client_lost" or not outcome.grpc_status:
        return False
    return has_expired(outcome.head.first(b"grpc-timeout"), outcome.seconds / DEADLINE_SHARE)


def _is_silent_stream(outcome: RequestOutcome) -> bool:
    """Return whether a client left a stream that sent only headers, and was idle or had stalled."""
    is_stream = outcome.status == _OK and (outcome.is_stream or bool(outcome.grpc_status))
    return is_stream and outcome.error == "client_lost" and not outcome.sent_bytes


def _has_latency(outcome: RequestOutcome) -> bool:
    """Return whether a response's duration is time that its client spent waiting."""
    if outcome.error == "client_lost":
        # Most clients give up on a stalled body before the gateway does. Streams end this way too.
        return not (outcome.is_stream or outcome.grpc_status)
    return not outcome.error and outcome.status != _SWITCHING
