"""The membership changes that are admitted, by cluster size and number of members down.

The tables match etcd 3.7's ``mayAddMember`` and ``mayRemoveMember``.
"""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from kvstore.errors import ErrorKind, KvError
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.membership.data_loss import LostMembers
from kvstore.member.node.membership.reconfig_check import (
    HEALTH_SECONDS,
    ChangeRequest,
    ReconfigCheck,
)
from kvstore.store.apply.members import MemberList
from kvstore.store.commands import MembershipAction
from kvstore.types import Member, MemberId

OWN = 1
ADDITIONS = {1: 0, 2: 0, 3: 0, 4: 1, 5: 1, 6: 2, 7: 2}
"""By number of voters, how many may be down while a voter is added."""
REMOVALS = {2: 0, 3: 0, 4: 1, 5: 1, 6: 2, 7: 2}
"""By number of voters, how many may be down while a running voter is removed."""


class Cluster:
    """A stub leader with links to its peers."""

    def __init__(self, size: int, down: int) -> None:
        self.now = 100.0
        self.size = size
        members = [Member(MemberId(each), f"m{each}", (f"http://m{each}",)) for each in self.ids]
        replica = SimpleNamespace(member_id=OWN, now=lambda: self.now, roster=MemberList(members))
        lost = LostMembers(cast("Any", replica), may_replace=False)
        self.reconfig_check = ReconfigCheck(ServerConfig(), cast("Any", replica), lost, lambda: 0.0)
        for member in self.ids[1 : size - down]:
            self.reconfig_check.on_link(member, up=True)

    @property
    def ids(self) -> list[int]:
        return list(range(1, self.size + 1))

    def rejection_of(self, request: ChangeRequest) -> KvError | None:
        """Return the error for a change once the links are old enough, or None."""
        self.now += HEALTH_SECONDS
        try:
            assert self.reconfig_check.admit(request) is not None
        except KvError as error:
            return error
        return None


@pytest.mark.parametrize("is_learner", [False, True])
@pytest.mark.parametrize("size", ADDITIONS)
def test_addition_needs_a_majority_without_the_new_member(size: int, *, is_learner: bool) -> None:
    request = ChangeRequest(MembershipAction.ADD, 0, ["http://new"], is_learner)
    for down in range(size):
        rejection = Cluster(size, down).rejection_of(request)
        expected = None if down <= ADDITIONS[size] else ErrorKind.UNHEALTHY.error()
        assert rejection == expected, (size, down)


@pytest.mark.parametrize("size", REMOVALS)
def test_removing_a_running_member_needs_a_remaining_majority(size: int) -> None:
    request = ChangeRequest(MembershipAction.REMOVE, 2, [])
    for down in range(size - 1):
        rejection = Cluster(size, down).rejection_of(request)
        expected = None if down <= REMOVALS[size] else ErrorKind.UNHEALTHY.error()
        assert rejection == expected, (size, down)


@pytest.mark.parametrize("size", REMOVALS)
def test_down_member_can_always_be_removed(size: int) -> None:
    for down in range(1, size):
        assert (
            Cluster(size, down).rejection_of(ChangeRequest(MembershipAction.REMOVE, size, []))
            is None
        )


def test_new_link_does_not_count_as_healthy() -> None:
    request = ChangeRequest(MembershipAction.ADD, 0, ["http://new"])
    cluster = Cluster(5, down=1)
    assert cluster.reconfig_check.admit(request) is None
    cluster.now += HEALTH_SECONDS
    assert cluster.reconfig_check.admit(request) is not None
