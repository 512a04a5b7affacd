"""Log replication from the leader (Raft §5.3, §7) with flow control (thesis §10.2.1)."""

from raft.errors import PeerError
from raft.events import AnnounceCommit, PeerUnreachable, SnapshotSent
from raft.leader import (
    advance_commit,
    append_up_to,
    broadcast_heartbeat,
    continue_transfer,
)
from raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
)
from raft.progress import UNSENT, LeaderState, Progress, ProgressState
from raft.state import Core
from raft.types import NO_NODE, Entry, Index, Term

# Election timeouts to wait for a follower to report an installed snapshot before probing it.
_SNAPSHOT_INSTALL_TIMEOUTS = 4


type _Batch = tuple[Term | None, tuple[Entry, ...], int]
"""The preceding term (None if trimmed), the entries, and their size in bytes."""


def fill(core: Core, leadership: LeaderState) -> None:
    """Build the pending messages: at most one batched append per follower."""
    leadership.unsent = leadership.unannounced = False
    batches: dict[Index, _Batch] = {}
    last, config = core.log.last_index, core.config
    for follower in leadership.progress.values():
        if follower.state is ProgressState.REPLICATE:
            if follower.next > last or follower.window_full(
                config.inflight_appends_max, config.inflight_bytes_max
            ):
                _announce_or_defer(core, leadership, follower)
                continue
        elif follower.state is ProgressState.SNAPSHOT or follower.paused:
            continue
        _send_append(core, leadership, follower, batches)


def _send_append(
    core: Core, leadership: LeaderState, follower: Progress, batches: dict[Index, _Batch]
) -> None:
    prev = Index(follower.next - 1)
    batch = batches.get(prev)
    if batch is None:
        batch = batches[prev] = _batch_after(core, prev)
    prev_term, entries, size_bytes = batch
    if prev_term is None:
        _send_snapshot(core, follower)
        return
    core.messages.append(
        AppendEntries(
            core.node_id, follower.node_id, core.term, prev, prev_term, core.commit_index, entries
        )
    )
    end = Index(prev + len(entries))
    follower.sent_commit = min(core.commit_index, end)
    if follower.state is ProgressState.PROBE:
        follower.paused = True
    elif entries:
        follower.sent(end, size_bytes, leadership.heartbeat_round)
        if end < core.log.last_index:
            leadership.unsent = True


def _batch_after(core: Core, prev: Index) -> _Batch:
    log = core.log
    prev_term = log.term_at(prev)
    if prev_term is None or prev == log.last_index:
        return prev_term, (), 0
    entries = log.slice_bytes(Index(prev + 1), log.last_index, core.config.append_bytes_max)
    return prev_term, tuple(entries), sum([len(entry.encoded) for entry in entries])


def _announce_or_defer(core: Core, leadership: LeaderState, follower: Progress) -> None:
    """Send the commit index now if the follower's clients need it, or defer it to the next append
    or ``on_announce_commit``.
    """
    if follower.sent_commit < follower.awaited:
        _send_commit(core, follower)
    elif follower.sent_commit < follower.committed(core.commit_index):
        leadership.unannounced = True


def on_announce_commit(core: Core, _event: AnnounceCommit) -> None:
    """Send the commit index on its own, because no append has carried it."""
    leadership = core.leadership
    if leadership is None or not leadership.unannounced:
        return
    leadership.unannounced = False
    for follower in leadership.progress.values():
        if follower.state is ProgressState.REPLICATE:
            _send_commit(core, follower)


def _send_commit(core: Core, follower: Progress) -> None:
    """Send the commit index in a round-0 heartbeat.

    It needs no reply: if it is lost, the next heartbeat repeats the index.
    """
    index = follower.committed(core.commit_index)
    if index > follower.sent_commit:
        follower.sent_commit = index
        core.messages.append(Heartbeat(core.node_id, follower.node_id, core.term, index, 0))


def _send_snapshot(core: Core, follower: Progress) -> None:
    # Do not repeatedly build snapshots for an unresponsive follower.
    if not follower.active and not follower.was_active:
        follower.paused = True
        return
    # Any snapshot that the driver sends is at or after the current log base.
    follower.become_snapshot(core.log.base_index)
    core.messages.append(InstallSnapshot(core.node_id, follower.node_id, core.term))


def on_append_reply(core: Core, message: AppendEntriesReply) -> None:
    """Handle a follower's acceptance or rejection of an append.

    Raises:
        PeerError: The follower acknowledged an index beyond the leader's log.
    """
    leadership = core.leadership
    if leadership is None:
        return
    follower = leadership.progress.get(message.sender)
    if follower is None:
        return
    follower.active = True
    if message.accepted:
        _on_accepted(core, leadership, follower, message.match_index)
        return
    if message.required_index:
        _on_mute(core, leadership, follower, message.required_index)
        return
    retry_from = message.conflict_index
    log = core.log
    # Entries with a newer term than the follower's cannot match, so skip them all.
    retry_from = min(retry_from, log.last_index)
    while (term := log.term_at(retry_from)) is not None and term > message.conflict_term:
        retry_from = Index(retry_from - 1)
    if follower.rejected(message.prev_index, retry_from):
        leadership.unsent = True


