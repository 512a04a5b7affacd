"""The state machine of a kept instance."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.client.discovery.kept import DepartureReport, KeptInstance, KeptState
from kvstore.client.discovery.probe import ProbeResult
from kvstore.types.service_instance import ServiceInstance

KEY = b"services/web/1"
RESULTS = {
    "+": ProbeResult(200),
    "5": ProbeResult(500, fault="it returned 500"),
    "x": ProbeResult(fault="connection refused"),
}


def after(events: str, state: KeptState = KeptState.UNCHECKED, health: str = "/") -> KeptInstance:
    """Apply check results, and the news that it expired (``e``) or was removed (``r``)."""
    instance = ServiceInstance("web", "1", "host:1", health=health)
    kept = KeptInstance(t.KeyValue(KEY), instance, state, deadline=60)
    for event in events:
        if event in RESULTS:
            kept.on_check(RESULTS[event])
        else:
            kept.on_departure(has_expired=event == "e")
    return kept


@pytest.mark.parametrize(
    ("events", "health", "state"),
    [
        ("e", "/", KeptState.UNCHECKED),
        ("+e", "/", KeptState.PASSING),
        ("5", "/", KeptState.FAILING),
        ("x", "/", KeptState.ENDED),
        ("+55+xx", "/", KeptState.PASSING),
        ("+555", "/", KeptState.FAILING),
        ("+xxx", "/", KeptState.ENDED),
        ("+x", "", KeptState.ENDED),
        ("e+r", "/", KeptState.ENDED),
    ],
)
def test_transitions(events: str, health: str, state: KeptState) -> None:
    assert after(events, health=health).state(0) is state


@given(st.text("+5xer"), st.text("+5xer"), st.sampled_from(KeptState))
def test_no_instance_returns_or_outlives_its_deadline(
    first: str, later: str, start: KeptState
) -> None:
    if after(first, start).state(0) in (KeptState.FAILING, KeptState.ENDED):
        assert after(first + later, start).state(0) is not KeptState.PASSING
    assert after(first, start).state(60) is KeptState.ENDED


def test_only_an_expiry_of_the_same_address_counts() -> None:
    expired = [t.ExpiredInstance(KEY, b"host:1", 1, 1, 0)]
    report = DepartureReport(t.ExpiriesResponse(expired=expired, removed=[b"gone"]))
    asked = [(KEY, "host:1"), (KEY, "host:2"), (b"gone", "host:3"), (b"unknown", "host:4")]
    results = [report.has_expired(t.MissingInstance(*each)) for each in asked]
    assert results == [True, False, False, None]
