"""Elections: campaigning and counting votes (Raft §5.2, thesis §9.6)."""

from raft.follower import (
    TICKS_APART,
    become_follower,
    heard_from_leader,
    set_leader,
)
from raft.leader import become_leader
from raft.messages import RequestVote, RequestVoteReply, TimeoutNow
from raft.read_index import resend_if_due
from raft.state import Core
from raft.types import NO_NODE, NodeId, Role, Term, VoteResult

_PAUSE_TICKS = 3


def tick(core: Core) -> None:
    """Advance the election timer of a non-leader."""
    resend_if_due(core)
    core.election_elapsed += 1
    if core.election_elapsed < core.election_timeout:
        return
    if may_campaign(core):
        campaign(core, pre_vote=True)
    else:
        core.reset_election_timer()
        set_leader(core, NO_NODE)


def on_leader_unreachable(core: Core) -> None:
    """Campaign early after losing the connection to the leader, which has probably exited.

    Forgetting the leader also frees this node to vote. If only this connection failed, the other
    nodes ignore the campaign (``is_sticky``), and the leader's next message ends it.
    """
    lost_leader = core.leader
    set_leader(core, NO_NODE)
    _campaign_soon(core, lost_leader)


def on_peer_reachable(core: Core) -> None:
    """Campaign early if no leader is known, since the new connection may complete a quorum."""
    if core.leader == NO_NODE and core.may_campaign_early:
        _campaign_soon(core, NO_NODE)


def _campaign_soon(core: Core, lost_leader: NodeId) -> None:
    """Shorten the election timeout, staggered by node ID to avoid split votes."""
    membership = core.membership
    ahead = [
        peer
        for peer in membership.peers
        if peer < core.node_id and peer != lost_leader and membership.current.is_voter(peer)
    ]
    # The pause gives a live leader time to reconnect.
    pause = _PAUSE_TICKS + TICKS_APART * len(ahead)
    core.election_timeout = min(core.election_timeout, core.election_elapsed + pause)


def may_campaign(core: Core) -> bool:
    """Return whether this node is a voter that is neither mute (I17) nor installing a snapshot.

    A node removed by an uncommitted configuration still campaigns. It may be the only node with
    that entry, and therefore the only electable one (thesis §4.2.2).
    """
    if core.required_index or core.pending_snapshot is not None:
        return False
    return any(each.is_voter(core.node_id) for each in core.membership.undecided(core.commit_index))


def campaign(core: Core, *, pre_vote: bool, transfer: bool = False) -> None:
    """Start an election or a pre-vote.

    A pre-vote changes no durable state, so a node that cannot win does not raise the term (thesis
    §9.6). In a real election, the node's own vote counts only once it is durable. Otherwise it
    could win a term, crash, restart in the previous term, win the same term again and write a
    different entry at the same index.
    """
    term = Term(core.term + 1)
    core.may_campaign_early = False
    set_leader(core, NO_NODE)
    core.reset_election_timer()
    if pre_vote:
        core.role = Role.PRE_CANDIDATE
        core.votes = {core.node_id: True}
    else:
        core.role = Role.CANDIDATE
        core.term = term
        core.voted_for = core.node_id
        core.votes = {}
    last_index, last_term = core.log.last_index, core.log.last_term
    for peer in core.membership.peers:
        if core.membership.current.is_voter(peer):
            core.messages_after_sync.append(
                RequestVote(core.node_id, peer, term, last_index, last_term, pre_vote, transfer)
            )
    if pre_vote:
        _tally(core)


def on_vote_reply(core: Core, message: RequestVoteReply) -> None:
    """Count a vote, ignoring replies to earlier campaigns."""
    if message.pre_vote:
        if core.role is not Role.PRE_CANDIDATE:
            return
        if message.granted and message.term != core.term + 1:
            return
    elif core.role is not Role.CANDIDATE:
        return
    core.votes.setdefault(message.sender, message.granted)
    _tally(core)


def on_vote_durable(core: Core) -> None:
    """Count this candidate's own vote once it is durable."""
    if core.role is Role.CANDIDATE and core.durability.vote_is_durable(core.term, core.node_id):
        core.votes[core.node_id] = True
        _tally(core)


def _tally(core: Core) -> None:
    result = core.membership.current.vote_result(core.votes)
    if result is VoteResult.LOST:
        become_follower(core, core.term, NO_NODE)
    elif result is VoteResult.WON:
        if core.role is Role.PRE_CANDIDATE:
            campaign(core, pre_vote=False)
        elif core.votes.get(core.node_id, False):
            # Peers may form a majority before this node's own vote is durable; wait for it.
            become_leader(core)


def on_timeout_now(core: Core, message: TimeoutNow) -> None:
    """Campaign immediately for a leadership transfer, bypassing stickiness (thesis §3.10)."""
    heard_from_leader(core, message.sender)
    if may_campaign(core):
        campaign(core, pre_vote=False, transfer=True)
