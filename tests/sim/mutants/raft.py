"""Consensus bugs: elections, the log, commitment and quorums."""

from typing import Any

from msgspec.structs import replace

from raft import candidate, follower, leader, read_index
from raft.membership import Membership
from raft.messages import Heartbeat, RequestVote
from raft.progress import LeaderState
from raft.state import Core
from raft.types import NO_NODE, Configuration, HardState, Index, Role, VoteResult
from tests.sim.mutants.planting import AGED, Original, mutant


@mutant("leader completeness", leader.advance_commit)
def old_term_committed_by_counting(original: Original, core: Core, leadership: LeaderState) -> None:
    """A leader commits an entry of an older term once a majority holds it (Raft §5.4.2)."""
    original(core, leadership)
    if core.leadership is None or core.log.last_index < AGED:
        return
    index = leader.majority_index(core, leadership)
    if index > core.commit_index:
        core.commit_index = index
        leadership.unsent = True


@mutant("state machine safety", leader.broadcast_heartbeat)
def heartbeat_commits_the_tail(original: Original, core: Core, leadership: LeaderState) -> None:
    """A heartbeat makes a follower commit its whole log, even where it differs from the leader's
    (Raft figure 2: min(leaderCommit, index of last new entry); etcd-io/raft caps a heartbeat's
    commit index at the follower's match index).
    """
    there = len(core.messages)
    original(core, leadership)
    if core.log.last_index > AGED:
        heartbeats = core.messages[there:]
        core.messages[there:] = [
            replace(each, commit_index=core.commit_index) for each in heartbeats
        ]


@heartbeat_commits_the_tail.also(follower.on_heartbeat)
def _(original: Original, core: Core, message: Heartbeat) -> None:
    last = min(message.commit_index, core.log.last_index)
    original(core, replace(message, commit_index=last))


@mutant("leader completeness", follower.on_request_vote)
def shorter_log_is_elected(original: Original, core: Core, message: RequestVote) -> None:
    """A node with a long log votes for a shorter log with the same last term (Raft §5.4.1: with
    equal last terms, the longer log is more up to date).
    """
    log = core.log
    if message.last_term == log.last_term and log.last_index > AGED:
        message = replace(message, last_index=max(message.last_index, log.last_index))
    original(core, message)


@mutant("linearizability", read_index._begin_round)
def new_leader_reads_before_its_first_commit(
    original: Original, core: Core, leadership: LeaderState
) -> None:
    """A leader with a long log serves reads before committing an entry of its own term (thesis
    §6.4, step 1; etcd-io/raft once had this bug).
    """
    first = leadership.first_index
    if first >= AGED:
        leadership.first_index = Index(0)
    original(core, leadership)
    leadership.first_index = first


@mutant("linearizability", read_index._begin_round)
def reads_by_a_lease_without_a_clock(
    original: Original, core: Core, leadership: LeaderState
) -> None:
    """A leader with a long log skips the read round if a majority acknowledged one of its last two
    heartbeats (thesis §6.4.1: a lease needs bounded clock drift and pauses; etcd's
    ReadOnlyLeaseBased).
    """
    reads = core.pending_reads
    waits = bool(reads.waiting or reads.waiting_peers) and not reads.heartbeat_round
    if not waits or core.commit_index < leadership.first_index:
        return
    responded = read_index.majority_round(core, leadership)
    if core.log.last_index > AGED and responded >= max(1, leadership.heartbeat_round - 1):
        reads.begin()
        reads.heartbeat_round, reads.index = responded, core.commit_index
        read_index._confirm(core, leadership)
    else:
        original(core, leadership)


@mutant("one vote a term", Core.__init__)
def restarted_node_forgets_its_vote(
    original: Original,
    self: Core,
    config: Any,
    rng: Any,
    state: HardState,
    *rest: Any,
    **named: Any,
) -> None:
    """A restarted node forgets its vote if it has no entries of that term (Raft figure 2: votedFor
    is persistent).
    """
    snapshot, entries = rest[:2]
    if snapshot.index and state.voted_for != NO_NODE:
        last = entries[-1].term if entries else snapshot.term
        if last < state.term:
            state = HardState(state.term, NO_NODE, state.commit_index)
    original(self, config, rng, state, *rest, **named)


def _committed(core: Core) -> Configuration:
    """Return the latest configuration known to be committed."""
    return core.membership.undecided(core.commit_index)[-1]


@mutant("election safety", candidate._tally)
def removed_member_still_votes(original: Original, core: Core) -> None:
    """A candidate counts votes by the committed configuration, including a voter whose removal is
    only appended (thesis §4.1: a configuration takes effect when appended).
    """
    wins = _committed(core).vote_result(core.votes) is VoteResult.WON
    if wins and core.role is Role.CANDIDATE and core.votes.get(core.node_id, False):
        leader.become_leader(core)
    else:
        original(core)


@removed_member_still_votes.also(candidate.campaign)
def _(original: Original, core: Core, **kwargs: Any) -> None:
    queued = len(core.messages_after_sync)
    original(core, **kwargs)
    requests = core.messages_after_sync[queued:]
    reached = {core.node_id, *[request.receiver for request in requests]}
    for voter in sorted(set(_committed(core).voters) - reached) if requests else ():
        core.messages_after_sync.append(replace(requests[0], receiver=voter))


@mutant("no surprise", Membership.cut)
def configuration_is_not_rolled_back(original: Original, self: Membership, index: Index) -> None:
    """A configuration truncated from a long log stays active (thesis §4.1: a server falls back to
    the previous configuration).
    """
    if not self.current_index > index > AGED:
        original(self, index)


@mutant("durability", leader.majority_index)
def joint_configuration_asks_one_majority(
    original: Original, core: Core, leadership: LeaderState
) -> Index:
    """In a joint configuration, a leader with a long log counts only the old majority (thesis §4.3:
    both majorities are required).
    """
    membership, current = core.membership, core.membership.current
    if current.voters_outgoing and core.durability.stable_index > AGED:
        membership.current = Configuration(current.voters_outgoing)
    index: Index = original(core, leadership)
    membership.current = current
    return index


@mutant("durability", leader.majority_index)
def learner_counts_for_a_majority(original: Original, core: Core, leadership: LeaderState) -> Index:
    """With an even number of voters, a learner completes the majority (thesis §4.2.1: learners do
    not count).
    """
    index: Index = original(core, leadership)
    configuration = core.membership.current
    even = not len(configuration.voters) % 2
    if not even or not configuration.learners or configuration.voters_outgoing:
        return index
    held = [core.durability.stable_index, *[each.match for each in leadership.progress.values()]]
    return Index(max(index, sorted(held, reverse=True)[len(configuration.voters) // 2]))
