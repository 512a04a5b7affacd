"""Statistics and goals of the memory, revisions, scaling and failover benchmarks."""

from pathlib import Path

import pytest

from bench import growth, prober, processes
from bench.figures import BenchError
from bench.load import Run
from bench.parts import curves, failover, memory, revisions
from bench.parts.curves import CURVES, Turn
from bench.parts.failover import Failover
from bench.parts.memory import MemoryRun
from bench.parts.revisions import RevisionRun, Sample
from bench.prober import Window
from bench.processes import Memory

STATUS = """\
Name:\tetcd
VmPeak:\t 10747528 kB
VmHWM:\t   60000 kB
VmRSS:\t   54000 kB
RssAnon:\t   30000 kB
RssFile:\t   24000 kB
Threads:\t10
"""


def test_memory_is_parsed_from_proc_status() -> None:
    assert processes.parse_memory(STATUS) == Memory(
        resident=54_000 * 1024, peak=60_000 * 1024, mapped=24_000 * 1024
    )


@pytest.mark.parametrize(
    ("share", "result"), [(0.0, 1.0), (0.5, 51.0), (0.99, 100.0), (0.999, 100.0), (1.0, 100.0)]
)
def test_percentile_is_not_interpolated(share: float, result: float) -> None:
    assert growth.percentile([float(value) for value in range(100, 0, -1)], share) == result


def test_one_disk_stall_does_not_affect_the_typical_percentile() -> None:
    stall = [50.0] * 50
    assert growth.percentile([1.0] * 950 + stall + [2.0] * 2_000, 0.99) == 50.0
    assert growth.typical_percentile([1.0] * 950 + stall + [2.0] * 2_000, 0.99, 1_000) == 2.0
    assert growth.typical_percentile([1.0, 3.0], 0.99, 1_000) == 3.0
    with pytest.raises(BenchError, match="nothing was measured"):
        growth.typical_percentile([], 0.99, 1_000)


def test_growth_is_a_linear_fit_over_the_last_third() -> None:
    x = [float(step) for step in range(301)]
    rising = [1_000.0 + step for step in range(301)]
    assert growth.growth_of_last_third(x, rising) == pytest.approx(100 / 1_250)
    assert growth.growth_of_last_third(x, [7.0] * 301) == 0


def test_growth_before_the_last_third_is_ignored() -> None:
    x = [float(step) for step in range(301)]
    assert growth.growth_of_last_third(x, [min(step, 190.0) for step in x]) == 0


def test_final_outlier_counts_only_partly_as_growth() -> None:
    x = [float(step) for step in range(301)]
    assert 0 < growth.growth_of_last_third(x, [100.0] * 300 + [200.0]) < 0.1


def test_goal_is_not_met_without_etcd() -> None:
    goal = growth.goal_of_ratio("memory", "at most twice", 1.0, None, 2.0)
    assert (goal.met, goal.result) == (False, "no etcd to compare with")
    assert growth.goal_of_ratio("memory", "at most twice", 4.0, 2.0, 2.0).met
    assert not growth.goal_of_ratio("memory", "at most twice", 4.1, 2.0, 2.0).met


def test_overlapping_windows_are_merged() -> None:
    result = prober.windows([10.0, 10.4, 20.0], [Window(10.8, 12.0)])
    assert result == [Window(9.5, 12.0), Window(19.5, 20.5)]


def test_call_that_overlaps_a_window_is_inside_it() -> None:
    calls = [(0.0, 0.5), (0.9, 0.2), (1.5, 0.1), (1.9, 5.0), (2.0, 0.3)]
    outside, inside = prober.split(calls, [Window(1.0, 2.0)])
    assert outside == [0.5, 0.3]
    assert inside == [0.2, 0.1, 5.0]


