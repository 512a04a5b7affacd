"""Validation, pairing and goals of the REST benchmark."""

import pytest

from bench import load, rest_load
from bench.load import Run
from bench.parts import rest
from bench.rest_load import Call


def _run(requests: int, *, rejected: int = 0, size: int = 100) -> Run:
    return Run(requests, 1_000_000, 1, 9_000, rejected=rejected, broken=0, bytes=size * requests)


@pytest.mark.parametrize(
    ("result", "sample", "writes", "problem"),
    [
        (_run(1_000, rejected=10), b"v v", 990, ""),
        (_run(1_000, rejected=11), b"v v", 990, "11 errors in 1000 responses"),
        (_run(0), b"v v", 0, "0 errors in 0 responses"),
        (_run(10), b"v", 10, "expected 2 times 'v' in b'v'"),
        (_run(10, size=2), b"v v", 10, "10 responses had 20 bytes; expected 3 each"),
        (_run(10), b"v v", 9, "10 writes were acknowledged, 9 were applied"),
    ],
)
def test_runs_are_validated(result: Run, sample: bytes, writes: int, problem: str) -> None:
    assert rest_load.check(Call([], "v", 2, writes=True), result, sample, writes) == problem


def _runs(own: list[Run], peer: list[Run]) -> rest.Runs:
    sides = {"kvstore": own, "etcd": peer}
    return {(name, each.call): sides[name] for name in sides for each in rest.WORKLOADS}


def test_table_has_the_median_and_range_of_the_rounds_ratios_and_counts_only_successes() -> None:
    own = [_run(4_000), _run(5_000), _run(9_000)]
    peer = [_run(1_100), _run(2_000), _run(1_510, rejected=10)]
    table = rest.table(_runs(own, peer), "REST", "etcd")
    assert table.rows[0][1:] == ["5,000", "1,500", "**3.64**", "2.50–6.00", "9.0", "9.0"]
    assert table.caption == "REST: compared with etcd. etcd had 40 errors."


@pytest.mark.parametrize(("requests", "is_met"), [(29_999, False), (30_000, True)])
def test_goal_uses_the_unrounded_ratio(requests: int, is_met: bool) -> None:
    goal = rest.goals(_runs([_run(requests)], [_run(10_000)]), "REST")[0]
    assert (goal.result, goal.met) == ("3.00 times etcd's rate", is_met)


def test_concurrent_runs_sum_counts_and_use_the_slowest_latency() -> None:
    slow = Run(300, 1_000_000, 2, 20_000, rejected=0, broken=2, bytes=1)
    result = load.combine([_run(100), _run(200, rejected=1), slow])
    assert result == Run(600, 1_000_000, 2, 20_000, rejected=1, broken=2, bytes=30_001)
    assert result.rate == 599
