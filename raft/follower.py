"""Follower behavior, and vote request handling for all roles."""

from raft.effects import Rejected
from raft.errors import LogConflictError, PeerError, RejectReason, StorageError
from raft.log_loss import NOT_MUTE, request_snapshot
from raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ForwardProposals,
    ForwardRejected,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    RequestVote,
    RequestVoteReply,
)
from raft.state import Core
from raft.types import ENTRY_HEADER_BYTES, NO_NODE, Index, NodeId, Proposal, Role, Term

TICKS_APART = 2
"""The stagger between campaigns after losing a leader, long enough for one to finish first."""


def become_follower(core: Core, term: Term, leader: NodeId) -> None:
    """Become a follower in ``term``, clearing the vote if the term is new (Raft §5.1)."""
    if term > core.term:
        core.term = term
        core.voted_for = NO_NODE
    core.leadership = None
    core.role = Role.FOLLOWER
    core.votes.clear()
    core.reset_election_timer()
    set_leader(core, leader)


def set_leader(core: Core, leader: NodeId) -> None:
    """Record the current leader, and fail the reads that depended on the previous one."""
    if leader != core.leader:
        core.abort_reads()
        core.leader = leader
        if leader != NO_NODE:
            core.may_campaign_early = True


def heard_from_leader(core: Core, leader: NodeId) -> None:
    """Record a message from this term's leader.

    Raises:
        PeerError: This term already has a different leader.
    """
    if core.role is Role.LEADER or core.leader not in (NO_NODE, leader):
        raise PeerError(
            f"node {leader} claims to lead term {core.term}, which already has a leader"
        )
    if core.leader == NO_NODE:
        # This also cancels any campaign, including one scheduled after a lost connection.
        become_follower(core, core.term, leader)
    core.election_elapsed = 0


def is_sticky(core: Core, message: RequestVote) -> bool:
    """Return whether to ignore a vote request because the leader is alive (thesis §4.2.3).

    Otherwise a removed member, or one cut off only from the leader, could depose it.
    """
    return (
        not message.transfer
        and core.leader != NO_NODE
        and core.election_elapsed < core.config.election_ticks
    )


def on_request_vote(core: Core, message: RequestVote) -> None:
    """Grant or reject a vote (Raft §5.2, §5.4.1) or pre-vote (thesis §9.6).

    This node has already adopted the term of a real request; a pre-vote's term may be ahead.
    """
    log = core.log
    can_vote = core.voted_for == message.sender or (
        core.voted_for == NO_NODE and core.leader == NO_NODE
    )
    if message.pre_vote:
        can_vote = can_vote or message.term > core.term
    last_term = log.last_term
    up_to_date = message.last_term > last_term or (
        message.last_term == last_term and message.last_index >= log.last_index
    )
    granted = can_vote and up_to_date and message.term >= core.term and not core.required_index
    if granted and not message.pre_vote:
        core.voted_for = message.sender
        core.election_elapsed = 0
        core.may_campaign_early = False
    if not up_to_date and core.leader == NO_NODE and core.may_campaign_early:
        # The sender lacks the lost leader's last entries and cannot win, so the other nodes
        # campaign one slot earlier.
        core.election_timeout = max(core.election_timeout - TICKS_APART, core.election_elapsed + 1)
    term = message.term if granted else core.term
    core.messages_after_sync.append(
        RequestVoteReply(core.node_id, message.sender, term, granted, message.pre_vote)
    )


def on_append_entries(core: Core, message: AppendEntries) -> None:
    """Append the leader's entries if they continue the local log (Raft §5.3)."""
    heard_from_leader(core, message.sender)
    if core.required_index:
        request_snapshot(core, message.sender)
        return
    if core.is_paused:
        return
    log = core.log
    prev, entries = message.prev_index, message.entries
    if prev < core.commit_index:
        # Superseded by a newer append or snapshot. Committed entries match the leader's log (Leader
        # Completeness, Raft §5.4), and may no longer be in memory. By Log Matching (§5.3), it is
        # enough to check the last entry that both have.
        shared = entries[: core.commit_index - prev]
        term = shared[-1].term if shared else message.prev_term
        _check_committed(core, Index(prev + len(shared)), term)
        _accept(core, message.sender, core.commit_index)
        return
    if log.term_at(prev) != message.prev_term:
        if prev == core.commit_index:
            _check_committed(core, prev, message.prev_term)
        _reject(core, message)
        return
    match = Index(prev + len(entries))
    if entries:
        if prev == log.last_index:
            core.append(entries)
        else:
            _merge(core, message)
    core.commit_index = max(core.commit_index, min(message.commit_index, match))
    _accept(core, message.sender, match)


def _check_committed(core: Core, index: Index, leader_term: Term) -> None:
    """Check the term that the leader has at an index that is committed here.

    Raises:
        LogConflictError: This node committed another entry there.
    """
    log = core.log
    term = log.term_at(index)
    # Terms never decrease along a log, so a compacted entry's is at most that of the base.
    if leader_term == term or (term is None and leader_term <= log.base_term):
        return
    raise LogConflictError(
        f"the leader's entry {index} is from term {leader_term}, but this node has committed a "
        "different entry at that index"
    )


