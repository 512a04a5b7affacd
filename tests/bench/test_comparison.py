"""Figures of this release beside the previous one and etcd."""

from bench.comparison import ETCD, OURS, Comparison, alternating
from kvstore.version import PREVIOUS_VERSION


def compared() -> Comparison:
    comparison = Comparison()
    for own, former in ((10, 20), (30, 20), (40, 80)):
        comparison.add("get", OURS, own)
        comparison.add("get", PREVIOUS_VERSION, former)
    comparison.add("put", OURS, 12)
    comparison.add("put", PREVIOUS_VERSION, 10)
    comparison.add("put", ETCD, 48)
    return comparison


def test_ratio_is_the_median_of_the_rounds_and_a_missing_system_has_empty_cells() -> None:
    assert compared().table("ms", ".0f").rows == [
        ["get", "30", "20", "", "0.50", ""],
        ["put", "12", "10", "48", "1.20", "0.25"],
    ]


def test_goal_reports_its_worst_row() -> None:
    goal = compared().at_most("calls", ["get", "put"], PREVIOUS_VERSION, 1.15)
    assert goal.result == f"1.20 times {PREVIOUS_VERSION}'s"
    assert not goal.met


def test_rounds_reverse_the_order() -> None:
    assert "".join(alternating("abc", 3)) == "abccbaabc"
