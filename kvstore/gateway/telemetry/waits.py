"""Counts each instance's successful and failed requests, including requests that hang.

If requests counted only when they end, an instance that never responds would look idle instead of
broken. The gateway therefore also reports the requests that still wait. For example, a request that
times out after 30 s counts as a failure after 5 s, and is not counted again when it ends.

The counts have two destinations. ``InstanceErrors`` marks an instance as failing, so it gets only
definite errors. Rollouts compare ``InstanceTraffic`` between instances, so it also gets failures
that a healthy instance can have, such as a stream that times out.
"""

from typing import Final, NamedTuple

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
_HUNG_FACTOR: Final = 2
"""A hung request has also waited this many times as long as its service's slowest response."""
_BROKEN: Final = ("backend_lost", "timeout")
"""The labels of responses that the instance did not finish after their status line."""
_SWITCHING: Final = 101
_OK: Final = 200
_CLIENT_ERRORS: Final = 400
_GRPC_ACCEPTED: Final = ("", "OK", "CANCELLED")


class Wait(NamedTuple):
    """The instance that owes a request its response, and for how long."""

    service: str
    instance: str
    seconds: float


class _SlowRequest(NamedTuple):
    """A request's wait for its response, and whether it has already counted as hung."""

    seconds: float
    is_counted: bool


class _SlowestResponse(NamedTuple):
    """A service's longest recent wait for a successful response."""

    seconds: float
    expires_at: float


_NOT_SLOW: Final = _SlowRequest(0.0, is_counted=False)


class Waits:
    """Counts each request once: when it ends, or earlier if it hangs."""

    def __init__(self, errors: InstanceErrors, traffic: InstanceTraffic) -> None:
        self._errors = errors
        self._traffic = traffic
        self._now = 0.0
        self._slow: dict[object, _SlowRequest] = {}
        """The requests in flight that have waited for at least ``SLOW_SECONDS``."""
        self._slowest: dict[str, _SlowestResponse] = {}
        """The slowest response by service, so that a service's long polls do not count as hung."""

    def on_waiting(self, request: object, service: str, instance: str, seconds: float) -> None:
        """Note that an instance has not begun its response yet."""
        if seconds < SLOW_SECONDS:
            return
        is_counted = self._slow.get(request, _NOT_SLOW).is_counted
        is_hung = seconds > max(HUNG_SECONDS, _HUNG_FACTOR * self._slowest_seconds(service))
        if is_hung and not is_counted:
            self._errors.count(service, instance, 1)
            self._traffic.count(service, instance, has_failed=True, is_rejected=False)
        self._slow[request] = _SlowRequest(seconds, is_counted or is_hung)

    def on_ended(self, request: object, outcome: RequestOutcome) -> None:
        """Count a request, unless its client left early or it has been counted."""
        slow = self._slow.pop(request, _NOT_SLOW)
        service, instance, status = outcome.service, outcome.instance, outcome.status
        for attempt in outcome.retries:
            # A retry hides the failure only while other instances work.
            if attempt.why != "refused_unread":
                self._traffic.count(service, attempt.instance, has_failed=True, is_rejected=False)
        # The gateway itself ends the streams of a draining instance.
        if not instance or outcome.error == "left":
            return

        missed_deadline = _has_missed_deadline(outcome)
        if missed_deadline and not slow.is_counted:
            # Healthy streams may end this way too. Only a comparison of instances can tell, so
            # this does not mark the instance as failing.
            self._traffic.count(service, instance, has_failed=True, is_rejected=False)
        if not status and slow is _NOT_SLOW:
            # The client left before the instance had a fair chance to respond.
            return

        is_broken = outcome.error in _BROKEN and status != _SWITCHING
        is_error = not status or is_failure(status, outcome.grpc_status)
        has_failed = is_error or is_broken
        is_accepted = status < _CLIENT_ERRORS and outcome.grpc_status in _GRPC_ACCEPTED
        if not slow.is_counted:
            # A broken response is not an error here: healthy streams may time out, and errors
            # cause writes to the store even without a rollout.
            self._errors.count(service, instance, is_error)
            if not (missed_deadline or _is_silent_stream(outcome)):
                is_rejected = not (has_failed or is_accepted)
                self._traffic.count(service, instance, has_failed, is_rejected)
        if is_accepted and not has_failed and _has_latency(outcome):
            self._traffic.count_latency(service, instance, outcome.instance_seconds)
        if slow is not _NOT_SLOW and not has_failed:
            self._record_slow_response(service, slow.seconds)

    def on_tick(self, now: float) -> None:
        """Forget the slow responses that are no longer recent."""
        self._now = now
        self._slowest = {
            name: each for name, each in self._slowest.items() if each.expires_at > now
        }

    def _slowest_seconds(self, service: str) -> float:
        slowest = self._slowest.get(service)
        return 0.0 if slowest is None else slowest.seconds

    def _record_slow_response(self, service: str, seconds: float) -> None:
        slowest = self._slowest_seconds(service)
        # Much faster responses must not keep a single outlier from expiring.
        if _HUNG_FACTOR * seconds >= slowest:
            expires_at = self._now + IDLE_SECONDS
            self._slowest[service] = _SlowestResponse(max(seconds, slowest), expires_at)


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
