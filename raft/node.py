"""The public interface of the consensus core: ``RaftNode`` and its event dispatch."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from raft import candidate, follower, leader, read_index, replication
from raft.effects import Effects
from raft.errors import PeerError
from raft.events import (
    AnnounceCommit,
    Applied,
    Event,
    LogCompacted,
    PauseReplication,
    PeerReachable,
    PeerUnreachable,
    Persisted,
    Propose,
    ProposeMembership,
    ReadIndex,
    Receive,
    SnapshotInstalled,
    SnapshotSent,
    Tick,
    TransferLeader,
)
from raft.invariants import InvariantChecker
from raft.log_loss import NOT_MUTE
from raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ForwardProposals,
    ForwardRejected,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    ReadIndexReply,
    ReadIndexRequest,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from raft.state import Core
from raft.types import (
    NO_NODE,
    Configuration,
    Entry,
    HardState,
    Index,
    NodeId,
    Role,
    SnapshotMeta,
    Term,
)

if TYPE_CHECKING:
    from random import Random

    from raft.config import RaftConfig


class RaftNode:
    """One member's consensus core.

    Args:
        config: Timeouts and limits.
        rng: Randomizes election timeouts. Seed it to replay a run.
        hard_state: The recovered hard state; term 0 and no vote for a new node.
        snapshot: The snapshot that precedes the log. A new cluster uses index 0, term 0 and the
            initial configuration.
        entries: All durable entries after the snapshot.
        applied: The state machine's applied index, at least ``snapshot.index``.
        required_index: The last log index if the log is corrupt before an intact tail, else 0. The
            node then starts mute (``raft/log_loss.py``) and without entries.

    Raises:
        StorageError: The recovered state is inconsistent, which indicates data loss.
    """

    __slots__ = ("_checker", "_core")

    def __init__(
        self,
        config: RaftConfig,
        rng: Random,
        *,
        hard_state: HardState,
        snapshot: SnapshotMeta,
        entries: list[Entry],
        applied: Index,
        required_index: Index = NOT_MUTE,
    ) -> None:
        core = Core(config, rng, hard_state, snapshot, entries, applied, required_index)
        self._core = core
        self._checker = InvariantChecker(core) if config.check_invariants else None
        alone = core.membership.current.is_only_voter(core.node_id)
        if alone and candidate.may_campaign(core):
            # No other node can lead, so there is no reason to wait for a timeout.
            candidate.campaign(core, pre_vote=True)

    # ------------------------------------------------------------------------------- ---- state

    @property
    def term(self) -> Term:
        """The current term."""
        return self._core.term

    @property
    def voted_for(self) -> NodeId:
        """The vote cast in this term, or ``NO_NODE``."""
        return self._core.voted_for

    @property
    def role(self) -> Role:
        """The current role."""
        return self._core.role

    @property
    def leader(self) -> NodeId:
        """The leader of this term, or ``NO_NODE`` if unknown."""
        return self._core.leader

    @property
    def commit_index(self) -> Index:
        """The highest index known to be committed."""
        return self._core.commit_index

    @property
    def applied_index(self) -> Index:
        """The highest index reported as applied."""
        return self._core.applied_index

    @property
    def first_index(self) -> Index:
        """The index of the oldest entry in memory, or ``last_index + 1`` if there is none."""
        return Index(self._core.log.base_index + 1)

    @property
    def last_index(self) -> Index:
        """The index of the last entry in the log."""
        return self._core.log.last_index

    @property
    def election_ticks(self) -> int:
        """The minimum election timeout, in ticks."""
        return self._core.config.election_ticks

    @property
    def stable_index(self) -> Index:
        """The highest index that is durable on this node."""
        return self._core.durability.stable_index

    @property
    def awaits_disk(self) -> bool:
        """Whether an election or commit may be waiting for this node's disk.

        If not, ``Persisted`` can be deferred until the next event. With several voters, a commit
        also needs a follower that is ahead of the commit index.
        """
        core = self._core
        leadership = core.leadership
        if leadership is None:
            return core.role is not Role.FOLLOWER
        commit_index = core.commit_index
        for progress in leadership.progress.values():
            if progress.match > commit_index:
                return True
        return len(core.membership.current.voters) == 1

    @property
    def configuration(self) -> Configuration:
        """The active configuration."""
        return self._core.membership.current

    @property
    def involved(self) -> tuple[NodeId, ...]:
        """The sorted IDs of all nodes in the active configuration, or in an earlier one that
        truncation could restore. No other node is needed.
        """
        core = self._core
        possible = core.membership.undecided(core.commit_index)
        return tuple(sorted({*each.members() for each in possible}))

    @property
    def configuration_is_committed(self) -> bool:
        """Whether the active configuration is committed and not joint."""
        core = self._core
        joint = bool(core.membership.current.voters_outgoing)
        return not joint and core.active_configuration_is_committed()

    @property
    def may_change_membership(self) -> bool:
        """Whether ``ProposeMembership`` would be accepted now."""
        return leader.membership_reject_reason(self._core) is None

    @property
    def transfer_target(self) -> NodeId:
        """The target of the current leadership transfer, or ``NO_NODE``."""
        leadership = self._core.leadership
        return NO_NODE if leadership is None else leadership.transfer_target

    @property
    def has_unannounced_commit(self) -> bool:
        """Whether a follower has not learned of a commit and has no append due.

        The next append will carry it. Step ``AnnounceCommit`` if none is sent soon.
        """
        leadership = self._core.leadership
        return leadership is not None and leadership.unannounced

    def is_current(self) -> bool:
        """Return whether this node can serve a linearizable read without consulting peers.

        If not, step ``ReadIndex``.
        """
        return read_index.is_current(self._core)

    @property
    def confirmed_context(self) -> int:
        """The context of the latest read that only waits for its index to be applied, or 0."""
        confirmed = self._core.pending_reads.confirmed
        return confirmed[-1][1][-1] if confirmed else 0

    @property
    def required_index(self) -> Index:
        """The index that a snapshot must cover before this node rejoins; 0 unless it is mute."""
        return self._core.required_index

    def written_after(self, index: Index) -> list[Entry] | None:
        """Return the entries after ``index`` issued for writing, or None if any were trimmed."""
        core = self._core
        if index < core.log.base_index:
            return None
        return core.log.slice(Index(index + 1), core.durability.handed_index)

    def snapshot_floor(self, node_id: NodeId) -> Index:
        """Return the lowest snapshot index that is useful to a follower."""
        core = self._core
        follower = None if core.leadership is None else core.leadership.progress.get(node_id)
        required = Index(0) if follower is None else follower.required_index
        return max(core.log.base_index, required)

    def snapshot_meta(self, index: Index) -> SnapshotMeta:
        """Return the metadata for a snapshot at ``index``.

        ``index`` must be the applied index or be within the in-memory log.
        """
        term = self._core.log.term_at(index)
        assert term is not None, "the snapshot index must be in the log"
        return SnapshotMeta(index, term, self._core.membership.at(index))

    def progress(self) -> dict[NodeId, dict[str, int | str | bool]]:
        """Return each follower's replication progress, or nothing on a non-leader."""
        leadership = self._core.leadership
        if leadership is None:
            return {}
        return {
            peer: {
                "match": each.match,
                "next": each.next,
                "state": each.state.name.lower(),
                "recently_active": each.active or each.was_active,
                "inflight": len(each.inflight),
            }
            for peer, each in leadership.progress.items()
        }

    # ------------------------------------------------------------------------------ ----- events

    def step(self, event: Event) -> None:
        """Process one event.

        Raises:
            PeerError: A peer violated the protocol. The node remains usable.
            RaftConfigError: ``ProposeMembership`` has an invalid configuration.
            StorageError: This node's log lost acknowledged entries, or its committed entries
                conflict with the leader's log, so it must stop.
        """
        _EVENT_HANDLERS[type(event)](self._core, event)
        if self._checker is not None:
            self._checker.check(self._core)

    # --------------------------------------------------------------------------- ------- effects

    def take_effects(self) -> Effects | None:
        """Return the effects produced since the last call, or None.

        Call repeatedly until it returns None or ``Effects.is_last`` is set, because appends and
        committed entries are returned in batches.
        """
        core = self._core
        # Build messages here, so that all events since the last call are batched together.
        reads, leadership = core.pending_reads, core.leadership
        if reads.waiting or reads.waiting_peers or reads.heartbeat_round:
            read_index.advance(core)
        if leadership is not None and leadership.unsent:
            replication.fill(core, leadership)
        effects = core.hand_out()
        if self._checker is not None:
            self._checker.check(core)
        return effects


