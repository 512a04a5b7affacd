"""Bugs in read replicas."""

from typing import Any

from msgspec.structs import replace

from kvstore.member.node.membership.freshness import Freshness
from kvstore.store.apply import snapshot_sections
from kvstore.store.apply.members import MemberList
from kvstore.store.commands import MembershipChange
from kvstore.types import Member
from tests.sim.mutants.planting import Original, mutant


@mutant("replica", Freshness._on_read, "replicas")
def failed_read_keeps_a_replica_fresh(
    original: Original, self: Freshness, started: float, error: object
) -> None:
    """A replica counts a read that timed out as proof that it has caught up."""
    original(self, started if error is None else self._view.now(), None)


@mutant("replica", MemberList._replace, "replicas")
def replaced_replica_becomes_a_learner(
    original: Original, self: MemberList, lost: Member, change: MembershipChange
) -> None:
    """An automatic replacement drops the replica flag."""
    original(self, replace(lost, isReplica=False), change)


@mutant("replica", snapshot_sections._load_replicas, "replicas")
def snapshot_loses_replicas(*_: Any) -> None:
    """A loaded snapshot lists replicas as ordinary learners."""
