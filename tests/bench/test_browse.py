"""Goals of the browse benchmark."""

from __future__ import annotations

from bench.parts.browse import BrowseLatencies, goals


def test_goals_use_the_median_not_the_maximum() -> None:
    browsed = BrowseLatencies(levels=[70.0, 80.0, 900.0], hits=[1_100.0, 1_200.0, 500.0])
    level, hit, puts = goals(browsed, quiet_ms=2.0, busy_ms=3.0)
    assert (level.result, level.met) == ("80 ms", True)
    assert (hit.result, hit.met) == ("1.10 s", False)
    assert (puts.result, puts.met) == ("1.50 times the p99 without browsing", True)
    assert not goals(browsed, quiet_ms=2.0, busy_ms=3.1)[2].met