def _on_accepted(core: Core, leadership: LeaderState, follower: Progress, match: Index) -> None:
    if match > core.log.last_index:
        raise PeerError(
            f"node {follower.node_id} acknowledged entry {match}, but the log ends at"
            f" {core.log.last_index}"
        )
    if match < follower.match:
        return
    advanced = match > follower.match or follower.required_index > 0
    follower.acknowledged(match)
    if follower.state is ProgressState.PROBE or (
        follower.state is ProgressState.SNAPSHOT and match >= core.log.base_index
    ):
        follower.become_replicate()
    if advanced:
        advance_commit(core, leadership)
        continue_transfer(core)
    if follower.next <= core.log.last_index or follower.sent_commit < follower.awaited:
        leadership.unsent = True
    elif follower.sent_commit < core.commit_index:
        leadership.unannounced = True


def _on_mute(core: Core, leadership: LeaderState, follower: Progress, required: Index) -> None:
    """Handle a mute follower's request for a snapshot that covers ``required``.

    The follower repeats the request on every heartbeat, so no retry state is needed.
    """
    follower.required_index = required
    if follower.state is ProgressState.SNAPSHOT:
        _await_installation(core, leadership, follower)
        return
    follower.become_probe(Index(follower.match + 1))
    # A mute follower can only use a snapshot.
    follower.paused = True
    if core.log.last_index < required:
        append_up_to(core, leadership, required)
    elif core.applied_index >= required:
        _send_snapshot(core, follower)


def on_heartbeat_reply(core: Core, message: HeartbeatReply) -> None:
    """Record a heartbeat reply and detect lost appends."""
    leadership = core.leadership
    if leadership is None:
        return
    follower = leadership.progress.get(message.sender)
    if follower is None:
        return
    follower.active = True
    number = message.read_round
    if number > leadership.heartbeat_round:
        raise PeerError(f"node {message.sender} replied to unsent heartbeat {number}")
    if number > follower.acked_round:
        leadership.record_ack(follower, number, core.membership.current)
    if not message.is_writing:
        _resume(core, leadership, follower, number)


def _resume(core: Core, leadership: LeaderState, follower: Progress, number: int) -> None:
    """Resume stalled replication to a follower that is alive and not writing."""
    if follower.state is ProgressState.PROBE:
        follower.paused = False
        leadership.unsent = True
    elif follower.state is ProgressState.REPLICATE:
        if follower.lost(number):
            follower.become_probe(Index(follower.match + 1))
            leadership.unsent = True
        elif follower.match < core.log.last_index and not follower.inflight:
            leadership.unsent = True
    else:
        _await_installation(core, leadership, follower)


def _await_installation(core: Core, leadership: LeaderState, follower: Progress) -> None:
    if follower.snapshot_index != UNSENT:
        timeout = _SNAPSHOT_INSTALL_TIMEOUTS * core.config.election_ticks
        if leadership.ticks - follower.snapshot_tick >= timeout:
            _probe_after_snapshot(leadership, follower)


def _probe_after_snapshot(leadership: LeaderState, follower: Progress) -> None:
    follower.become_probe(Index(max(follower.match, follower.snapshot_index) + 1))
    leadership.unsent = True


def on_snapshot_sent(core: Core, event: SnapshotSent) -> None:
    """Handle the end of a transfer. An ``AppendEntriesReply`` confirms the installation.

    Nothing is sent until then, because a probe would be rejected and trigger another snapshot.
    """
    leadership = core.leadership
    follower = leadership.progress.get(event.node_id) if leadership is not None else None
    if leadership is None or follower is None or follower.state is not ProgressState.SNAPSHOT:
        return
    if event.ok:
        follower.snapshot_index = min(event.index, core.log.last_index)
        follower.snapshot_tick = leadership.ticks
    else:
        follower.become_probe(Index(follower.match + 1))
        # Retry on the next heartbeat reply, to avoid a tight loop.
        follower.paused = True


def on_peer_unreachable(core: Core, leadership: LeaderState, event: PeerUnreachable) -> None:
    """Fall back to probing, since in-flight appends or a snapshot confirmation may be lost."""
    follower = leadership.progress.get(event.node_id)
    if follower is None:
        return
    if event.node_id == leadership.quickest:
        leadership.quickest = NO_NODE
        if core.pending_reads.heartbeat_round:
            # The read round went only to this follower, and would stall until the next heartbeat.
            broadcast_heartbeat(core, leadership)
    if follower.state is ProgressState.REPLICATE:
        follower.become_probe(Index(follower.match + 1))
        leadership.unsent = True
    elif follower.state is ProgressState.SNAPSHOT and follower.snapshot_index != UNSENT:
        _probe_after_snapshot(leadership, follower)