def _merge(core: Core, message: AppendEntries) -> None:
    """Append new entries, truncating only on conflict (Raft figure 2, AppendEntries 3 and 4).

    Truncating without a conflict would let a delayed message discard acknowledged entries.
    """
    log, entries = core.log, message.entries
    overlap = min(len(entries), log.last_index - message.prev_index)
    first_new = 0
    while first_new < overlap and log.term_at(entries[first_new].index) == entries[first_new].term:
        first_new += 1
    if first_new == len(entries):
        return
    if first_new < overlap:
        core.truncate_from(entries[first_new].index)
    core.append(entries[first_new:])


def _accept(core: Core, leader: NodeId, match: Index) -> None:
    core.messages_after_sync.append(
        AppendEntriesReply(core.node_id, leader, core.term, True, match)
    )


def _reject(core: Core, message: AppendEntries) -> None:
    """Reject an append with a hint, so that the leader backs up a term at a time (§5.3)."""
    log = core.log
    index = min(message.prev_index, log.last_index)
    while index > core.commit_index:
        term = log.term_at(index)
        assert term is not None, "uncommitted entries are held"
        if term <= message.prev_term:
            break
        index = Index(index - 1)
    core.messages_after_sync.append(
        AppendEntriesReply(
            core.node_id,
            message.sender,
            core.term,
            accepted=False,
            match_index=Index(0),
            prev_index=message.prev_index,
            conflict_index=index,
            conflict_term=log.term_at(index) or Term(0),
        )
    )


def on_heartbeat(core: Core, message: Heartbeat) -> None:
    """Handle a heartbeat, which may advance the commit index."""
    heard_from_leader(core, message.sender)
    if core.required_index:
        # A reply would count toward read quorums, so request a snapshot instead.
        if message.read_round:
            request_snapshot(core, message.sender)
        return
    if message.commit_index > core.log.last_index:
        raise StorageError(
            f"this node acknowledged entries up to {message.commit_index}, but its log ends at"
            f" {core.log.last_index}"
        )
    core.commit_index = max(core.commit_index, message.commit_index)
    if message.read_round:
        # The leader does not resend while is_writing is set, and a paused node would drop it.
        is_writing = core.is_paused or core.is_writing
        core.send_promising_nothing(
            HeartbeatReply(core.node_id, message.sender, core.term, message.read_round, is_writing)
        )


def on_install_snapshot(core: Core, message: InstallSnapshot) -> None:
    """Install a durable, loaded snapshot if it is ahead of the commit index (Raft §7)."""
    heard_from_leader(core, message.sender)
    meta = message.meta
    if meta is None:
        raise PeerError(f"node {message.sender} sent a snapshot without metadata")
    if meta.index < core.required_index:
        request_snapshot(core, message.sender)
        return
    # The snapshot covers everything this node may have acknowledged (I18). Later messages are sent
    # only after the snapshot's mark is durable.
    core.required_index = NOT_MUTE
    if meta.index <= core.commit_index:
        _check_committed(core, meta.index, meta.term)
        _accept(core, message.sender, core.commit_index)
        return
    log = core.log
    if meta.term < (log.term_at(core.commit_index) or 0):
        # Terms never decrease along a log, so the leader's entry at the commit index is older too.
        raise LogConflictError(
            f"the leader's entry {core.commit_index} is from term {meta.term} or earlier, but this "
            "node has committed a different entry at that index"
        )
    if log.term_at(meta.index) == meta.term:
        # The snapshot is a prefix of the log, so keep the suffix (Raft §7).
        suffix = log.slice(Index(meta.index + 1), log.last_index)
    else:
        suffix = []
    log.reset(meta.index, meta.term)
    core.membership.reset(meta.index, meta.configuration)
    core.append(suffix)
    core.durability.replace(meta, log.last_index)
    core.commit_index = meta.index
    core.applying_index = meta.index
    core.pending_snapshot = meta
    _accept(core, message.sender, meta.index)


def forward_proposals(core: Core, proposals: list[Proposal]) -> None:
    """Forward proposals to the leader, or reject them if there is none.

    Messages are split at the append size limit, because a burst is bounded only by client
    concurrency and the transport rejects huge frames.
    """
    if core.leader == NO_NODE:
        core.rejected.extend(
            [Rejected(proposal.token, RejectReason.NO_LEADER, NO_NODE) for proposal in proposals]
        )
        return
    bytes_max = core.config.append_bytes_max
    first = size_bytes = 0
    for position, proposal in enumerate(proposals):
        entry_bytes = len(proposal.data) + ENTRY_HEADER_BYTES
        if position > first and size_bytes + entry_bytes > bytes_max:
            _forward(core, proposals[first:position])
            first, size_bytes = position, 0
        size_bytes += entry_bytes
    _forward(core, proposals[first:])


def _forward(core: Core, proposals: list[Proposal]) -> None:
    core.send_promising_nothing(
        ForwardProposals(core.node_id, core.leader, core.term, tuple(proposals))
    )


def on_forward_rejected(core: Core, message: ForwardRejected) -> None:
    """Report the proposals that the leader rejected."""
    try:
        reason = RejectReason(message.reason)
    except ValueError as error:
        raise PeerError(
            f"node {message.sender} sent unknown rejection reason {message.reason}"
        ) from error
    core.rejected.extend([Rejected(token, reason, core.leader) for token in message.tokens])
