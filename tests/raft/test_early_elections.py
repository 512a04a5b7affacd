"""Tests for early elections after a connection is lost or established."""

# These tests use plain integers for IDs, terms and indexes.
# mypy: disable-error-code="arg-type"

import pytest

from raft.events import PeerReachable, PeerUnreachable
from raft.messages import Heartbeat, RequestVote, RequestVoteReply
from raft.types import NO_NODE, Configuration, Role
from tests.raft.cluster import Cluster
from tests.raft.lab import ELECTION_TICKS, Lab


def following(leader, **settings):
    lab = Lab(term=1, **settings)
    return lab.hear(lab.heartbeat(1, leader=leader))


@pytest.mark.parametrize(
    ("node_id", "leader", "configuration", "ticks"),
    [
        (1, 2, 3, 3),
        (3, 1, 3, 5),
        (3, 2, 3, 5),
        (5, 1, 5, 9),
        (3, 2, Configuration((2, 3, 4), learners=(1,)), 3),
    ],
)
def test_followers_of_a_lost_leader_campaign_early_and_in_turn(
    node_id, leader, configuration, ticks
):
    lab = following(leader, configuration=configuration, node_id=node_id).tick(1)
    lab.step(PeerUnreachable(leader))
    assert lab.node.leader == NO_NODE
    assert lab.tick(ticks - 1).role() is Role.FOLLOWER
    assert lab.tick().role() is Role.PRE_CANDIDATE


def test_lost_connection_never_extends_the_timeout():
    lab = following(1, configuration=9, node_id=9)
    lab.tick(ELECTION_TICKS - 1).step(PeerUnreachable(1))
    assert lab.tick(ELECTION_TICKS).role() is Role.PRE_CANDIDATE


def test_node_that_lost_the_leader_votes_immediately():
    lab = following(2).step(PeerUnreachable(2))
    lab.hear(RequestVote(3, 1, 2, 0, 0, pre_vote=True))
    (reply,) = lab.take().sent(RequestVoteReply)
    assert reply.granted


def test_losing_another_follower_has_no_effect():
    lab = following(2).step(PeerUnreachable(3))
    assert (lab.node.leader, lab.tick(ELECTION_TICKS - 1).role()) == (2, Role.FOLLOWER)


def test_a_learner_that_lost_the_leader_does_not_campaign():
    lab = following(2, configuration=Configuration((2, 3), learners=(1,)))
    lab.step(PeerUnreachable(2)).tick(5 * ELECTION_TICKS)
    assert (lab.role(), lab.take().sent(RequestVote)) == (Role.FOLLOWER, [])


def test_hearing_from_the_leader_restores_the_normal_timeout():
    lab = following(2).step(PeerUnreachable(2)).tick(1).hear(Lab(term=1).heartbeat(1))
    assert (lab.node.leader, lab.tick(ELECTION_TICKS - 1).role()) == (2, Role.FOLLOWER)


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("count", [3, 5])
def test_a_dead_leader_has_a_successor_within_a_few_ticks(count, seed):
    cluster = Cluster(count, seed=seed)
    dead = 1 + seed % count
    cluster.elect(dead).crash()
    for host in cluster.hosts.values():
        host.step(PeerUnreachable(dead))
    cluster.tick(times=3)
    leader = cluster.leader()
    assert leader is not None
    assert leader.node.term == cluster[dead].node.term + 1


def test_one_broken_link_deposes_no_leader():
    cluster = Cluster(3)
    leader = cluster.elect(2)
    term = leader.node.term
    cluster.filters = [lambda message: {message.sender, message.receiver} == {1, 2}]
    cluster[1].step(PeerUnreachable(2))
    cluster[2].step(PeerUnreachable(1))
    cluster.tick(times=5 * ELECTION_TICKS)
    assert (leader.node.role, leader.node.term, cluster[1].node.term) == (Role.LEADER, term, term)
    cluster.heal()
    cluster.tick()
    assert cluster[1].node.leader == 2


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("count", [3, 5])
def test_new_cluster_elects_as_soon_as_members_connect(count, seed):
    cluster = Cluster(count, seed=seed)
    for host in cluster.hosts.values():
        for other in cluster.hosts:
            if other != host.node_id:
                host.step(PeerReachable(other))
    cluster.tick(times=3)
    assert cluster[1].node.role is Role.LEADER
    assert cluster[1].node.term == 1


def test_flapping_connections_do_not_interrupt_an_election():
    candidate, voter = Lab(), Lab()
    candidate.campaign()
    voter.hear(RequestVote(2, 1, 1, 0, 0))
    for lab, role in ((candidate, Role.CANDIDATE), (voter, Role.FOLLOWER)):
        for _ in range(ELECTION_TICKS - 1):
            lab.step(PeerReachable(3)).tick()
        assert lab.role() is role
        assert not [each for each in lab.take().sent(RequestVote) if each.pre_vote]


def test_leader_sends_a_heartbeat_to_a_reconnected_follower():
    lab = Lab()
    lab.lead()
    sent = lab.step(PeerReachable(3), PeerReachable(9)).take().sent(Heartbeat)
    assert [each.receiver for each in sent] == [3]


def test_a_new_link_changes_nothing_while_there_is_a_leader():
    follower = following(2).step(PeerReachable(3))
    assert follower.tick(ELECTION_TICKS - 1).role() is Role.FOLLOWER
    leader = Lab()
    leader.lead()
    leader.step(PeerReachable(2)).tick(3)
    assert leader.role() is Role.LEADER


def test_up_to_date_follower_takes_over_without_extra_delay():
    cluster = Cluster(3)
    leader = cluster.elect(1)
    cluster.filters = [lambda message: message.receiver == 2]
    cluster.propose(1, b"not on node 2")
    assert cluster[2].node.last_index < cluster[3].node.last_index
    leader.crash()
    cluster.heal()
    for number in (2, 3):
        cluster[number].step(PeerUnreachable(1))
    # It is node 2's turn after three ticks, and node 3's after five.
    cluster.tick(2, 3, times=4)
    assert cluster[3].node.role is Role.LEADER


def test_one_of_four_followers_takes_over_if_the_first_lacks_entries():
    """The others all campaign earlier but stay staggered, to avoid a split vote."""
    cluster = Cluster(5)
    leader = cluster.elect(1)
    cluster.filters = [lambda message: message.receiver == 2]
    cluster.propose(1, b"not on node 2")
    leader.crash()
    cluster.heal()
    for number in (2, 3, 4, 5):
        cluster[number].step(PeerUnreachable(1))
    cluster.tick(2, 3, 4, 5, times=4)
    assert cluster[3].node.role is Role.LEADER


@pytest.mark.parametrize("is_led", [True, False])
def test_node_with_a_live_leader_does_not_campaign_for_a_lagging_peer(is_led):
    lab = following(2, log=[1, 1])
    if not is_led:
        lab.step(PeerUnreachable(2))
    lab.hear(RequestVote(3, 1, 1, 1, 1, pre_vote=True)).tick()
    assert lab.role() is (Role.FOLLOWER if is_led else Role.PRE_CANDIDATE)