def test_snapshot_files_are_distinguished_from_the_database(tmp_path: Path) -> None:
    (tmp_path / "snap").mkdir()
    (tmp_path / "snap" / "db").write_bytes(b"etcd's")
    (tmp_path / "snap" / "1.snap").write_bytes(b"12")
    (tmp_path / "snap" / "2.snap.part").write_bytes(b"123")
    result = prober._snapshots(tmp_path)
    assert result == {("1.snap", 2), ("2.snap.part", 3)}


def memory_run(filled: int, restarted: int, ready: float) -> MemoryRun:
    def of(megabytes: int) -> Memory:
        return Memory(resident=megabytes * 10**6, peak=megabytes * 10**6, mapped=0)

    return MemoryRun(
        before=of(50),
        filled=[of(60), of(filled)],
        fill_seconds=1.0,
        disk=10**6,
        quiet_puts=[0.001] * 100,
        busy_puts=[0.0015] * 100,
        quiet_probes=[0.001],
        busy_probes=[0.002, 0.012],
        ready_seconds=ready,
        restarted=of(restarted),
    )


def test_memory_goals_use_the_worse_measurement() -> None:
    result = {"kvstore": memory_run(500, 700, 4.0), "etcd": memory_run(400, 300, 1.5)}
    goals = memory._goals(result, 1_000_000)
    assert [goal.result for goal in goals] == [
        "1.00 times etcd's",
        "2.33 times etcd's",
        "650 bytes",
        "2.67 times etcd's",
        "4.00 s",
        "12.0 ms, measured externally",
        "1.50 times the quiet p99",
    ]
    assert [goal.met for goal in goals] == [True, False, True, True, True, False, True]


def revision_run(revisions_written: int, residents: list[int]) -> RevisionRun:
    step = revisions_written // len(residents)
    samples = [
        Sample(revisions=step * number, resident=resident, disk=10 * resident)
        for number, resident in enumerate(residents, start=1)
    ]
    return RevisionRun(
        samples=samples, revisions=revisions_written, seconds=9.0, cpu=3.0, peak=10**9
    )


def test_incomplete_run_does_not_meet_the_memory_goal() -> None:
    flat = [10**8] * 30
    assert revisions._goal(revision_run(3_000, flat), 3_000).met
    cut = revisions._goal(revision_run(1_500, flat), 3_000)
    assert not cut.met
    assert cut.result == "+0.0 %, after only 1,500"
    rising = revisions._goal(
        revision_run(3_000, [10**8 + number * 10**6 for number in range(30)]), 3_000
    )
    assert not rising.met


def turns(costs: list[float]) -> list[Turn]:
    run = Run(requests=10, duration_us=10**6, p50_us=1, p99_us=2, rejected=1, broken=0)
    return [Turn(run, cost) for cost in costs]


def test_curve_is_compared_with_its_baseline() -> None:
    by_size = {10: turns([20, 21, 90]), 100: turns([30, 30, 1]), 1_000: turns([25])}
    goal = curves._goal(CURVES[0], by_size, 10)
    assert (goal.result, goal.met) == ("1.43 times the baseline at 100", True)


def test_points_below_the_baseline_are_shown_but_not_judged() -> None:
    by_size = {1: turns([80]), 64: turns([20]), 512: turns([19]), 5_000: turns([40])}
    goal = curves._goal(CURVES[-1], by_size, 64)
    assert (goal.result, goal.met) == ("2.00 times the baseline at 5,000; 4.00 times at 1", False)


def test_lost_write_fails_the_failover_goal() -> None:
    kept = [Failover(seconds=1.0 + number, kept=True) for number in range(3)]
    theirs = [Failover(seconds=2.0, kept=True)]
    assert all(goal.met for goal in failover._goals({"kvstore": kept, "etcd": theirs}))
    lost = [*kept, Failover(seconds=3.5, kept=False)]
    goals = failover._goals({"kvstore": lost, "etcd": theirs})
    assert [(goal.met, goal.result) for goal in goals] == [
        (False, "1.25 times etcd's"),
        (False, "1 lost"),
    ]
    assert failover._figure({"kvstore": lost}).series[0].y == [1.0, 2.0, 3.0, 3.5]
