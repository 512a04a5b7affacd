"""The outcome checker reports exactly the failures that no fault explains."""

from collections import Counter

import pytest

from kvstore.gateway.proxy.retries import REPLAY_BYTES_MAX
from tests.chaos.gateways.backend import ARRIVED, WHOLE
from tests.chaos.gateways.load import Call, Outcome
from tests.chaos.gateways.outcomes import Outage, check_arrivals, has_cause

A, B, C = (Outage(name, 10.0, 12.0) for name in "abc")
GATEWAY = Outage("g", 10.0, 12.0)
STOPPED = Outage("g", 10.0, 12.0, is_orderly=True)
ANOTHER = Outage("h", 10.0, 12.0)


def call(method: str, outcome: Outcome, status: int = 0, began: float = 10.2) -> Call:
    """Return a 0.1-second call on a new connection."""
    return Call("1", method, 0, "g", began, began, began + 0.1, outcome, status)


@pytest.mark.parametrize(
    ("recorded", "outages", "is_allowed"),
    [
        (call("GET", "ok", 200), [], True),
        (call("GET", "lost"), [GATEWAY], True),
        (call("GET", "lost"), [STOPPED], True),
        (call("GET", "lost"), [ANOTHER, A], False),
        (call("GET", "lost", began=13), [GATEWAY], False),
        (call("GET", "cut", 200), [A], True),
        (call("GET", "cut", 200), [GATEWAY], True),
        (call("GET", "cut", 200), [STOPPED], False),
        (call("GET", "cut", 200), [], False),
        (call("GET", "rejected", 502), [A], False),
        (call("GET", "rejected", 502), [A, B], True),
        (call("POST", "rejected", 502), [A], True),
        (call("POST", "rejected", 502, began=11), [A], False),
        (call("GET", "rejected", 503), [A, B], False),
        (call("GET", "rejected", 503), [A, B, C], True),
        (call("GET", "rejected", 404), [A, B, C, GATEWAY], False),
        (call("GET", "wrong"), [A, B, C, GATEWAY], False),
        (call("GET", "wrong", 200), [A, B, C, GATEWAY], False),
    ],
)
def test_error_needs_a_cause(recorded: Call, outages: list[Outage], is_allowed: bool) -> None:
    assert has_cause(recorded, outages) is is_allowed


VALID = [("GET", "ok", 2, 2), ("POST", "ok", 1, 1), ("POST", "abandoned", 1, 0)]
INVALID = [
    ("POST", "rejected", 2, 1, "arrived 2 times"),
    ("GET", "ok", 3, 3, "arrived 3 times"),
    ("POST", "abandoned", 1, 1, "appeared complete"),
    ("GET", "ok", 0, 0, "reached no backend"),
]


@pytest.mark.parametrize(("method", "outcome", "arrived", "whole", "complaint"), INVALID)
def test_duplicate_or_partial_request_is_detected(
    method: str, outcome: Outcome, arrived: int, whole: int, complaint: str
) -> None:
    with pytest.raises(AssertionError, match=complaint):
        check_arrivals([call(method, outcome)], seen(arrived, whole))


@pytest.mark.parametrize(("method", "outcome", "arrived", "whole"), VALID)
def test_retries_allowed_by_the_method_are_accepted(
    method: str, outcome: Outcome, arrived: int, whole: int
) -> None:
    check_arrivals([call(method, outcome)], seen(arrived, whole))


def test_only_a_short_put_may_arrive_twice() -> None:
    put = call("PUT", "ok")
    put.size = REPLAY_BYTES_MAX
    check_arrivals([put], seen(2, 2))
    put.size += 1
    with pytest.raises(AssertionError, match="arrived 2 times"):
        check_arrivals([put], seen(2, 2))


def seen(arrived: int, whole: int) -> Counter[tuple[str, str]]:
    """Return the backends' arrival counts for the request."""
    return Counter({(ARRIVED, "1"): arrived, (WHOLE, "1"): whole})
