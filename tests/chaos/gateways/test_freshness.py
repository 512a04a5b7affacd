"""The freshness check reports gateways that are silently outdated or do not fail over."""

import pytest

from tests.chaos.gateways.freshness import QUORUM, Sample, Write, check_freshness
from tests.chaos.gateways.outcomes import Outage

WRITES = [Write(second, second) for second in range(1, 60)]
UNTIL_OUTAGE = WRITES[:20]
NO_LEADER = [Outage(QUORUM, 20.5, 60)]


def stuck(version: int, *, is_stale: bool, until: int = 50) -> list[Sample]:
    """Return the samples of a gateway that stops at a version."""
    return [
        Sample("g", second, min(second, version), is_stale and second > version + 10)
        for second in range(1, until)
    ]


@pytest.mark.parametrize(
    ("writes", "samples", "outages"),
    [
        (WRITES, stuck(60, is_stale=False), []),
        (WRITES, stuck(20, is_stale=False, until=34), []),
        (UNTIL_OUTAGE, stuck(18, is_stale=True), NO_LEADER),
        (WRITES, stuck(20, is_stale=True), [Outage("g", 20, 45)]),
        (WRITES, [Sample("g", 40, 1, is_stale=False), Sample("g", 41, 41, is_stale=False)], []),
    ],
    ids=["current", "within the bound", "no leader", "restarted", "catching up"],
)
def test_current_or_reported_gateway_passes(
    writes: list[Write], samples: list[Sample], outages: list[Outage]
) -> None:
    check_freshness(writes, samples, outages)


@pytest.mark.parametrize(
    ("writes", "samples", "outages", "message"),
    [
        (WRITES, stuck(20, is_stale=False), [], "version 21 is overdue"),
        (WRITES, stuck(20, is_stale=True), [], "did not fail over"),
        (UNTIL_OUTAGE, stuck(20, is_stale=False), NO_LEADER, "without a leader"),
        (WRITES, stuck(0, is_stale=True), [], "no gateway ever used the route"),
        ([], [], [], "never written"),
    ],
)
def test_violation_is_reported(
    writes: list[Write], samples: list[Sample], outages: list[Outage], message: str
) -> None:
    with pytest.raises(AssertionError, match=message):
        check_freshness(writes, samples, outages)
