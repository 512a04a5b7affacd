"""Tests for linearizable reads through ReadIndex (thesis §6.4)."""

# These tests use plain integers for IDs, terms and indexes.
# mypy: disable-error-code="arg-type,assignment"

import pytest

from raft.errors import RejectReason
from raft.events import Applied, PeerUnreachable, ProposeMembership, ReadIndex
from raft.messages import (
    AppendEntriesReply,
    ForwardProposals,
    Heartbeat,
    HeartbeatReply,
    ReadIndexReply,
    ReadIndexRequest,
)
from raft.types import Configuration
from tests.raft.cluster import Cluster
from tests.raft.lab import ELECTION_TICKS, Lab


def contexts(taken):
    return [(each.context, each.index) for each in taken.reads]


def rejections(taken):
    return [(each.context, each.reason) for each in taken.reads_rejected]


# ----------------------------------------------------------------------------------- the leader


def test_thesis_s6_4_leader_confirms_leadership_with_a_majority():
    lab = Lab().lead_and_commit()
    lab.step(ReadIndex(7))
    taken = lab.take()
    heartbeats = taken.sent(Heartbeat)
    assert [each.receiver for each in heartbeats] == [2, 3]
    assert contexts(taken) == []
    lab.hear(lab.alive(2))
    assert contexts(lab.take()) == [(7, 1)]


def test_thesis_s6_4_waiting_reads_share_a_round():
    lab = Lab().lead_and_commit()
    lab.step(ReadIndex(1), ReadIndex(2))
    assert len(lab.take().sent(Heartbeat)) == 2
    lab.step(ReadIndex(3), ReadIndex(4))
    assert lab.take().sent(Heartbeat) == [], "one round at a time"
    first = lab.alive(2)
    lab.hear(first)
    taken = lab.take()
    assert contexts(taken) == [(1, 1), (2, 1)]
    assert len(taken.sent(Heartbeat)) == 1, "the next round starts immediately"
    lab.hear(first)
    assert contexts(lab.take()) == [], "a reply to an earlier round confirms nothing"
    lab.hear(lab.alive(3))
    assert contexts(lab.take()) == [(3, 1), (4, 1)]


def test_contacted_node_may_leave_the_configuration():
    """The leader must not wait for a reply that no longer counts."""
    lab = Lab(2).lead_and_commit()
    assert contacted(lab) == [2]
    lab.step(ProposeMembership(0, Configuration((1,))))
    assert len(contexts(lab.take())) == 1, "a single voter needs no round"
    lab.step(ReadIndex(8))
    assert len(contexts(lab.take())) == 1


def contacted(lab):
    """Return the nodes that get a heartbeat for the next read."""
    lab.step(ReadIndex(1))
    return [each.receiver for each in lab.take().sent(Heartbeat)]


def test_only_the_fastest_follower_is_contacted_in_a_cluster_of_three():
    lab = Lab().lead_and_commit()
    assert contacted(lab) == [2, 3]
    lab.hear(lab.alive(3), lab.alive(2))
    for _ in range(3):
        assert contacted(lab) == [3]
        lab.hear(lab.alive(3))
        assert len(contexts(lab.take())) == 1
    # Every regular heartbeat picks the fastest follower again.
    assert len(lab.tick().take().sent(Heartbeat)) == 2
    lab.hear(lab.alive(2), lab.alive(3))
    assert contacted(lab) == [2]


def test_next_heartbeat_contacts_all_if_the_fastest_is_silent():
    lab = Lab().lead_and_commit()
    contacted(lab)
    lab.hear(lab.alive(3))
    assert contacted(lab) == [3]
    lab.take()
    assert [each.receiver for each in lab.tick().take().sent(Heartbeat)] == [2, 3]
    lab.hear(lab.alive(2))
    assert len(contexts(lab.take())) == 1
    assert contacted(lab) == [2]


def test_all_are_contacted_immediately_if_the_fastest_is_unreachable():
    lab = Lab().lead_and_commit()
    contacted(lab)
    lab.hear(lab.alive(3))
    assert contacted(lab) == [3]
    lab.step(PeerUnreachable(2))
    assert lab.take().to(2, Heartbeat) == [], "it was not asked"
    lab.step(PeerUnreachable(3))
    assert [each.receiver for each in lab.take().sent(Heartbeat)] == [2, 3]
    lab.hear(lab.alive(2))
    assert len(contexts(lab.take())) == 1


def test_all_are_contacted_if_one_reply_is_not_a_majority():
    five = Lab(5).lead_and_commit()
    for _ in range(2):
        assert contacted(five) == [2, 3, 4, 5]
        five.hear(five.alive(2), five.alive(3))
        assert len(contexts(five.take())) == 1
    learner = Lab(Configuration((1, 2, 3), learners=(4,))).lead_and_commit()
    contacted(learner)
    learner.hear(learner.alive(4), learner.alive(2))
    assert contacted(learner) == [2]


