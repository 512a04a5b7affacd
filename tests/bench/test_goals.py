"""The measurement of memory, and the goals of the failover and fleet benchmarks."""

from pathlib import Path
from unittest import mock

import pytest

from bench import processes
from bench.parts import Options, failover, rest_fleet
from bench.parts.failover import Failover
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
    assert processes.parse_memory(STATUS) == Memory(resident=54_000 * 1024, mapped=24_000 * 1024)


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


@pytest.mark.parametrize(
    ("failures", "result", "is_met"),
    [((0, 0), "10,000", True), ((1, 0), "9,500", True), ((1, 1), "0", False)],
)
def test_fleet_goal_is_the_largest_reporting_fleet_without_a_failure(
    failures: tuple[int, int], result: str, is_met: bool
) -> None:
    workloads = (*rest_fleet.WORKLOADS, rest_fleet.SMALLER)
    runs = [
        rest_fleet.Run(workload, "", 0, 0, 1, count, 0, 0, 0)
        for workload, count in zip(workloads, (0, 0, *failures), strict=True)
    ]
    goal = rest_fleet.goals(runs)[0]
    assert (goal.result, goal.met) == (result, is_met)


@pytest.mark.parametrize(
    ("capacity", "sizes"),
    [(10_000, [10_000]), (5_000, [10_000, 5_000]), (0, [10_000, 5_000, 3_000])],
)
def test_smaller_fleets_follow_until_one_survives_the_restart(
    tmp_path: Path, capacity: int, sizes: list[int]
) -> None:
    def run(_: Path, workload: rest_fleet.Workload) -> rest_fleet.Run:
        return rest_fleet.Run(workload, "", 0, 0, 1, 0, 0, max(workload.clients - capacity, 0), 0)

    with mock.patch("bench.go.build"), mock.patch.object(rest_fleet, "run", wraps=run) as runs:
        rest_fleet.measure(Options(rounds=1, seconds=1, quick=False), tmp_path)
    workloads = [call.args[1] for call in runs.call_args_list]
    assert [each.clients for each in workloads if each.restarts] == sizes
