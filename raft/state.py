"""The state of a node, and the operations shared by all roles.

``follower.py``, ``candidate.py`` and ``leader.py`` are functions over a ``Core``, called by
``node.py``. Their effects accumulate in the core until ``Core.hand_out``.
"""

from collections import deque
from typing import TYPE_CHECKING

from raft.effects import Accepted, Effects, Read, ReadRejected, Rejected, RoleChange
from raft.errors import RejectReason, StorageError
from raft.log import Durability, Log
from raft.membership import Membership
from raft.messages import ReadIndexReply
from raft.types import (
    NO_NODE,
    Entry,
    EntryKind,
    HardState,
    Index,
    NodeId,
    Role,
    Seq,
    SnapshotMeta,
    Term,
)

if TYPE_CHECKING:
    from random import Random

    from raft.config import RaftConfig
    from raft.messages import Message
    from raft.progress import LeaderState

# The width of a node's random initial ReadIndex request number; see PendingReads.
_REQUEST_NUMBER_BITS = 62


class PendingReads:
    """Linearizable reads in progress. See ``read_index.py`` for the protocol.

    Attributes:
        waiting: Local reads queued for the next round.
        waiting_peers: On a leader, the latest request number of each follower queued for the next
            round.
        in_round, in_round_peers: The reads and followers in the current round.
        heartbeat_round: On a leader, the current round, or 0.
        index: The commit index when that round started.
        request_number: The number of this node's latest request to a leader.
        request_ticks: The ticks since that request was sent.
        confirmed: Reads waiting for their index to be applied.
        confirmed_count: The number of those reads.
    """

    __slots__ = (
        "confirmed",
        "confirmed_count",
        "heartbeat_round",
        "in_round",
        "in_round_peers",
        "index",
        "request_number",
        "request_ticks",
        "waiting",
        "waiting_peers",
    )

    def __init__(self, first_request: int) -> None:
        self.waiting: list[int] = []
        self.waiting_peers: dict[NodeId, int] = {}
        self.in_round: list[int] = []
        self.in_round_peers: dict[NodeId, int] = {}
        self.heartbeat_round = 0
        self.index = Index(0)
        # Start at a random number, so that a delayed reply from before a restart cannot match a new
        # request and supply a stale index.
        self.request_number = first_request
        self.request_ticks = 0
        self.confirmed: deque[tuple[Index, list[int]]] = deque()
        self.confirmed_count = 0

    @property
    def count(self) -> int:
        """The number of local reads in progress."""
        return len(self.waiting) + len(self.in_round) + self.confirmed_count

    def begin(self) -> None:
        """Move all waiting reads into a new round."""
        self.in_round, self.waiting = self.waiting, []
        self.in_round_peers, self.waiting_peers = self.waiting_peers, {}

    def finish(self) -> tuple[list[int], dict[NodeId, int]]:
        """End the round and return its reads and followers."""
        contexts, peers = self.in_round, self.in_round_peers
        self.in_round, self.in_round_peers = [], {}
        self.heartbeat_round = 0
        return contexts, peers

    def forget(self) -> None:
        """Drop all unconfirmed reads."""
        self.heartbeat_round = 0
        for each in (self.in_round, self.waiting, self.in_round_peers, self.waiting_peers):
            each.clear()