# ---------------------------------------------------------------------------------- event handlers


def _on_tick(core: Core, _event: Tick) -> None:
    if core.leadership is not None:
        leader.tick(core, core.leadership)
    else:
        candidate.tick(core)


def _on_propose(core: Core, event: Propose) -> None:
    if core.leadership is not None:
        leader.propose(core, core.leadership, event.proposals)
    else:
        follower.forward_proposals(core, event.proposals)


def _on_persisted(core: Core, event: Persisted) -> None:
    assert event.seq <= core.seq, "persisted a write that was never issued"
    was_behind = core.durability.stable_index < core.applied_index
    core.durability.end(event.seq, core.log)
    if was_behind:
        # Applied entries were retained only because the local disk was behind.
        core.trim_log(exactly=False)
    if core.leadership is not None:
        leader.advance_commit(core, core.leadership)
    else:
        candidate.on_vote_durable(core)


def _on_applied(core: Core, event: Applied) -> None:
    assert event.index <= core.applying_index, "applied an entry that was never issued"
    if event.index > core.applied_index:
        core.applied_index = event.index
        core.state_bytes = event.state_bytes
        if core.pending_reads.confirmed:
            read_index.release(core)
        core.trim_log(exactly=False)


def _on_snapshot_installed(core: Core, event: SnapshotInstalled) -> None:
    index = event.meta.index
    assert index <= core.applying_index, "installed a snapshot that was never issued"
    if core.pending_snapshot is not None and index >= core.pending_snapshot.index:
        core.pending_snapshot = None
    if index > core.applied_index:
        core.applied_index = index
        if core.pending_reads.confirmed:
            read_index.release(core)


