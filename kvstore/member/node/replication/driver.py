"""Runs a member's Raft node on the event loop.

The driver handles everything from one loop iteration together: requests, peer messages, completed
syncs and ticks. The puts of 64 clients therefore cost one AppendEntries per follower, one sync and
one round of acknowledgments. Each iteration (``_iterate``) has three steps:

1. Step Raft with each event, then with the proposals and reads that are due (``batching.py``).
2. Carry out the effects in the order defined in ``raft/effects.py``: peer messages, the log write,
   and then the messages that must wait for the sync.
3. Apply the committed entries, which responds to the waiting requests.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from kvstore.member.node.formatting import named
from kvstore.member.node.replication.batching import ProposalBatches
from kvstore.member.node.replication.commit_notification import CommitNotification
from kvstore.member.node.replication.elections import Elections
from kvstore.member.node.replication.latency_trace import EntryTimes
from kvstore.member.node.replication.rtt import RoundTrips
from raft.errors import CodecError, PeerError
from raft.events import (
    Applied,
    Event,
    PeerReachable,
    PeerUnreachable,
    Persisted,
    Propose,
    ReadIndex,
    Receive,
    Tick,
)
from raft.events import SnapshotInstalled as SnapshotInstalledEvent
from raft.messages import (
    ForwardProposals,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    TimeoutNow,
)
from raft.types import NO_NODE, EntryKind, Index, NodeId, Proposal, Role, Seq, SnapshotMeta, Term

if TYPE_CHECKING:
    from kvstore.member.node.replication.applier import Applier
    from kvstore.member.node.replication.command_times import CommandTimes
    from kvstore.member.node.replication.proposals import Proposals
    from kvstore.member.node.replication.reads import Reads
    from kvstore.member.node.transport.peers import Peers
    from raft.effects import Effects, RoleChange
    from raft.node import RaftNode
    from wal.wal import Wal

log = logging.getLogger("kvstore.raft")

WARNING_SECONDS = 10.0
"""The minimum interval between warnings about peer protocol errors."""
PADDING_ENTRIES_MAX = 1000
_NO_OP = Proposal(0, b"", EntryKind.NOOP)


class Driver:
    """Runs one member's Raft node.

    Call ``wire`` before ``start``. The other components need the driver's ``wake``, so they cannot
    be passed to the constructor.

    Args:
        on_fatal: Called once with the error when the member must stop.
        round_trips: Measures heartbeat round trips.
        times: Records when entries are written, synced and committed.

    Attributes:
        role: This member's role as of the last iteration.
        leader: The leader of this term, or ``NO_NODE``.
        is_out_of_space: Whether this member suspended replication because its disk is full. It then
            rejects clients, because it applies no new entries.
        may_found: Whether a member without a term or entries may campaign. Until then, Raft gets no
            ticks. The member still votes, and follows a leader.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        raft: RaftNode,
        tick_seconds: float,
        on_fatal: Callable[[BaseException], None],
        round_trips: RoundTrips,
        times: EntryTimes,
    ) -> None:
        self._loop = loop
        self.raft = raft
        self._tick_seconds = tick_seconds
        self._on_fatal = on_fatal
        self._events: list[Event] = []
        self._ignored: set[type[Message]] = {InstallSnapshot}
        """Message types to drop. A snapshot may come only from the local snapshot receiver."""
        self._scheduled = False
        self._stopped = False
        self._timer: asyncio.TimerHandle | None = None
        self._durable_seq = Seq(0)
        self._queued_seq = Seq(0)
        self._held: deque[tuple[Seq, list[Message]]] = deque()
        """Messages held until the write with the given sequence number is durable."""
        self._reported_applied = raft.applied_index
        self._on_tick: list[Callable[[float], None]] = []
        self._on_role: list[Callable[[RoleChange], None]] = []
        self.role = Role.FOLLOWER
        self.leader = NO_NODE
        self._term = 0
        self._leaderless_at = 0.0
        self.is_out_of_space = False
        self.may_found = True
        self.round_trips = round_trips
        self.times = times
        self._commit_notification = CommitNotification(loop, raft, self.step)
        self.elections = Elections(loop.time)
        self.leader_changes_total = 0
        self.iterations_total = 0
        self.slow_ticks_total = 0
        self.peer_errors_total = 0
        self._next_warning = 0.0

    def wire(
        self,
        *,
        wal: Wal,
        peers: Peers,
        applier: Applier,
        proposals: Proposals,
        reads: Reads,
        command_times: CommandTimes,
        send_snapshot: Callable[[NodeId, Term], None],
        install_snapshot: Callable[[SnapshotMeta], None],
    ) -> None:
        """Connect the driver to the other components."""
        self._wal = wal
        wal.on_persisted = self.persisted
        self._peers = peers
        self.applier = applier
        self._proposals = proposals
        self._batches = ProposalBatches(
            self._loop, self.raft, proposals, reads, self.round_trips, self.wake
        )
        self._reads = reads
        self._command_times = command_times
        self._send_snapshot = send_snapshot
        self._install_snapshot = install_snapshot

    def on_tick(self, callback: Callable[[float], None]) -> None:
        """Register a callback that receives the loop's time at every tick."""
        self._on_tick.append(callback)

    def on_role(self, callback: Callable[[RoleChange], None]) -> None:
        """Register a callback for changes of role, term or leader."""
        self._on_role.append(callback)

    def start(self) -> None:
        """Start ticking."""
        self._timer = self._loop.call_later(self._tick_seconds, self._tick, self._loop.time())
        self.wake()

    def decline_transfers(self) -> None:
        """Ignore leadership transfers from now on. The member still votes and campaigns."""
        self._ignored.add(TimeoutNow)

    def stop(self) -> None:
        """Stop processing events."""
        self._stopped = True
        self._commit_notification.stop()
        self._batches.stop()
        if self._timer is not None:
            self._timer.cancel()

    @property
    def queued_seq(self) -> Seq:
        """The sequence number of the last write submitted to the log."""
        return self._queued_seq

    # --- events -----------------------------------------------------------------------------------

    def wake(self) -> None:
        """Schedule processing for the next loop iteration."""
        if not self._scheduled and not self._stopped:
            self._scheduled = True
            self._loop.call_soon(self._iterate)

    def step(self, event: Event) -> None:
        """Queue an event for Raft."""
        self._events.append(event)
        self.wake()

    def pad_log(self, index: int) -> None:
        """On a leader with an idle log, append a batch of no-ops toward ``index``."""
        raft = self.raft
        if raft.role is Role.LEADER and raft.commit_index == raft.last_index:
            # Step immediately: after losing leadership, Raft would forward them as commands.
            raft.step(Propose([_NO_OP] * min(index - raft.last_index, PADDING_ENTRIES_MAX)))
            self.wake()

    def receive(self, message: Message) -> None:
        """Handle a message from a peer."""
        if type(message) is HeartbeatReply:
            self.round_trips.end(message)
        if type(message) is ForwardProposals:
            self._batches.receive(message)
        elif type(message) not in self._ignored:
            self.step(Receive(message))

    def unreachable(self, member: int) -> None:
        """Report that frames to a member may have been lost."""
        if member == self.leader:
            self._expect_leader()
        self.step(PeerUnreachable(NodeId(member)))

    def _expect_leader(self) -> None:
        """Let clients wait for a leader for one election timeout."""
        self._leaderless_at = self._loop.time() + self.raft.election_ticks * self._tick_seconds

    def reachable(self, member: int) -> None:
        """Report that a member is linked."""
        self.step(PeerReachable(NodeId(member)))

    @property
    def is_leaderless(self) -> bool:
        """Whether to report to clients that there is no leader.

        A follower forgets its leader as soon as their link breaks, even briefly, and every member
        does so during a handover. Clients see this only after an election timeout, as if the leader
        had gone silent.
        """
        return self.leader == NO_NODE and self._loop.time() >= self._leaderless_at

    def persisted(self, seq: Seq) -> None:
        """Release the messages that waited for the log to be durable up to ``seq``.

        Raft is notified in the next iteration, which is scheduled only if Raft is waiting for the
        disk.
        """
        self._durable_seq = seq
        self.times.synced.append((seq, self._wal.synced_at))
        held = self._held
        send = self._peers.send
        while held and held[0][0] <= seq:
            for message in held.popleft()[1]:
                send(message)
        self._events.append(Persisted(seq))
        if self.raft.awaits_disk:
            self.wake()

    def _tick(self, due: float) -> None:
        now = self._loop.time()
        interval = self._tick_seconds
        if now - due > 2 * interval:
            # The process or machine stalled. Skip the missed ticks, because a burst would look like
            # a silent leader.
            self.slow_ticks_total += 1
            log.warning("the event loop stalled for %.0f ms", (now - due - interval) * 1000)
            due = now
        due += interval
        self._timer = self._loop.call_later(max(0.0, due + interval - now), self._tick, due)
        if self.may_found or self.raft.term or self.raft.last_index:
            self._events.append(Tick())
        try:
            self._batches.tick()
            self._command_times.tick()
            self._proposals.tick(now)
            self._reads.tick(now)
            for callback in self._on_tick:
                callback(now)
        except Exception as error:  # noqa: BLE001
            # If ticks stopped, the member would run on without expiring leases or requests.
            self.stop()
            self._on_fatal(error)
        self.wake()

    # --- one iteration ----------------------------------------------------------------------------

    def _iterate(self) -> None:
        self._scheduled = False
        if self._stopped:
            return
        self.iterations_total += 1
        try:
            self._step_all()
            self._drain()
            self._apply()
            if self._reads.early:
                self._reads.confirm_early(self.raft.confirmed_context)
            if self.raft.has_unannounced_commit:
                self._commit_notification.schedule()
            self._batches.on_outcomes()
        except Exception as error:  # noqa: BLE001
            # After any exception the state cannot be trusted, so the member must stop.
            self.stop()
            self._on_fatal(error)

    def _step_all(self) -> None:
        """Step Raft with all events, and with the proposals and reads that are due."""
        if self._events:
            events, self._events = self._events, []
            self._step_each(events)
        self._propose()
        if self._reads.unsent:
            context = self._reads.take_context()
            if context is not None:
                self.raft.step(ReadIndex(context))

    def _propose(self) -> None:
        """Step Raft with the proposals that are due. A leader bounds their times first."""
        leads, command_times = self.raft.role is Role.LEADER, self._command_times
        if leads and not command_times.is_ready:
            return
        forwarded, proposals = self._batches.take()
        if forwarded:
            if leads:
                forwarded = [command_times.bound_forwarded(message) for message in forwarded]
            self._step_each([Receive(message) for message in forwarded])
        if proposals:
            self.raft.step(Propose(command_times.bound(proposals) if leads else proposals))

    def _step_each(self, events: list[Event]) -> None:
        step = self.raft.step
        for event in events:
            try:
                step(event)
            except (PeerError, CodecError) as error:
                # A peer's message must not stop this member. Raft rejected it before changing any
                # state.
                self._log_peer_error(error)

    def _log_peer_error(self, error: Exception) -> None:
        """Log a peer's protocol error, with rate limiting."""
        self.peer_errors_total += 1
        now = self._loop.time()
        if now >= self._next_warning:
            self._next_warning = now + WARNING_SECONDS
            log.warning("protocol violation by a peer: %s", error)

    def _drain(self) -> None:
        """Carry out all pending Raft effects."""
        take = self.raft.take_effects
        while (effects := take()) is not None:
            self._carry_out(effects)
            if effects.is_last:
                return

    def _carry_out(self, effects: Effects) -> None:
        send = self._peers.send
        for message in effects.messages:
            if type(message) is InstallSnapshot:
                self._send_snapshot(message.receiver, message.term)
                continue
            if type(message) is Heartbeat:
                self.round_trips.begin(message)
            send(message)
        if effects.must_persist:
            self._queued_seq = effects.seq
            entries = effects.entries
            wal = self._wal
            was_idle = wal.write_started is None
            wal.persist(effects.seq, effects.hard_state, entries, effects.snapshot)
            if entries:
                # Reuse the log's clock reading, unless it is still busy with an earlier write.
                at = (was_idle and wal.write_started) or self.times.clock()
                note = (entries[0].index, entries[-1].index, effects.seq, at)
                self.times.written.append(note)
        if effects.messages_after_sync:
            if self._queued_seq <= self._durable_seq:
                for message in effects.messages_after_sync:
                    send(message)
            else:
                self._held.append((self._queued_seq, effects.messages_after_sync))
        if effects.role_change is not None:
            self._change_role(effects.role_change)
        if effects.rejected:
            for rejected in effects.rejected:
                self._proposals.reject(rejected)
        if effects.snapshot is not None:
            self._install(effects.snapshot)
        if effects.committed:
            self.applier.enqueue(effects.committed)
        if effects.reads:
            for read in effects.reads:
                self._reads.confirm(read.context)
        for read_rejected in effects.reads_rejected:
            self._reads.reject(read_rejected.context)

    def _install(self, meta: SnapshotMeta) -> None:
        self._install_snapshot(meta)
        self._reported_applied = meta.index
        self.raft.step(SnapshotInstalledEvent(meta))

    def _apply(self) -> None:
        applier = self.applier
        if len(applier):
            applier.run()
        applied = applier.machine.applied_index
        if applied > self._reported_applied:
            self._reported_applied = Index(applied)
            raft = self.raft
            raft.step(Applied(Index(applied), applier.machine.store.size_bytes))
            if self._reads or applied < raft.commit_index:
                # Complete the reads that waited for this index in the same iteration, and fetch the
                # next committed entries.
                self._drain()
                if applier:
                    self.wake()

    def _change_role(self, change: RoleChange) -> None:
        if change.leader != self.leader:
            if change.leader != NO_NODE:
                self.leader_changes_total += 1
            if change.leader == NO_NODE:
                if change.term > self._term:
                    self._expect_leader()
                log.warning("term %d: no leader", change.term)
            else:
                name = named(self.applier.machine.roster, change.leader)
                log.info("term %d: leader is %s", change.term, name)
        self.elections.on_leader(change.leader, change.term)
        self.role, self._term = change.role, change.term
        self.round_trips.forget()
        self.leader = change.leader
        self._proposals.on_leader(known=change.leader != NO_NODE, here=change.role == Role.LEADER)
        for callback in self._on_role:
            callback(change)
