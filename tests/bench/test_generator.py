"""Parsing of the Go generator's output, and the tables and goals derived from it."""

import subprocess
from pathlib import Path

import msgspec
import pytest

from bench import generator, go
from bench.figures import BenchError
from bench.generator import Latency, Leases, Outcome, Puts, Watch
from bench.parts import latency, leases, watch
from bench.parts.watch import Turn
from tests.support.length import only_long
from tests.support.tools import require_go

PERCENTS = [1.0, 50.0, 90.0, 99.0, 99.9]
GO_SECONDS_MAX = 240.0


def _latency(p99_us: int, count: int = 2_000) -> Latency:
    values = [p99_us // 8, p99_us // 4, p99_us // 2, p99_us, p99_us * 2]
    return Latency(count=count, max_us=p99_us * 3, percents=PERCENTS, values_us=values)


def _counts(done: int, **changes: int) -> dict[str, int]:
    none = dict.fromkeys(("rejected", "broken", "in_flight", "overflowed"), 0)
    return {"due": done, "sent": done, "done": done, **none, **changes}


def _puts(p99_us: int, **changes: int) -> Puts:
    return Puts(
        **_counts(2_000, **changes),
        elapsed_us=1_000_000,
        latency=_latency(p99_us),
        late=_latency(80),
        own_cpu_us=50_000,
        cpu_us=[200_000, 100_000, 100_000],
    )


def _turn(
    events: int, cpu_us: int, p99_us: int, missing: int = 0, puts: int = 100, watchers: int = 1_000
) -> Turn:
    run = Watch(
        puts=Outcome(**_counts(puts)),
        watchers=watchers,
        events=events,
        missing=missing,
        duplicates=0,
        strange=0,
        ended=0,
        elapsed_us=1_000_000,
        delay=_latency(p99_us),
        own_cpu_us=events,
        cpu_us=[cpu_us // 10, cpu_us, cpu_us // 10],
    )
    return Turn(run=run, leader=1)


def _leases(done: int, wrong: int = 0) -> Leases:
    return Leases(
        **_counts(done),
        leases=10_000,
        wrong=wrong,
        first_bad="status 200: {}" if wrong else "",
        elapsed_us=1_000_000,
        latency=_latency(4_000),
        own_cpu_us=100_000,
        cpu_us=[done * 10, 0, 0],
    )


def test_parse_accepts_only_result_lines() -> None:
    text = msgspec.json.encode(_puts(8_000)).decode()
    assert generator.parse(f"RESULT {text}\n", Puts) == _puts(8_000)
    with pytest.raises(BenchError, match="malformed result"):
        generator.parse(f"RESULT {text}\n", Watch)
    with pytest.raises(BenchError, match="no result"):
        generator.parse("", Puts)


def test_scheduled_requests_that_did_not_succeed_are_errors() -> None:
    run = _puts(8_000, rejected=1, broken=2, in_flight=4, overflowed=8)
    assert run.errors == 15
    # Renewals that are still in flight at the end are not errors.
    assert _leases(100, wrong=3).errors == 3


def test_latency_goal_is_the_ratio_of_medians() -> None:
    theirs = [_puts(10_000), _puts(20_000), _puts(90_000)]
    met = latency.goal({"kvstore": [_puts(14_000)] * 3, "etcd": theirs})
    assert met.met
    assert met.result == "0.70 times etcd's"
    assert not latency.goal({"kvstore": [_puts(14_100)] * 3, "etcd": theirs}).met
    assert not latency.goal({"kvstore": [_puts(1)]}).met
    # Failed puts are excluded from the percentiles, which then understate the latency.
    failed = latency.goal({"kvstore": [_puts(1_000, rejected=2)], "etcd": theirs})
    assert not failed.met
    assert failed.result.endswith(", 2 errors")


def test_delivering_every_event_meets_the_goal() -> None:
    all_of_it = [_turn(events=100_000, cpu_us=500_000, p99_us=8_000)]
    results = {100: {"kvstore": all_of_it, "etcd": all_of_it}}
    events, cpu, delay = watch.goals(results)
    assert (events.met, cpu.met, delay.met) == (True, False, True)
    assert events.result == "1.00 times etcd's, all delivered"
    assert watch.remarks(results, 0) == ["At 100 puts/s kvstore and etcd kept up in all rounds."]


def test_watch_goals_are_ratios_and_any_fault_fails_them() -> None:
    theirs = [_turn(events=40_000, cpu_us=1_000_000, p99_us=8_000, missing=60_000)]
    mine = [_turn(events=80_000, cpu_us=900_000, p99_us=8_000)]
    results = {1_000: {"kvstore": mine, "etcd": theirs}}
    assert [goal.met for goal in watch.goals(results)] == [True, True, True]
    assert watch.table(results).rows[1][-3:] == ["0", "60,000", "0"]
    assert "no system kept up" in watch.remarks(results, 1)[1]
    lost = [_turn(events=80_000, cpu_us=900_000, p99_us=8_000, missing=1)]
    goals = watch.goals({1_000: {"kvstore": lost, "etcd": theirs}})
    assert not any(goal.met for goal in goals)
    assert all(goal.result.endswith(", 1 faults") for goal in goals)
    assert not any(goal.met for goal in watch.goals({1_000: {"kvstore": mine}}))


def test_lease_goal_counts_wrong_responses() -> None:
    results = {"kvstore": [_leases(30_000)], "etcd": [_leases(10_000)]}
    assert leases.goal(results).met
    assert {len(row) for row in leases.table(results).rows} == {3}
    wrong = leases.goal({**results, "kvstore": [_leases(40_000, wrong=1)]})
    assert not wrong.met
    assert wrong.result == "4.00 times etcd's, 1 errors"
    assert not leases.goal({"kvstore": [_leases(30_000)]}).met


@pytest.mark.e2e
@pytest.mark.parametrize("arguments", [["vet", "./..."], *only_long([(["test", "./..."],)])])
@pytest.mark.parametrize(
    "sources",
    [
        pytest.param(generator.SOURCES, id="plain"),
        # The first build of etcd's client takes minutes.
        pytest.param(go.ETCD_MODULE, id="kubernetes", marks=pytest.mark.long),
    ],
)
def test_go_generator_passes_its_own_checks(sources: Path, arguments: list[str]) -> None:
    require_go(sources)
    response = subprocess.run(
        ["go", *arguments],
        cwd=sources,
        capture_output=True,
        text=True,
        timeout=GO_SECONDS_MAX,
        check=False,
    )
    assert response.returncode == 0, response.stdout + response.stderr
