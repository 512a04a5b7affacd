"""Tracks the log that is actually durable on each disk, independently of the product.

A batch is decoded once its I/O job has run *and* the disk has synced everything that the job wrote.
A premature acknowledgment is therefore detected immediately, without a crash.
"""

from functools import partial
from typing import TYPE_CHECKING, Any

from raft.messages import AppendEntriesReply, HeartbeatReply, RequestVote, RequestVoteReply
from raft.types import Entry, HardState, Index, SnapshotMeta
from tests.sim.observer import NodeChecker, Proxy, violation_by
from tests.support.memory_disk import append_and_sync
from wal.format import Mark, decode_records

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from raft.effects import Effects
    from raft.messages import Message
    from tests.sim.world import World
    from tests.support.host import Host
    from wal.interfaces import File
    from wal.write_queue import Outgoing

LOG = ".wal"


class Durable:
    """The synced part of one machine's log.

    Attributes:
        hard_state: The latest hard state.
        mark: The index and term of the latest snapshot mark, which covers all earlier entries.
        terms: The term of each stored entry, by index.
        vouched: The log before the disk was damaged, kept while the member is mute. A mute member
            grants no votes, so its earlier acknowledgments still count (I18).
    """

    def __init__(self, hard_state: HardState, mark: tuple[int, int], entries: list[Entry]) -> None:
        self.hard_state = hard_state
        self.mark = mark
        self.terms: dict[int, int] = {}
        self.vouched: Durable | None = None
        self.append(entries)

    @property
    def last_index(self) -> int:
        """The index of the last entry."""
        return max(self.mark[0], next(reversed(self.terms), 0))

    def holds(self, index: int, term: int) -> bool:
        """Return whether the entry is stored or covered by a snapshot."""
        return index <= self.mark[0] or self.terms.get(index) == term

    def term_at(self, index: int) -> int:
        """Return the term of a stored entry or of the snapshot mark, otherwise 0."""
        return self.mark[1] if index == self.mark[0] else self.terms.get(index, 0)

    def counts_for(self, index: int, term: int) -> bool:
        """Return whether a leader may count this machine as holding an entry."""
        return self.holds(index, term) or (
            self.vouched is not None and self.vouched.counts_for(index, term)
        )

    def append(self, entries: list[Entry]) -> None:
        """Append entries, truncating the log at the first term conflict."""
        for entry in entries:
            if self.terms.get(entry.index, entry.term) != entry.term:
                self.terms = {i: term for i, term in self.terms.items() if i < entry.index}
            self.terms[entry.index] = entry.term

    def set_mark(self, meta: SnapshotMeta, *, log_kept: bool) -> None:
        """Record a snapshot mark."""
        if meta.index <= self.mark[0]:
            return
        self.mark = meta.index, meta.term
        if not log_kept:
            self.terms.clear()
        if self.vouched is not None and meta.index >= self.vouched.last_index:
            self.vouched = None


class DiskTruth(NodeChecker):
    """Tracks each member's durable state in ``of``, and checks that it survives restarts."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.of: dict[int, Durable] = {}

    def on_start(self, host: Host) -> None:
        """Check the recovered state and take it as durable."""
        core = host.node.driver.raft._core
        log = core.log
        durable = Durable(
            HardState(core.term, core.voted_for, core.commit_index),
            (log.base_index, log.base_term),
            log.slice(Index(log.base_index + 1), log.last_index),
        )
        if core.required_index and host.number not in self.world.machines.hurt:
            text = f"must rebuild up to {core.required_index}, but its disk was not damaged"
            raise violation_by(host, "recovery", text)
        before = self.of.get(host.member_id)
        if before is not None and host.member_id not in self.world.machines.forgotten:
            if core.required_index:
                # The member knows that it lost entries, and stays mute until it has them again.
                _check_vote(host, before.hard_state, durable.hard_state)
                durable.vouched = before
            else:
                _check_recovered(host, before, durable)
        self.of[host.member_id] = durable
        self._follow(host, durable)

    def on_effects(self, host: Host, effects: Effects) -> None:
        """Record the mark of a snapshot that replaces a corrupt one; it is already durable."""
        meta = effects.snapshot
        if meta is not None and meta.index <= host.node.wal.mark_durable_index:
            self.of[host.member_id].set_mark(meta, log_kept=False)

    def on_send(self, host: Host, message: Message) -> None:
        """Check that a member that lost its disk never votes or acknowledges under its old ID."""
        match message:
            case RequestVote(pre_vote=False) | RequestVoteReply(granted=True, pre_vote=False):
                action = "votes"
            case AppendEntriesReply(accepted=True) | HeartbeatReply():
                action = "acknowledges"
            case _:
                return
        machines = self.world.machines
        machines.promised.add(host.member_id)
        if host.member_id in machines.forgotten:
            text = f"lost its disk but {action} under its old ID: {message}"
            raise violation_by(host, "durability", text)

    def _follow(self, host: Host, durable: Durable) -> None:
        """Track the writes that the log's I/O thread makes durable."""
        wal, disk = host.node.wal, host.disk
        lane: Any = wal._lane

        def submit(job: Callable[[], Any], done: Callable[[Any], None]) -> None:
            batch: Outgoing | None = wal._writing

            def followed() -> Any:
                syncs, before = disk.syncs, disk.dirty(LOG)
                result = job()
                # Syncing one file does not sync another, and the job may have started a new
                # segment.
                left = [path for path in disk.dirty(LOG) if path not in before]
                if batch is not None and disk.syncs > syncs and not left:
                    _record_batch(durable, batch)
                return result

            lane.submit(followed, done)

        def write_and_sync(
            file: File, parts: Sequence[bytes], offset: int, done: Callable[[Any], None]
        ) -> None:
            submit(partial(append_and_sync, file, parts, offset), done)

        followed_lane: Any = Proxy(lane, submit=submit, write_and_sync=write_and_sync)
        wal._lane = followed_lane


def _check_vote(host: Host, old: HardState, new: HardState) -> None:
    """Check that the term and vote survived, whatever else was lost."""
    if new.term < old.term:
        text = f"had term {old.term} on its disk, but restarted with {new.term}"
        raise violation_by(host, "monotonic state", text)
    if new.term == old.term and old.voted_for not in (0, new.voted_for):
        text = f"had voted for {old.voted_for:x} in {old.term}, restarted with {new.voted_for:x}"
        raise violation_by(host, "one vote a term", text)


def _check_recovered(host: Host, before: Durable, after: Durable) -> None:
    """Check that at least the synced state survived."""
    _check_vote(host, before.hard_state, after.hard_state)
    old, new = before.hard_state.commit_index, after.hard_state.commit_index
    if new < old:
        text = f"had commit index {old} on its disk, but restarted with {new}"
        raise violation_by(host, "monotonic state", text)
    for index, term in before.terms.items():
        if after.holds(index, term):
            continue
        # A newer leader's entries or snapshot may have replaced it before the sync was observed.
        newest = after.term_at(min(index, after.last_index))
        if newest <= term:
            text = f"had {index} of term {term} on its disk, but restarted with {newest} there"
            raise violation_by(host, "durability", text)


def _record_batch(durable: Durable, batch: Outgoing) -> None:
    for record in decode_records(b"".join(batch.parts)):
        if isinstance(record, list):
            durable.append(record)
        elif isinstance(record, HardState):
            durable.hard_state = record
        elif isinstance(record, Mark):
            durable.set_mark(record.meta, log_kept=record.log_kept)
