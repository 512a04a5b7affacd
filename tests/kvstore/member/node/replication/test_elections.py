"""An election counts for 15 minutes, unless the previous leader announced its shutdown."""

from kvstore.member.node.replication.elections import Elections
from raft.types import NO_NODE


def led_by_member_1(clock=lambda: 0.0) -> Elections:
    elections = Elections(clock)
    elections.on_leader(1, term=5)
    return elections


def test_first_leader_and_reconnections_do_not_count() -> None:
    elections = led_by_member_1()
    elections.on_leader(NO_NODE, term=5)
    elections.on_leader(1, term=5)
    assert elections.count_recent() == 0


def test_reelection_of_the_same_leader_counts() -> None:
    elections = led_by_member_1()
    elections.on_leader(NO_NODE, term=6)
    elections.on_leader(1, term=6)
    assert elections.count_recent() == 1


def test_shutdown_of_the_leader_excuses_one_election() -> None:
    elections = led_by_member_1()
    elections.on_stopping(1)
    elections.on_leader(2, term=6)
    assert elections.count_recent() == 0
    elections.on_leader(3, term=7)
    assert elections.count_recent() == 1


def test_shutdown_of_a_follower_excuses_no_election() -> None:
    elections = led_by_member_1()
    elections.on_stopping(3)
    elections.on_leader(2, term=6)
    assert elections.count_recent() == 1


def test_election_counts_for_15_minutes() -> None:
    now = 100.0
    elections = led_by_member_1(lambda: now)
    elections.on_leader(2, term=6)
    now = 999.0
    assert elections.count_recent() == 1
    now = 1000.0
    assert elections.count_recent() == 0