class Core:
    """The complete state of a node. See Raft figure 2 for the term, vote and log.

    Attributes:
        messages: Messages that need not wait for the disk: a leader's appends, heartbeats and
            snapshots, and messages that promise nothing.
        messages_after_sync: Messages to send once all issued writes are durable.
        applying_index: The highest index issued for applying.
        pending_reads: Linearizable reads in progress.
        seq: The number of the latest ``Effects``.
        pending_snapshot: A snapshot issued for installation but not yet reported as installed.
        required_index: If the node is mute, the index that a snapshot must cover; otherwise 0.
        is_paused: Whether appends from a leader are dropped.
        votes: The votes received in this node's campaign.
        leadership: The leader state, or None in other roles.
        may_campaign_early: Whether the election timeout may be shortened, which is true until the
            first election since startup or since a leader was known. Otherwise a slow disk or
            flapping connections could make each campaign interrupt the previous one.
    """

    __slots__ = (
        "_last_hard_state",
        "_last_role",
        "accepted",
        "applied_index",
        "applying_index",
        "commit_index",
        "config",
        "durability",
        "election_elapsed",
        "election_timeout",
        "is_paused",
        "leader",
        "leadership",
        "log",
        "may_campaign_early",
        "membership",
        "messages",
        "messages_after_sync",
        "node_id",
        "pending_reads",
        "pending_snapshot",
        "reads",
        "reads_rejected",
        "rejected",
        "required_index",
        "rng",
        "role",
        "seq",
        "state_bytes",
        "term",
        "voted_for",
        "votes",
    )

    def __init__(
        self,
        config: RaftConfig,
        rng: Random,
        hard_state: HardState,
        snapshot: SnapshotMeta,
        entries: list[Entry],
        applied: Index,
        required_index: Index,
    ) -> None:
        if required_index:
            # Committed entries after the snapshot have been lost.
            hard_state = HardState(hard_state.term, hard_state.voted_for, snapshot.index)
            _check_mute(snapshot, entries, required_index)
        _check_storage(hard_state, snapshot, entries, applied)
        self.config = config
        self.rng = rng
        self.node_id = config.node_id
        self.term: Term = hard_state.term
        self.voted_for: NodeId = hard_state.voted_for
        self.role = Role.FOLLOWER
        self.leader: NodeId = NO_NODE
        self.log = Log(snapshot.index, snapshot.term, entries)
        self.commit_index: Index = max(hard_state.commit_index, applied)
        self.applied_index: Index = applied
        self.applying_index: Index = applied
        self.state_bytes: int | None = None
        self.pending_snapshot: SnapshotMeta | None = None
        self.required_index: Index = required_index
        self.durability = Durability(hard_state, self.log.last_index)
        self.membership = Membership(config.node_id, snapshot.index, snapshot.configuration)
        self.membership.adopt(entries)
        self.votes: dict[NodeId, bool] = {}
        self.leadership: LeaderState | None = None
        self.may_campaign_early = True
        self.is_paused = False
        self.pending_reads = PendingReads(rng.getrandbits(_REQUEST_NUMBER_BITS))
        self.seq = Seq(0)
        self._last_hard_state = HardState(self.term, self.voted_for, self.commit_index)
        self._last_role = RoleChange(self.role, self.term, self.leader)
        self._begin_effects()
        self.election_elapsed = 0
        self.election_timeout = 0
        self.reset_election_timer()

    def _begin_effects(self) -> None:
        self.messages: list[Message] = []
        self.messages_after_sync: list[Message] = []
        self.accepted: list[Accepted] = []
        self.rejected: list[Rejected] = []
        self.reads: list[Read] = []
        self.reads_rejected: list[ReadRejected] = []

    def reset_election_timer(self) -> None:
        """Choose a new random election timeout, so that split votes do not repeat (Raft §5.2)."""
        ticks = self.config.election_ticks
        self.election_elapsed = 0
        self.election_timeout = ticks + self.rng.randrange(ticks)

    def append(self, entries: list[Entry] | tuple[Entry, ...]) -> bool:
        """Append entries. Any configuration among them takes effect immediately (thesis §4.1).

        Returns:
            Whether the configuration changed.
        """
        self.log.append(entries)
        configurations = [entry for entry in entries if entry.kind is EntryKind.CONFIGURATION]
        return bool(configurations) and self.membership.adopt(configurations)

    def truncate_from(self, index: Index) -> None:
        """Remove the conflicting entries from ``index`` onward (Raft §5.3)."""
        assert index > self.commit_index, "I08: committed entries are never truncated"
        self.log.truncate_from(index)
        self.durability.cut(self.log.last_index, self.log.last_term)
        self.membership.cut(self.log.last_index)

    def active_configuration_is_committed(self) -> bool:
        """Return whether the active configuration is committed."""
        return self.membership.current_index <= self.commit_index

    @property
    def is_writing(self) -> bool:
        """Whether acknowledgments may be waiting for the disk."""
        durability = self.durability
        return bool(
            durability.writes
            or durability.handed_index != self.log.last_index
            or self.messages_after_sync
        )

    def send_promising_nothing(self, message: Message) -> None:
        """Send a message that reveals only this node's term, not its entries or vote.

        If the term and vote are durable, a crash cannot invalidate the message, so it need not wait
        for pending entries.
        """
        durability = self.durability
        if durability.term == self.term and durability.voted_for == self.voted_for:
            self.messages.append(message)
        else:
            self.messages_after_sync.append(message)

    def reject_reads(self, contexts: list[int], reason: RejectReason) -> None:
        """Reject the given reads."""
        self.reads_rejected.extend([ReadRejected(context, reason) for context in contexts])

    def abort_reads(self) -> None:
        """Reject all unconfirmed local and follower reads after a leader change."""
        reads = self.pending_reads
        self.reject_reads(reads.in_round + reads.waiting, RejectReason.LEADERSHIP_LOST)
        for peer, number in (*reads.in_round_peers.items(), *reads.waiting_peers.items()):
            self.messages_after_sync.append(
                ReadIndexReply(self.node_id, peer, self.term, number, Index(0), ok=False)
            )
        reads.forget()

    def trim_log(self, *, exactly: bool) -> None:
        """Drop applied entries beyond the tail limits (``RaftConfig.tail_*``).

        Unless ``exactly`` is set, small trims are deferred, because each one shifts the whole list.
        """
        config, log = self.config, self.log
        base = log.base_index
        keep = min(self.applied_index, self.durability.stable_index)
        if keep <= base:
            return
        tail_bytes = config.tail_bytes_max
        if self.state_bytes is not None:
            tail_bytes = min(tail_bytes, max(config.tail_bytes_min, self.state_bytes // 8))
        target = keep - config.tail_entries_max
        target = Index(max(target, log.oldest_within(keep, tail_bytes)))
        if self.leadership is not None and target > base:
            oldest = log.oldest_within(keep, max(config.tail_bytes_max, config.catch_up_bytes))
            target = max(min(target, self.leadership.hold_index()), oldest)
        if target > base and (
            exactly
            or target - base >= config.tail_entries_max // 8
            # A few entries can still be large.
            or log.bytes_between(base, target) >= tail_bytes // 8
        ):
            log.trim_to(target)
            self.membership.fold(target)

    def hand_out(self) -> Effects | None:
        """Return the accumulated effects, or None if there are none."""
        durability, last_state, last_role = self.durability, self._last_hard_state, self._last_role
        is_new_term = self.term != last_state.term
        is_new_vote = is_new_term or self.voted_for != last_state.voted_for
        is_new_role = (
            is_new_term or self.role is not last_role.role or self.leader != last_role.leader
        )
        must_persist = (
            is_new_vote
            or durability.handed_index != self.log.last_index
            or durability.snapshot is not None
        )
        committed = self._next_committed() if self.applying_index < self.commit_index else []
        if not (
            must_persist
            or committed
            or is_new_role
            or self.messages
            or self.messages_after_sync
            or self.accepted
            or self.reads
            or self.rejected
            or self.reads_rejected
        ):
            return None
        self.seq = Seq(self.seq + 1)
        if is_new_role:
            self._last_role = RoleChange(self.role, self.term, self.leader)
        hard_state, snapshot, entries = (
            self._begin_write(is_new_vote=is_new_vote) if must_persist else (None, None, [])
        )
        effects = Effects(
            self.seq,
            hard_state,
            entries,
            snapshot,
            self.messages,
            self.messages_after_sync,
            committed,
            self.accepted,
            self.rejected,
            self.reads,
            self.reads_rejected,
            self._last_role if is_new_role else None,
            must_persist=must_persist,
            # Appends and committed entries are returned in batches.
            is_last=snapshot is None
            and self.applying_index == self.commit_index
            and not (self.leadership is not None and self.leadership.unsent),
        )
        self._begin_effects()
        return effects

    def _begin_write(
        self, *, is_new_vote: bool
    ) -> tuple[HardState | None, SnapshotMeta | None, list[Entry]]:
        """Start a write and return its hard state, snapshot and entries."""
        durability, hard_state = self.durability, None
        entries = durability.hand_out(self.log)
        snapshot, durability.snapshot = durability.snapshot, None
        if is_new_vote or self.commit_index != self._last_hard_state.commit_index:
            # A commit index change alone never triggers a write.
            hard_state = HardState(self.term, self.voted_for, self.commit_index)
            self._last_hard_state = hard_state
        durability.begin(self.seq, hard_state, entries, snapshot)
        return hard_state, snapshot, entries

    def _next_committed(self) -> list[Entry]:
        """Return the next committed entries to apply, within ``committed_bytes_max``.

        Requires ``applying_index < commit_index``.
        """
        if self.pending_snapshot is not None:
            return []
        first = Index(self.applying_index + 1)
        log = self.log
        room = self.config.committed_bytes_max
        if self.applying_index > self.applied_index:
            room -= log.bytes_between(self.applied_index, self.applying_index)
            if log.bytes_between(self.applying_index, first) > room:
                return []
        entries = log.slice_bytes(first, self.commit_index, room)
        self.applying_index = entries[-1].index
        return entries


def _check_mute(snapshot: SnapshotMeta, entries: list[Entry], required_index: Index) -> None:
    if entries or snapshot.index >= required_index:
        raise StorageError(
            f"a node that needs a snapshot at {required_index} must start below it with no "
            f"entries, not at {snapshot.index} with {len(entries)} entries"
        )


def _check_storage(
    hard_state: HardState, snapshot: SnapshotMeta, entries: list[Entry], applied: Index
) -> None:
    index, term = snapshot.index, snapshot.term
    for entry in entries:
        if entry.index != index + 1 or entry.term < term:
            raise StorageError(
                f"entry ({entry.index}, term {entry.term}) cannot follow ({index}, term {term})"
            )
        index, term = entry.index, entry.term
    if hard_state.term < term:
        raise StorageError(
            f"the log reaches term {term}, but the hard state has term {hard_state.term}"
        )
    if hard_state.commit_index > index:
        raise StorageError(
            f"entries up to {hard_state.commit_index} were committed, but the log ends at {index}"
        )
    if not snapshot.index <= applied <= index:
        raise StorageError(f"applied {applied} is not between {snapshot.index} and {index}")
