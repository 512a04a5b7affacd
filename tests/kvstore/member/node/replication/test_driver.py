"""The order of the driver's steps within an iteration."""

from collections import deque
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from kvstore.member.node.replication.commit_notification import QUIET_SECONDS
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.replication.latency_trace import EntryTimes
from kvstore.member.node.replication.rtt import RoundTrips
from raft.effects import Effects
from raft.events import AnnounceCommit, Applied, Persisted
from raft.types import Configuration, Entry, EntryKind, Index, NodeId, Role, Seq, Term


class _Timer:
    def __init__(self, when: float, callback: Callable[..., None], args: tuple[Any, ...]) -> None:
        self.when = when
        self.callback: Callable[..., None] | None = callback
        self.args = args

    def cancel(self) -> None:
        self.callback = None


class _Loop:
    """An event loop stub whose clock the test advances."""

    def __init__(self) -> None:
        self.now = 0.0
        self.soon: deque[Callable[[], None]] = deque()
        self.timers: list[_Timer] = []

    def time(self) -> float:
        return self.now

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.soon.append(callback)

    def call_later(self, seconds: float, callback: Callable[..., None], *args: Any) -> _Timer:
        self.timers.append(_Timer(self.now + seconds, callback, args))
        return self.timers[-1]

    def run(self, seconds: float = 0.0) -> None:
        self._run_soon()
        self.now += seconds
        for timer in [timer for timer in self.timers if timer.when <= self.now]:
            self.timers.remove(timer)
            if timer.callback is not None:
                timer.callback(*timer.args)
        self._run_soon()

    def _run_soon(self) -> None:
        while self.soon:
            self.soon.popleft()()


class _Raft:
    """A Raft stub that returns scripted effects and records events."""

    has_unannounced_commit = False
    awaits_disk = False
    applied_index = 0
    commit_index = 0
    last_index = 0
    role = Role.FOLLOWER
    configuration = Configuration((NodeId(1),))

    def __init__(self) -> None:
        self.wanted: deque[Effects] = deque()
        self.events: list[object] = []

    def step(self, event: object) -> None:
        self.events.append(event)

    def take_effects(self) -> Effects | None:
        return self.wanted.popleft() if self.wanted else None


def _entry(index: int) -> Entry:
    return Entry(Index(index), Term(1), EntryKind.COMMAND, b"")


class _Applier:
    """An applier stub that records what it applies."""

    def __init__(self, happened: list[str]) -> None:
        self.happened = happened
        self.queue: list[Entry] = []
        self.machine = SimpleNamespace(applied_index=0, store=SimpleNamespace(size_bytes=7))

    def __len__(self) -> int:
        return len(self.queue)

    def enqueue(self, entries: list[Entry]) -> None:
        self.queue += entries

    def run(self) -> None:
        while self.queue:
            index = self.queue.pop(0).index
            self.machine.applied_index = index
            self.happened.append(f"apply {index}")


class _Member:
    """A driver wired to stubs that record its actions."""

    def __init__(self) -> None:
        self.happened: list[str] = []
        self.loop = _Loop()
        self.raft = _Raft()
        self.proposals: list[int] = []
        self.reads: list[int] = []
        self.writes = _Waiting(self.proposals)
        self.failures: list[BaseException] = []
        loop: Any = self.loop
        raft: Any = self.raft
        self.driver = Driver(
            loop, raft, 0.1, self.failures.append, RoundTrips(loop.time), EntryTimes(loop.time)
        )
        self.applier = _Applier(self.happened)
        self.driver.wire(
            wal=SimpleNamespace(  # type: ignore[arg-type]
                persist=self._persist, write_started=None, synced_at=0.0
            ),
            peers=SimpleNamespace(send=self.happened.append),  # type: ignore[arg-type]
            applier=self.applier,  # type: ignore[arg-type]
            proposals=self.writes,  # type: ignore[arg-type]
            reads=_Waiting(self.reads),  # type: ignore[arg-type]
            command_times=SimpleNamespace(is_ready=True, bound=list, tick=lambda: None),  # type: ignore[arg-type]
            send_snapshot=lambda _member, _term: None,
            install_snapshot=lambda _meta: None,
        )

    def _persist(self, seq: Seq, *_what: object) -> None:
        self.happened.append(f"write {seq}")

    def iterate(self, seq: int, committed: list[int], *, writes: bool = True) -> None:
        """Run one iteration, with or without a log write."""
        self.raft.wanted.append(
            Effects(
                seq=Seq(seq),
                hard_state=None,
                entries=[_entry(seq)] if writes else [],
                snapshot=None,
                messages=[],
                messages_after_sync=[f"ack {seq}"],  # type: ignore[list-item]
                committed=[_entry(index) for index in committed],
                accepted=[],
                rejected=[],
                reads=[],
                reads_rejected=[],
                role_change=None,
                must_persist=writes,
            )
        )
        self.driver.wake()
        self.loop.run()

    def persisted(self, seq: int) -> None:
        self.driver.persisted(Seq(seq))
        self.loop.run()


class _Waiting:
    """A stub for proposals and reads that only has a length."""

    def __init__(self, waiting: list[int]) -> None:
        self._waiting = waiting
        self.early = ()
        self.unsent_count = 0
        self.unsent: list[int] = []

    def __len__(self) -> int:
        return len(self._waiting)

    def take_unsent(self) -> list[Any]:
        unsent, self.unsent_count = list(range(self.unsent_count)), 0
        return unsent

    def tick(self, _now: float) -> None:
        pass


@pytest.fixture
def member() -> _Member:
    return _Member()


def test_acknowledgment_waits_for_the_disk_but_apply_does_not(member: _Member) -> None:
    member.iterate(1, [1, 2])
    assert member.happened == ["write 1", "apply 1", "apply 2"]
    member.persisted(1)
    assert member.happened[3:] == ["ack 1"]
    member.iterate(2, [3], writes=False)
    assert member.happened[4:] == ["ack 2", "apply 3"]
    assert member.raft.events == [Applied(Index(2), 7), Persisted(Seq(1)), Applied(Index(3), 7)]
    assert not member.failures


@pytest.mark.parametrize("awaits_disk", [False, True])
def test_sync_wakes_the_driver_only_if_raft_is_waiting(member: _Member, awaits_disk: bool) -> None:
    member.iterate(1, [])
    member.raft.awaits_disk = awaits_disk
    member.persisted(1)
    assert member.raft.events == [Persisted(Seq(1))] * awaits_disk


def test_stopped_driver_does_nothing(member: _Member) -> None:
    member.driver.stop()
    member.iterate(1, [1])
    assert member.happened == []


def test_commit_is_announced_separately_when_idle(member: _Member) -> None:
    member.raft.has_unannounced_commit = True
    for commit_index in range(1, 6):
        member.raft.commit_index = commit_index
        member.driver.wake()
        member.loop.run(QUIET_SECONDS * 0.9)
    assert member.raft.events == []
    member.loop.run(QUIET_SECONDS)
    member.loop.run(QUIET_SECONDS)
    assert member.raft.events == [AnnounceCommit()]


def test_no_notification_is_sent_when_followers_are_current(member: _Member) -> None:
    member.driver.wake()
    member.loop.run(2 * QUIET_SECONDS)
    assert member.raft.events == []