def test_thesis_s6_4_a_heartbeat_from_before_the_read_confirms_nothing():
    lab = Lab().lead_and_commit()
    lab.tick().take()
    earlier = lab.alive(2)
    lab.step(ReadIndex(7))
    lab.take()
    lab.hear(earlier)
    assert contexts(lab.take()) == []


def test_a_later_heartbeat_confirms_as_well():
    lab = Lab().lead_and_commit()
    lab.step(ReadIndex(7))
    lab.take()
    lab.tick().take()
    lab.hear(lab.alive(2))
    assert contexts(lab.take()) == [(7, 1)], "the round's own heartbeats may all be lost"


def test_thesis_s6_4_no_read_before_an_entry_of_this_term_is_committed():
    """A new leader may not know yet what its predecessors committed."""
    lab = Lab(term=3, log=[1, 2], commit=1)
    lab.lead()
    lab.step(ReadIndex(7))
    lab.take()
    lab.tick().take()
    lab.hear(lab.alive(2), lab.alive(3))
    assert contexts(lab.take()) == []
    lab.hear(lab.ack(2))
    lab.take()
    lab.hear(lab.alive(2))
    assert contexts(lab.take()) == [(7, 3)]


def test_i14_no_read_before_its_index_is_applied():
    lab = Lab().lead_and_commit()
    lab.propose(b"a")
    lab.take()
    lab.hear(lab.ack(2))
    lab.take(apply=False)
    lab.step(ReadIndex(7))
    lab.take(apply=False)
    lab.hear(lab.alive(2))
    assert contexts(lab.take(apply=False)) == []
    lab.step(Applied(2))
    assert contexts(lab.take()) == [(7, 2)]


def test_a_single_voter_needs_no_round():
    lab = Lab(1)
    lab.take()
    lab.step(ReadIndex(7))
    assert contexts(lab.take()) == [(7, 1)]


def test_a_single_voter_is_current_once_it_has_applied_what_it_committed():
    lab = Lab(1)
    assert not lab.node.is_current(), "it does not lead yet"
    lab.take(apply=False)
    assert lab.node.commit_index == 1
    assert not lab.node.is_current(), "what is committed is not applied"
    lab.step(Applied(1))
    assert lab.node.is_current()


def test_one_of_several_voters_is_never_current_alone():
    lab = Lab().lead_and_commit()
    lab.step(Applied(lab.node.commit_index))
    assert not lab.node.is_current()


def test_learners_confirm_nothing():
    lab = Lab(Configuration((1, 2, 3), learners=(4, 5)))
    lab.lead_and_commit()
    lab.step(ReadIndex(7))
    lab.take()
    lab.hear(lab.alive(4), lab.alive(5))
    assert contexts(lab.take()) == []


def test_a_joint_configuration_confirms_by_both_majorities():
    lab = Lab(Configuration((1, 2, 3), learners=(4, 5))).lead_and_commit()
    lab.step(ProposeMembership(0, Configuration((1, 4, 5))), ReadIndex(7))
    assert lab.node.configuration.voters_outgoing == (1, 2, 3)
    lab.take()
    lab.hear(lab.alive(2), lab.alive(3))
    assert contexts(lab.take()) == []
    lab.hear(lab.alive(4))
    assert len(contexts(lab.take())) == 1


def test_leader_rejects_pending_reads_when_stepping_down():
    lab = Lab(5).lead_and_commit()
    lab.step(ReadIndex(1))
    lab.take()
    lab.step(ReadIndex(2))
    lab.hear(ReadIndexRequest(3, 1, lab.node.term, 40))
    lab.hear(lab.heartbeat(lab.node.term + 1))
    taken = lab.take()
    assert rejections(taken) == [
        (1, RejectReason.LEADERSHIP_LOST),
        (2, RejectReason.LEADERSHIP_LOST),
    ]
    assert [(each.receiver, each.round, each.ok) for each in taken.sent(ReadIndexReply)] == [
        (3, 40, False)
    ]


def test_reply_to_an_unsent_heartbeat_raises_peer_error():
    lab = Lab().lead_and_commit()
    with pytest.raises(Exception, match="unsent heartbeat"):
        lab.hear(lab.alive(2, 99))


# ---------------------------------------------------------------------------------- a follower


def following(**settings):
    lab = Lab(term=1, log=[1, 1], commit=1, **settings)
    lab.hear(lab.heartbeat(1))
    lab.take()
    return lab


