"""A leader change counts for 15 minutes, unless the previous leader announced it."""

import pytest

from kvstore.member.node.replication.elections import ELECTIONS_MAX, Elections
from raft.types import NO_NODE


def led_by_member_1(clock=lambda: 0.0) -> Elections:
    elections = Elections(clock)
    elections.on_leader(1, term=5)
    assert elections.count_recent() == 0
    return elections


@pytest.mark.parametrize(("term", "count"), [(5, 0), (6, 1)])
def test_same_leader_counts_again_only_in_a_new_term(term: int, count: int) -> None:
    elections = led_by_member_1()
    elections.on_leader(NO_NODE, term)
    elections.on_leader(1, term)
    assert elections.count_recent() == count


def test_announcement_covers_one_change() -> None:
    elections = led_by_member_1()
    elections.on_announcement(1)
    elections.on_leader(2, term=6)
    assert elections.count_recent() == 0
    elections.on_leader(3, term=7)
    assert elections.count_recent() == 1


def test_shutdown_of_a_follower_covers_no_change() -> None:
    elections = led_by_member_1()
    elections.on_announcement(3)
    elections.on_leader(2, term=6)
    assert elections.count_recent() == 1


def test_announcement_of_a_failed_transfer_expires() -> None:
    now = 0.0
    elections = led_by_member_1(lambda: now)
    elections.on_announcement(1)
    now = 60.0
    elections.on_leader(2, term=6)
    assert elections.count_recent() == 1


def test_change_counts_for_15_minutes() -> None:
    now = 100.0
    elections = led_by_member_1(lambda: now)
    elections.on_leader(2, term=6)
    now = 999.0
    assert elections.count_recent() == 1
    now = 1000.0
    assert elections.count_recent() == 0


def test_reported_change_counts_once_and_keeps_its_age() -> None:
    now = 100.0
    elections = led_by_member_1(lambda: now)
    elections.on_leader(2, term=6)
    now = 110.0
    elections.merge({4: 899.0, 6: 3.0})
    assert elections.recent_ages() == {4: 899.0, 6: 10.0}
    now = 111.0
    assert elections.recent_ages() == {6: 11.0}


def test_only_the_latest_changes_are_kept() -> None:
    elections = Elections(lambda: 0.0)
    elections.merge(dict.fromkeys(range(ELECTIONS_MAX + 1), 0.0))
    assert sorted(elections.recent_ages()) == list(range(1, ELECTIONS_MAX + 1))
