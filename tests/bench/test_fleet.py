"""Tables and goals of the fleet benchmark."""

from msgspec.structs import replace

from bench.fleet_load import State
from bench.parts import fleet
from bench.parts.fleet import Run, Start

STATE = State(
    ready=8000,
    heard=0,
    lost=0,
    late=0,
    expired=0,
    failed=0,
    longest_gap_seconds=4.0,
    longest_wait_seconds=1.0,
)
START = Start(seconds=20.0, cpu_seconds=15.0, cores=0.3, elections=0, state=STATE)
RUN = Run(system="kvstore", clients=8000, is_busy=False, start=START, restart=START)
ETCD = Run(system="etcd", clients=8000, is_busy=False, start=replace(START, cores=0.5))


def test_run_fails_on_an_election_a_slow_restart_or_a_lease_that_was_renewed_in_time() -> None:
    restarts = [
        replace(START, state=replace(STATE, lost=2, late=2)),
        replace(START, state=replace(STATE, lost=2, late=1)),
        replace(START, elections=1),
        replace(START, seconds=41.0),
        replace(START, seconds=None),
    ]
    goals = fleet.goals([*(replace(RUN, restart=each) for each in restarts), ETCD])
    assert [(goal.result, goal.met) for goal in goals] == [
        ("0.60 times etcd's", True),
        ("1 of 5 runs", False),
    ]


def test_cpu_is_not_compared_with_a_fleet_that_did_not_start() -> None:
    collapsed = replace(ETCD, start=replace(START, seconds=None, cores=1.5))
    goal = fleet.goals([RUN, collapsed])[0]
    assert (goal.result, goal.met) == ("a fleet did not start", False)


def test_steps_that_a_run_did_not_reach_are_empty() -> None:
    assert ["restart: s until all are back", "20.0", ""] in fleet.table([RUN, ETCD]).rows
