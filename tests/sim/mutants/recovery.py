"""Bugs that leave a cluster waiting for an operator."""

import sys
from typing import Any

from kvstore.member.node.maintenance.disk_space import DiskSpace
from kvstore.member.node.maintenance.early_compaction import EarlyCompaction
from kvstore.member.node.membership.leader_transfer import LeadershipTransfer
from kvstore.member.node.replication.driver import Driver
from kvstore.store.lease.clock import LeaseClock
from tests.sim.mutants.planting import Original, mutant


@mutant("liveness", DiskSpace._lead, "recovery")
def needed_full_leader_stays(original: Original, self: DiskSpace, now: float) -> None:
    """A leader with a full disk keeps leading while a follower lags, and cannot catch it up."""
    if self._quorum.is_needed(self._view.member_id):
        self._stay()
    else:
        original(self, now)


@mutant("liveness", DiskSpace._space_error, "recovery")
def burst_uses_the_spare_segments(*_: Any) -> None:
    """A member accepts any amount of writes until NOSPACE has committed."""


@mutant("lease", LeaseClock.delay, "recovery")
def pause_restarts_every_lease(
    original: Original, self: LeaseClock, now: float, _pause_seconds: float, horizon: float
) -> None:
    """Every pause of the leader gives each lease its full TTL."""
    original(self, now, sys.maxsize, horizon)


@mutant("lease", LeaseClock.delay, "recovery")
def no_time_to_reconnect(original: Original, self: LeaseClock, *args: float) -> None:
    """After a long pause, a lease has only the time that it had left before."""
    self._grace_seconds = dict.fromkeys(self._leases, sys.maxsize)
    original(self, *args)


@mutant("handover", Driver._expect_leader, "recovery")
def handover_counts_as_no_leader(*_: Any) -> None:
    """Calls that require a leader fail between two terms."""


@mutant("handover", LeadershipTransfer.move, "recovery")
def move_is_judged_before_it_begins(
    original: Original, self: LeadershipTransfer, target: int, reply: Any, *args: Any
) -> None:
    """The outcome of a move is checked before Raft has the event, as when a timer overtakes it."""
    original(self, target, lambda _: None, *args)
    self._await_move(target, self._view.now() + self._view.timeout_seconds, reply)


@mutant("liveness", EarlyCompaction._tick, "quota")
def history_fills_the_quota(*_: Any) -> None:
    """Members with default settings never compact."""