def _on_log_compacted(core: Core, _event: LogCompacted) -> None:
    core.trim_log(exactly=True)


def _on_pause_replication(core: Core, event: PauseReplication) -> None:
    core.is_paused = event.is_paused


def _on_peer_unreachable(core: Core, event: PeerUnreachable) -> None:
    if core.leadership is not None:
        replication.on_peer_unreachable(core, core.leadership, event)
    elif event.node_id == core.leader:
        candidate.on_leader_unreachable(core)


def _on_peer_reachable(core: Core, event: PeerReachable) -> None:
    if core.leadership is not None:
        leader.send_heartbeat(core, core.leadership, event.node_id)
    else:
        candidate.on_peer_reachable(core)


def _on_receive(core: Core, event: Receive) -> None:
    message = event.message
    if message.receiver != core.node_id:
        raise PeerError(f"node {core.node_id} received a message for node {message.receiver}")
    kind = type(message)
    if message.term > core.term:
        if not _enter_term(core, message):
            return
    elif message.term < core.term and kind not in _ACCEPTED_FROM_OLD_TERMS:
        if kind in _FROM_LEADER:
            _notify_stale_leader(core, message)
        return
    _MESSAGE_HANDLERS[kind](core, message)


def _enter_term(core: Core, message: Message) -> bool:
    """Adopt the message's newer term (Raft §5.1), except for pre-votes.

    Returns:
        Whether to process the message.
    """
    if isinstance(message, RequestVote):
        if follower.is_sticky(core, message):
            return False
        if message.pre_vote:
            return True
    elif isinstance(message, RequestVoteReply) and message.pre_vote and message.granted:
        return True
    is_leader = type(message) in _FROM_LEADER
    follower.become_follower(core, message.term, message.sender if is_leader else NO_NODE)
    return True


def _notify_stale_leader(core: Core, message: Message) -> None:
    """Notify a leader from an older term that it has been superseded.

    Otherwise a node whose term advanced during a partition could neither follow that leader nor
    overcome the other nodes' stickiness to be elected.
    """
    core.messages_after_sync.append(
        AppendEntriesReply(core.node_id, message.sender, core.term, False, Index(0))
    )


_Handler = Callable[[Core, Any], None]

_EVENT_HANDLERS: dict[type[Any], _Handler] = {
    Tick: _on_tick,
    Receive: _on_receive,
    Propose: _on_propose,
    ReadIndex: read_index.on_read_index,
    Persisted: _on_persisted,
    AnnounceCommit: replication.on_announce_commit,
    Applied: _on_applied,
    LogCompacted: _on_log_compacted,
    PeerUnreachable: _on_peer_unreachable,
    PeerReachable: _on_peer_reachable,
    SnapshotSent: replication.on_snapshot_sent,
    SnapshotInstalled: _on_snapshot_installed,
    TransferLeader: leader.on_transfer_leader,
    PauseReplication: _on_pause_replication,
    ProposeMembership: leader.on_propose_membership,
}

_MESSAGE_HANDLERS: dict[type[Any], _Handler] = {
    RequestVote: follower.on_request_vote,
    RequestVoteReply: candidate.on_vote_reply,
    AppendEntries: follower.on_append_entries,
    AppendEntriesReply: replication.on_append_reply,
    Heartbeat: follower.on_heartbeat,
    HeartbeatReply: replication.on_heartbeat_reply,
    InstallSnapshot: follower.on_install_snapshot,
    TimeoutNow: candidate.on_timeout_now,
    ForwardProposals: leader.on_forward_proposals,
    ForwardRejected: follower.on_forward_rejected,
    ReadIndexRequest: read_index.on_read_index_request,
    ReadIndexReply: read_index.on_read_index_reply,
}

# Only a term's leader sends these, so they identify it.
_FROM_LEADER = frozenset({AppendEntries, Heartbeat, InstallSnapshot, TimeoutNow})

# Messages still handled when their term is old. Requests need a reply; other messages are obsolete.
_ACCEPTED_FROM_OLD_TERMS = frozenset(
    {RequestVote, ForwardProposals, ForwardRejected, ReadIndexRequest}
)