def test_thesis_s6_4_follower_gets_a_read_index_and_serves_locally():
    lab = following()
    lab.step(ReadIndex(1), ReadIndex(2))
    (question,) = lab.take().sent(ReadIndexRequest)
    lab.step(ReadIndex(3))
    assert lab.take().sent(ReadIndexRequest) == [], "one question at a time"
    lab.hear(ReadIndexReply(2, 1, 1, question.round, 2))
    taken = lab.take()
    assert contexts(taken) == [], "entry 2 is not applied here yet"
    (second,) = taken.sent(ReadIndexRequest)
    assert second.round != question.round
    lab.hear(lab.heartbeat(1, commit=2))
    assert contexts(lab.take()) == [(1, 2), (2, 2)]
    lab.hear(ReadIndexReply(2, 1, 1, question.round, 2))
    assert contexts(lab.take()) == [], "a stale reply"
    lab.hear(ReadIndexReply(2, 1, 1, second.round, 2))
    assert contexts(lab.take()) == [(3, 2)]


def test_request_and_leader_form_a_majority_of_three():
    lab = Lab().lead_and_commit()
    lab.hear(ReadIndexRequest(3, 1, 1, 40))
    taken = lab.take()
    (reply,) = taken.sent(ReadIndexReply)
    assert (reply.receiver, reply.round, reply.index, reply.ok) == (3, 40, 1, True)
    assert not any(each.read_round for each in taken.sent(Heartbeat)), "no round begins"


def test_leader_of_five_needs_a_round_for_follower_reads():
    lab = Lab(5).lead_and_commit()
    lab.hear(ReadIndexRequest(3, 1, 1, 40))
    assert lab.take().sent(ReadIndexReply) == []
    lab.hear(lab.alive(2))
    assert lab.take().sent(ReadIndexReply) == []
    lab.hear(lab.alive(3))
    (reply,) = lab.take().sent(ReadIndexReply)
    assert (reply.receiver, reply.round, reply.index, reply.ok) == (3, 40, 1, True)


def test_follower_read_does_not_join_a_running_round():
    """That round's index and heartbeats are older than the read."""
    lab = Lab(5).lead_and_commit()
    lab.step(ReadIndex(7)).take()
    lab.hear(ReadIndexRequest(2, 1, lab.node.term, 40))
    taken = lab.hear(lab.alive(3), lab.alive(4)).take()
    assert contexts(taken) == [(7, 1)]
    assert taken.sent(ReadIndexReply) == []
    (reply,) = lab.hear(lab.alive(3), lab.alive(4)).take().sent(ReadIndexReply)
    assert (reply.receiver, reply.round) == (2, 40)


def test_learner_request_confirms_nothing():
    lab = Lab(Configuration((1, 2, 3), learners=(4,))).lead_and_commit()
    lab.hear(ReadIndexRequest(4, 1, 1, 40))
    assert lab.take().sent(ReadIndexReply) == []
    lab.hear(lab.alive(2))
    assert len(lab.take().sent(ReadIndexReply)) == 1


def test_request_confirms_nothing_without_the_outgoing_majority():
    lab = Lab(Configuration((1, 2, 3), learners=(4, 5))).lead_and_commit()
    lab.step(ProposeMembership(0, Configuration((1, 4, 5))))
    lab.take()
    lab.hear(ReadIndexRequest(4, 1, 1, 40))
    assert lab.take().sent(ReadIndexReply) == []


def test_thesis_s6_4_follower_reads_wait_for_a_commit_in_this_term():
    lab = Lab(term=3, log=[1, 2], commit=1)
    lab.lead()
    lab.hear(ReadIndexRequest(3, 1, lab.node.term, 40))
    assert lab.take().sent(ReadIndexReply) == []
    lab.hear(lab.ack(2))
    lab.take()
    lab.hear(lab.alive(2))
    assert [each.index for each in lab.take().sent(ReadIndexReply)] == [3]


def test_reading_follower_gets_the_commit_index_immediately():
    lab = Lab().lead_and_commit()
    lab.propose(b"a")
    lab.take()
    lab.hear(lab.ack(2))
    lab.take()
    lab.hear(ReadIndexRequest(3, 1, 1, 40))
    taken = lab.take()
    assert [each.index for each in taken.sent(ReadIndexReply)] == [2]
    assert taken.to(3, Heartbeat) == [], "it may not have the entry"
    lab.hear(lab.ack(3))
    taken = lab.take()
    assert [each.commit_index for each in taken.to(3, Heartbeat)] == [2]


def test_messages_without_promises_do_not_wait_for_the_disk():
    lab = following()
    lab.hear(lab.append((2, 1), [1]), lab.heartbeat(1, number=7))
    lab.step(ReadIndex(1)).propose(b"a")
    taken = lab.take(persist=False)
    kinds = {type(each) for each in taken.now}
    assert kinds == {HeartbeatReply, ReadIndexRequest, ForwardProposals}
    assert [type(each) for each in taken.later] == [AppendEntriesReply]


