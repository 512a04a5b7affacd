"""Medians, ratios and goals of throughput runs, and detection of false successes."""

import msgspec
import pytest

from bench import grpc_load, load, rounds
from bench.figures import BenchError
from bench.load import Run
from bench.rounds import Case

NAMES = ("kvstore", "etcd")
PUT = Case("put", 64, goal=4)
GET = Case("get", 1)


def _run(rate: int, **changes: int) -> Run:
    plain = Run(
        requests=rate,
        duration_us=1_000_000,
        p50_us=1_500,
        p99_us=9_000,
        rejected=0,
        broken=0,
        bytes=rate * 1_000,
        cpu_us=rate * 50,
    )
    return msgspec.structs.replace(plain, **changes)


RESULTS = {
    PUT: {
        "kvstore": [_run(4_000), _run(5_000), _run(9_000)],
        "etcd": [_run(1_100), _run(2_000), _run(1_500)],
    },
    GET: {"kvstore": [_run(100)], "etcd": [_run(200, rejected=50, broken=2)]},
}


def test_rate_table_shows_median_spread_and_ratio() -> None:
    rates, _ = rounds.tables(RESULTS, NAMES)
    assert rates.header == [
        *("workload", "kvstore/s", "spread", "etcd/s", "spread"),
        *("kvstore / etcd", "spread of ratio"),
    ]
    assert rates.rows[0] == [
        *("put, 64 connections", "5,000", "4,000 to 9,000", "1,500", "1,100 to 2,000"),
        *("**3.64**", "2.50 to 6.00"),
    ]


def test_comparison_shows_the_range_of_the_ratio_and_reports_errors() -> None:
    table = rounds.comparison(RESULTS, NAMES, "Rates.")
    assert table.rows[0][1:] == ["5,000", "1,500", "**3.64**", "2.50–6.00", "9.0", "9.0"]
    assert table.caption == "Rates. etcd had 52 errors."
    alone = rounds.comparison(RESULTS, NAMES[:1], "Rates.")
    assert (alone.header, alone.caption) == (["workload", "kvstore/s", "kvstore p99 ms"], "Rates.")


def test_only_successes_count_and_errors_are_shown() -> None:
    rates, costs = rounds.tables(RESULTS, NAMES)
    assert rates.rows[1][3] == "150"
    assert costs.rows[1][-1] == "52"


def test_single_system_has_no_ratio_or_goal() -> None:
    alone = {PUT: {"kvstore": [_run(4_000)]}}
    rates, _ = rounds.tables(alone, ["kvstore"])
    assert rates.header == ["workload", "kvstore/s", "spread"]
    assert rounds.goals(alone, ["kvstore"]) == []


def test_goal_uses_the_unrounded_ratio() -> None:
    (missed,) = rounds.goals(RESULTS, NAMES, "far: ")
    assert (missed.what, missed.wanted) == ("far: put, 64 connections", "at least 4 times etcd")
    assert (missed.result, missed.met) == ("3.64 times etcd's rate", False)
    almost = {PUT: {"kvstore": [_run(39_999)], "etcd": [_run(10_000)]}}
    assert [(goal.result, goal.met) for goal in rounds.goals(almost, NAMES)] == [
        ("4.00 times etcd's rate", False)
    ]
    reached = {PUT: {"kvstore": [_run(40_000)], "etcd": [_run(10_000)]}}
    assert [goal.met for goal in rounds.goals(reached, NAMES)] == [True]


def test_concurrent_runs_sum_counts_and_use_the_slowest_latency() -> None:
    result = load.combine([_run(100, p99_us=5), _run(200, rejected=1), _run(300, broken=2)])
    assert (result.requests, result.rejected, result.broken, result.bytes) == (600, 1, 2, 600_000)
    assert (result.p50_us, result.p99_us) == (1_500, 9_000)
    assert result.rate == 599


def test_acknowledged_but_unapplied_writes_are_detected() -> None:
    load.check(_run(1_000), "put", 64, writes=1_000)
    load.check(_run(1_000, rejected=10), "txn", 64, writes=990)
    with pytest.raises(BenchError, match="1000 writes were acknowledged, 999 were applied"):
        load.check(_run(1_000), "txn", 64, writes=999)


@pytest.mark.parametrize("call", ["get", "serializable", "range"])
def test_reads_without_a_value_are_detected(call: str) -> None:
    with pytest.raises(BenchError, match="too few"):
        load.check(_run(1_000, bytes=200_000), call, 64, writes=0)


def test_run_with_only_errors_fails() -> None:
    with pytest.raises(BenchError, match="no request succeeded"):
        load.check(_run(10, rejected=10), "get", 1, writes=0)


H2LOAD = """
finished in 2.01s, 480.60 req/s, 150.01KB/s
requests: 1000 total, 1002 started, 961 done, 960 succeeded, 1 failed, 0 errored, 0 timeout
status codes: 960 2xx, 0 3xx, 1 4xx, 0 5xx
traffic: 293.00KB (300035) total, 9.77KB (10001) headers (space savings 9%), 280.00KB (286720) data
"""


def test_h2load_output_is_parsed() -> None:
    run = grpc_load.parse(H2LOAD, range(100, 0, -1))
    assert run == Run(
        requests=961,
        duration_us=2_010_000,
        p50_us=51,
        p99_us=100,
        rejected=1,
        broken=0,
        bytes=286_720,
    )
    assert grpc_load.parse("", [1]) is None
    assert grpc_load.parse(H2LOAD, []) is None
