"""Tests for the chaos report and the fault schedule."""

import random

import msgspec

from kvstore.types import PutRequest
from tests.chaos.faults import FAULTS
from tests.chaos.report import Report
from tests.chaos.rounds import draw
from tests.checking.history import History, Operation, Outcome


def _report() -> Report:
    report = Report()
    put = Operation(1, "put", PutRequest(), 0, 0.0)
    done = msgspec.structs.replace(put, outcome=Outcome.OK)
    report.saw_fault("kill leader", happened=True)
    report.saw_fault("lose packets", happened=False)
    waits = {"reader": 1.5, "locker": 4.0}
    report.saw_round(History([done] * 40), waits, "round 1, kill leader")
    report.saw_round(History([put] * 2), {"reader": 9.25}, "round 2, split")
    report.saw_round(History(), {"reader": 2.0}, "round 3, split")
    report.doubts.append("round 2: 200000 states were not enough")
    return report


def test_fault_without_effect_is_not_counted() -> None:
    report = _report()
    rows = [line.split() for line in report.table({}).splitlines()]
    assert ["kill", "leader", "1", "0"] in rows
    assert ["lose", "packets", "0", "1"] in rows
    assert "1 faults of 1 kinds" in report.summary()


def test_longest_wait_is_reported_with_its_round() -> None:
    table = _report().table({})
    assert "9.2 s  (round 2, split)" in table
    assert "4.0 s  (round 1, kill leader)" in table
    assert "round 3" not in table


def test_inconclusive_checks_are_reported() -> None:
    report = _report()
    assert "inconclusive: round 2: 200000 states were not enough" in report.table({})
    summary = report.summary()
    assert "1 undecided" in summary
    assert "42 operations (40 ok, 0 rejected, 2 unknown)" in summary


def test_fault_outcomes_are_reported_when_present() -> None:
    table = _report().table({"a damaged member was rebuilt": 3, "never happened": 0})
    assert "a damaged member was rebuilt: 3" in table
    assert "never happened" not in table


def test_every_fault_runs_before_any_repeats() -> None:
    faults = [fault._replace(alone=True) for fault in FAULTS]
    rounds = draw(faults, random.Random(1))
    for _ in range(2):
        drawn = [next(rounds)[0].name for _ in faults]
        assert sorted(drawn) == sorted(fault.name for fault in faults)