def test_leader_replies_to_followers_while_its_disk_is_stalled():
    lab = Lab().lead_and_commit()
    lab.propose(b"a")
    lab.take(persist=False)
    lab.hear(ReadIndexRequest(3, 1, 1, 40))
    taken = lab.take(persist=False)
    (reply,) = [each for each in taken.now if isinstance(each, ReadIndexReply)]
    assert (reply.receiver, reply.round, reply.index, reply.ok) == (3, 40, 1, True)


def test_i07_even_those_messages_wait_for_a_durable_term():
    lab = following()
    lab.hear(lab.heartbeat(2, leader=3))
    lab.step(ReadIndex(1)).propose(b"a")
    taken = lab.take(persist=False)
    assert taken.now == []
    kinds = {type(each) for each in taken.later}
    assert kinds == {HeartbeatReply, ReadIndexRequest, ForwardProposals}


def test_request_to_a_non_leader_is_rejected():
    lab = following()
    lab.hear(ReadIndexRequest(3, 1, 1, 40))
    (reply,) = lab.take().sent(ReadIndexReply)
    assert (reply.round, reply.ok) == (40, False)
    asking = following()
    asking.step(ReadIndex(1))
    (question,) = asking.take().sent(ReadIndexRequest)
    asking.hear(ReadIndexReply(2, 1, 1, question.round, 0, ok=False))
    assert rejections(asking.take()) == [(1, RejectReason.NOT_READY)]


def test_lost_request_is_resent():
    lab = following()
    lab.step(ReadIndex(1))
    (question,) = lab.take().sent(ReadIndexRequest)
    again = lab.tick(2).take().sent(ReadIndexRequest)
    assert [each.round for each in again] == [question.round]


def test_resent_request_does_not_cover_newer_reads():
    """The reply may be to the first copy, and so predate a write that the newer read must see."""
    lab = following()
    (request,) = lab.step(ReadIndex(7)).take().sent(ReadIndexRequest)
    assert lab.step(ReadIndex(8)).tick(2).take().sent(ReadIndexRequest) == [request]
    index = lab.node.commit_index
    taken = lab.hear(ReadIndexReply(2, 1, request.term, request.round, index)).take()
    assert contexts(taken) == [(7, index)]
    assert [each.round for each in taken.sent(ReadIndexRequest)] == [request.round + 1]


def test_without_a_leader_reads_are_rejected():
    lab = Lab().step(ReadIndex(1))
    assert rejections(lab.take()) == [(1, RejectReason.NO_LEADER)]
    lost = following()
    lost.step(ReadIndex(1))
    lost.take()
    lost.step(ReadIndex(2))
    lost.tick(2 * ELECTION_TICKS)
    assert rejections(lost.take()) == [
        (1, RejectReason.LEADERSHIP_LOST),
        (2, RejectReason.LEADERSHIP_LOST),
    ]


def test_reply_from_before_a_restart_is_ignored():
    """A delayed reply may carry a stale index, so each incarnation uses different request
    numbers.
    """
    rounds = []
    for seed in (1, 2):
        lab = following(seed=seed)
        lab.step(ReadIndex(1))
        rounds += [each.round for each in lab.take().sent(ReadIndexRequest)]
    assert rounds[0] != rounds[1]
    assert min(rounds) > 2**32


@pytest.mark.parametrize("leads", [True, False])
def test_waiting_reads_are_bounded(leads):
    lab = Lab(pending_reads_max=3).lead_and_commit() if leads else following(pending_reads_max=3)
    lab.step(ReadIndex(1), ReadIndex(2))
    lab.take()
    lab.step(ReadIndex(3), ReadIndex(4))
    assert rejections(lab.take()) == [(4, RejectReason.NOT_READY)]


# ----------------------------------------------------------------------------------- a cluster


def test_every_node_reads_writes_from_any_node():
    cluster = Cluster(3)
    cluster.elect(1)
    for number in (1, 2, 3):
        cluster.propose(number, b"%d" % number)
        for reader in (1, 2, 3):
            cluster.read(reader)
        cluster.settle()
    assert [len(host.reads) for host in cluster.hosts.values()] == [3, 3, 3]


def test_reads_survive_the_loss_of_some_messages():
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.filters = [lambda message: isinstance(message, HeartbeatReply) and message.sender == 2]
    for number in (1, 2, 3):
        cluster.read(number)
    cluster.settle()
    assert [len(host.reads) for host in cluster.hosts.values()] == [1, 1, 1]
