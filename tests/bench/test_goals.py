"""The measurement of memory and CPU time, and the goals of the failover and fleet benchmarks."""

import os
import subprocess
import time
from unittest import mock

import pytest

from bench import load, processes
from bench.figures import BenchError
from bench.parts import failover, rest_fleet, run_fleet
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


def test_cpu_time_is_the_clock_of_the_whole_process(monkeypatch) -> None:
    monkeypatch.setattr(load, "_read", lambda _: "")  # Other tests may have left children.
    before = time.process_time()
    seconds = load.cpu_seconds([os.getpid()])
    assert before <= seconds <= time.process_time()


def test_cpu_time_of_an_exited_process_is_an_error() -> None:
    with subprocess.Popen(["true"]) as process:
        pass
    with pytest.raises(BenchError, match="has exited"):
        load.cpu_seconds([process.pid])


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
    ("capacity", "sizes", "held"),
    [
        (10_000, [10_000], "10,000"),
        (8_000, [10_000, 7_500], "7,500"),
        (0, [10_000, 7_500, 5_000], "0"),
    ],
)
def test_fleet_shrinks_until_it_survives_the_restart(
    capacity: int, sizes: list[int], held: str
) -> None:
    fleet, workload = mock.Mock(clients=10_000), rest_fleet.WORKLOADS[-1]
    fleet.shrink.side_effect = lambda clients: fleet.configure_mock(clients=clients)

    def restart(*_: object) -> rest_fleet.Restart:
        return rest_fleet.Restart(fleet.clients, None if fleet.clients > capacity else 0, 0, 0)

    with mock.patch.object(rest_fleet, "_restart", restart):
        restarts = rest_fleet.restart_until_held(mock.Mock(), mock.Mock(), fleet, workload)
    assert [each.clients for each in restarts] == sizes
    run = rest_fleet.Run(workload, "", 0, 0, rest_fleet.Change(1, 0, 0), 0, restarts)
    assert rest_fleet.goals([run])[2].result == held


def _healthy_steps() -> mock.Mock:
    steps = mock.Mock()
    steps.start.return_value = run_fleet.WORKLOADS[0].instances
    steps.idle.return_value = run_fleet.Idle(1, 24, 2)
    steps.change.return_value = run_fleet.Change(10, 150, 25, 0)
    steps.restart.return_value = run_fleet.Restart(0, 0, 0, 18, 0)
    steps.pause.return_value = steps.remove_excess.return_value = run_fleet.Recovery(60)
    steps.operate.return_value = run_fleet.Operator(10, 0, 1)
    return steps


@pytest.mark.parametrize(
    ("step", "outcome", "has_collapsed", "missed"),
    [
        ("pause", run_fleet.Recovery(60), False, 0),
        ("pause", run_fleet.Recovery(61), False, 1),
        ("pause", run_fleet.Recovery(None), True, 3),
        ("change", run_fleet.Change(10, 151, 26, 1), False, 3),
        ("restart", run_fleet.Restart(None, 0, 0, 18, 0), True, 4),
        ("operate", run_fleet.Operator(10, 1, 10), False, 1),
        ("start", 3_400, True, 7),
    ],
)
def test_collapse_misses_the_goals_of_all_later_steps(
    step: str, outcome: object, missed: int, *, has_collapsed: bool
) -> None:
    steps, run = _healthy_steps(), run_fleet.Run(run_fleet.WORKLOADS[0], "kvstore")
    getattr(steps, step).return_value = outcome
    assert run_fleet.take_steps(steps, run) != has_collapsed
    assert sum(not goal.met for goal in run_fleet.goals([run])) == missed
