"""Tests for the applier's share of the event loop."""

from types import SimpleNamespace
from typing import Any

import pytest

from kvstore.member.node.replication.applier import CHECK_EVERY, Applier
from kvstore.member.node.replication.latency_trace import EntryTimes
from kvstore.store.apply import CommandOutcome
from kvstore.util.time_slicing import CountedBudget, Sliced
from raft.types import Entry, EntryKind, Index, Term

COMMAND_SECONDS = 2**-10


class _Member:
    """An applier on a manual clock, whose commands take about a millisecond each."""

    def __init__(self) -> None:
        self.now = 1.0
        loop: Any = SimpleNamespace(time=lambda: self.now, call_soon=lambda _: None)
        machine: Any = SimpleNamespace(apply=self._apply, effects_hash=0)
        self.applier = Applier(
            loop,
            machine,
            loop.time,
            CountedBudget(1),
            on_outcome=lambda _: None,
            wake=lambda: None,
            on_failure=lambda error: pytest.fail(repr(error)),
            times=EntryTimes(loop.time),
            slow_seconds=1.0,
        )

    def _apply(self, entry: Entry, _now: float) -> CommandOutcome:
        self.now += COMMAND_SECONDS
        return CommandOutcome(0, 0, 0, entry.index, None, 0)

    def commit(self, count: int) -> None:
        self.applier.enqueue([Entry(Index(1), Term(1), EntryKind.COMMAND, b"")] * count)

    def run(self) -> int:
        before = len(self.applier)
        self.applier.run()
        return before - len(self.applier)


@pytest.mark.parametrize(("other_commands", "expected"), [(0, 16), (64, 64), (10_000, 112)])
def test_backlog_gets_as_much_time_as_other_work_up_to_a_limit(other_commands, expected):
    member = _Member()
    member.commit(1000)
    assert member.run() == CHECK_EVERY
    member.now += other_commands * COMMAND_SECONDS
    assert member.run() == expected


def test_idle_time_earns_no_share():
    member = _Member()
    member.commit(CHECK_EVERY)
    member.run()
    member.now += 5
    member.commit(1000)
    assert member.run() == CHECK_EVERY


def test_backlog_of_sliced_entries_gets_its_share_too():
    member = _Member()
    machine: Any = member.applier.machine
    apply = machine.apply

    def apply_sliced(entry: Entry, now: float) -> Sliced[CommandOutcome]:
        yield
        return apply(entry, now)

    member.commit(1000)
    member.run()
    machine.apply = apply_sliced
    member.now += 64 * COMMAND_SECONDS
    assert member.run() == 64
