"""Takes, sends, installs and prunes snapshots.

A snapshot is taken when the log has grown or the state has shrunk, and is sent to followers that
fall behind the log.

Taking a snapshot blocks the event loop for half a millisecond at a time: the revision log's prefix
is immutable, so a state captured in one step can be written out while writes continue. The file
becomes usable only when its mark is durable in the log, after all the entries that it covers.
"""

import asyncio
import logging
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

from kvstore.errors import ErrorKind, StateError
from kvstore.member.node.replication.applier import Applier
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.sliced_task import PAUSE_SECONDS, in_lane, run_sliced
from kvstore.member.node.snapshots.schedule import has_grown, has_shrunk
from kvstore.member.node.snapshots.sink import ReceivedSnapshot
from kvstore.member.node.snapshots.stats import Transfers
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.interfaces import (
    Network,
    NetworkError,
    SnapshotOffer,
    SnapshotSink,
)
from kvstore.store.apply import Capture, SnapshotLoader, StateMachine
from kvstore.store.mvcc.divergence import diverging_revision
from kvstore.util.time_slicing import Budget
from kvstore.waiting import wait_done
from raft.errors import LogConflictError
from raft.events import LogCompacted, Receive, SnapshotSent
from raft.messages import InstallSnapshot
from raft.types import Index, NodeId, SnapshotMeta, Term
from wal.encryption import Keyring
from wal.errors import DiskFullError, WalError
from wal.interfaces import Disk, Lane
from wal.snapshot_file import (
    SnapshotFile,
    SnapshotReader,
    SnapshotWriter,
    prune,
    quarantine_snapshot,
    remove_snapshot,
)
from wal.snapshot_transfer import open_to_send
from wal.wal import Wal

log = logging.getLogger("kvstore.snapshot")

RETRY_SECONDS = 1.0
"""The delay after a failure to take or send a snapshot, to avoid a busy loop."""
REPLICA_RETRY_SECONDS_MAX = 60.0
"""The delay doubles up to this for a replica, so that a broken one costs the leader little."""
WRITE_BYTES = 256 * 1024
WRITE_CHUNKS_MAX = 256
"""The limits on a single write to the snapshot file."""
CHUNKS_PER_SLICE = 4
"""Chunks read per slice (0.5 ms). Only one is read under write load, unless a caller is waiting."""
FILES_KEPT = 2
"""The previous snapshot and the log after it are a fallback in case the newest one is corrupt."""
ROOM_BYTES = 16 * 1024 * 1024
"""The space that the log needs until the next snapshot, in addition to two snapshots."""
ROOM_RETRY_SECONDS = 5.0
"""How often a member with a full disk rechecks it and takes a snapshot to shrink the log."""
MEMORY_RETRY_SECONDS = 60.0
"""How long offers are rejected after a snapshot did not fit in memory."""
_NO_MEMORY = (
    "the snapshot does not fit in memory next to this member's outdated state; raise its memory "
    "limit, or replace it with an empty member"
)


class SnapshotManager:
    """Manages one member's snapshots.

    Args:
        snapshot_count: The number of commands between snapshots, or 0 (see ``schedule.py``).
        new_loader: Creates a loader for a received snapshot.
        on_replaced: Called with the old and new state when a snapshot is installed.
        fail: Stops the member.
        latest: The newest file found at startup.

    Attributes:
        reserve_bytes_max: An upper bound for the space that is kept free for the next snapshot.
        memory_bytes_max: The limit on the current and a received state together.
        no_space_term: The last term in which this leader had no space for a follower's snapshot.
    """

    def __init__(
        self,
        *,
        view: NodeStatus,
        driver: Driver,
        applier: Applier,
        wal: Wal,
        disk: Disk,
        directory: str,
        keys: Keyring,
        lane: Lane,
        snapshot_count: int,
        network: Network,
        new_loader: Callable[[], SnapshotLoader],
        on_replaced: Callable[[StateMachine, StateMachine], None],
        fail: Callable[[BaseException], None],
        latest: SnapshotFile | None,
    ) -> None:
        self._view = view
        self._loop = view.loop
        self._driver = driver
        self._applier = applier
        self._wal = wal
        self._disk = disk
        self._directory = directory
        self._keys = keys
        self._lane = lane
        self._snapshot_count = snapshot_count
        self._network = network
        self._new_loader = new_loader
        self._on_replaced = on_replaced
        self._fail = fail
        self.latest = latest
        self.reserve_bytes_max = self.memory_bytes_max = sys.maxsize
        self.no_space_term: Term | None = None
        self._reject_until = 0.0
        self._taking: asyncio.Task[SnapshotFile] | None = None
        self._awaited = 0
        """The number of callers waiting for the snapshot in progress."""
        self._sending: dict[NodeId, asyncio.Task[None]] = {}
        self._replica_delays: dict[NodeId, float] = {}
        self._sink: ReceivedSnapshot | None = None
        self._ready: tuple[SnapshotMeta, SnapshotFile, StateMachine] | None = None
        self._retry_at = 0.0
        self._last_error = ""
        self._awaits_mark = False
        self._frees_space = False
        """Whether the last snapshot replaces all older files, to free disk space."""
        self._peak_bytes = latest.size_bytes if latest else 0
        """The largest size of the state that the files on disk may still reflect."""
        self._wanted = False
        self._marked_index = latest.meta.index if latest else 0
        # Entries that were applied during recovery count as one command each.
        self._covered_commands = self._marked_index - applier.machine.applied_index
        """The applier's command count at the newest snapshot."""
        self._rebuilding = view.raft.required_index > 0
        self._stopped = False
        self.taken_total = 0
        self.sent = Transfers(self._loop.time)
        self.received = Transfers(self._loop.time)
        self.installed_total = 0
        self._loaded_blocks = 0
        self._wal.spares.before_fill = self._reserve_space
        view.on_tick(self._tick)

    async def stop(self) -> None:
        """Cancel all work in progress."""
        self._stopped = True
        tasks = [*self._sending.values(), *([self._taking] if self._taking else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    # --- taking -----------------------------------------------------------------------------------

    def _has_grown(self) -> bool:
        spares = self._wal.spares
        return has_grown(
            log_bytes=self._wal.grown_bytes,
            commands=self._applier.commands_total - self._covered_commands,
            snapshot_bytes=self.latest.size_bytes if self.latest else 0,
            room_bytes=spares.free_bytes - spares.reserve_bytes,
            snapshot_count=self._snapshot_count,
        )

    def _has_shrunk(self) -> bool:
        machine = self._applier.machine
        is_swept = machine.store.swept_revision >= machine.store.compacted_revision
        return is_swept and has_shrunk(machine.size_bytes, self._peak_bytes)

    def _reserve_space(self) -> None:
        size_bytes = self._applier.machine.size_bytes
        self._wal.spares.reserve_bytes = min(size_bytes, self.reserve_bytes_max)

    def _tick(self, now: float) -> None:
        latest = self.latest
        size_bytes = self._applier.machine.size_bytes
        self._reserve_space()
        self._peak_bytes = max(self._peak_bytes, size_bytes)
        if self._awaits_mark and latest and self.has_durable():
            self._adopt(latest)
        if self._taking is not None:
            return
        if now < self._retry_at:
            if self._wal.is_stalled and (self._last_error or self._awaits_mark):
                # The snapshot has had its turn. Deletes and its mark wait behind the backlog.
                self._wal.retry_space()
            return
        full = self._wal.disk_full
        if not full and not self._wanted and not self._has_grown() and not self._has_shrunk():
            return
        if full:
            # Only a snapshot lets the log shrink. Segment preallocation waits, so that it does not
            # use the space that the snapshot needs.
            self._retry_at = now + ROOM_RETRY_SECONDS
        # If the last snapshot's mark is still waiting for log space, another snapshot would only
        # use more.
        waits = full and self._awaits_mark
        applied = self._applier.machine.applied_index
        if not waits and not self._rebuilding and (latest is None or latest.meta.index < applied):
            self.take()
        elif full:
            self._wal.retry_space()
        elif latest is not None and not self._rebuilding and self._has_shrunk():
            # The newest snapshot already has the smaller state.
            self._frees_space = self._awaits_mark = True
            self._peak_bytes = size_bytes

    def take(self) -> asyncio.Task[SnapshotFile]:
        """Start taking a snapshot, or return the task that is already doing so."""
        if self._taking is None:
            self._taking = self._loop.create_task(self._take())
            self._taking.add_done_callback(self._on_taken)
        return self._taking

    async def discard(self, name: str) -> None:
        """Rename a corrupt file, and take a new snapshot as soon as possible.

        Raises:
            WalError: The rename failed.
        """
        directory = self._directory
        if self.latest is not None and self.latest.path == f"{directory}/{name}":
            self.latest = None
        self._wanted = True
        await in_lane(self._lane, lambda: quarantine_snapshot(self._disk, directory, name))

    def has_durable(self) -> bool:
        """Return whether the latest snapshot and its mark in the log are durable."""
        latest = self.latest
        return latest is not None and self._wal.mark_durable_index >= latest.meta.index

    async def rewrite_log(self) -> bool:
        """Take a snapshot and rewrite the later entries, to replace all current segments.

        Returns:
            Whether the rewrite has started. It cannot if some entries are no longer in memory.

        Raises:
            WalError: A disk operation failed.
            KvError: The member is stopping.
        """
        file = await self._take_and_wait()
        entries = self._view.raft.written_after(file.meta.index)
        if entries is None:
            return False
        is_started = self._wal.rewrite_log(self._driver.queued_seq, entries, file.meta)
        if is_started:
            self._marked_index = file.meta.index
        return is_started

    async def _take_and_wait(self) -> SnapshotFile:
        """Take a snapshot and return it. Canceling this call does not cancel the snapshot."""
        if self._stopped:
            raise ErrorKind.STOPPED.error()
        taking = self.take()
        await self._wait_for(taking)
        if taking.cancelled():
            raise ErrorKind.STOPPED.error()
        return taking.result()

    async def _wait_for(self, taking: asyncio.Task[SnapshotFile]) -> None:
        self._awaited += 1
        try:
            await wait_done({taking})
        finally:
            self._awaited -= 1

    def _on_taken(self, task: asyncio.Task[SnapshotFile]) -> None:
        self._taking = None
        if task.cancelled():
            return
        error = task.exception()
        if error is not None:
            self._retry_at = max(self._retry_at, self._loop.time() + RETRY_SECONDS)
            if str(error) != self._last_error:
                # Log once; the snapshot is retried every few seconds.
                self._last_error = str(error)
                log.error("failed to take a snapshot, will retry: %s", error)
            self._wal.retry_space()

    @property
    def commands_total(self) -> int:
        """The number of applied commands, which shows whether the member is under write load."""
        return self._applier.commands_total

    async def settled_state(self) -> tuple[StateMachine, SnapshotMeta]:
        """Wait until no entry is partially applied. Capture the state before the next ``await``."""
        while self._applier.busy:  # noqa: ASYNC110 - slices alternate with this
            await asyncio.sleep(0)
        machine = self._applier.machine
        meta = self._view.raft.snapshot_meta(Index(machine.applied_index))
        assert meta.term == machine.applied_term, "Raft and the state disagree on the applied entry"
        return machine, meta

    async def _take(self) -> SnapshotFile:
        machine, meta = await self.settled_state()
        covered = self._applier.commands_total
        is_smaller, size_bytes = self._has_shrunk(), machine.size_bytes
        capture = machine.capture()
        try:
            writer = await in_lane(
                self._lane, lambda: SnapshotWriter(self._disk, self._directory, meta, self._keys)
            )
            try:
                await self._write_out(capture, writer)
                file = await in_lane(self._lane, writer.finish)
                free_bytes = await in_lane(
                    self._lane, lambda: self._disk.free_bytes(self._directory)
                )
            except BaseException:
                self._lane.submit(writer.abort, lambda _: None)
                raise
        finally:
            capture.close()
        if not self._wal.can_mark(meta, free_bytes):
            # The file frees nothing until its mark is written, so the log would stall forever.
            await in_lane(self._lane, lambda: remove_snapshot(self._disk, file))
            raise DiskFullError("the volume has no space for both the snapshot and the log")
        self._frees_space = is_smaller or free_bytes < 2 * file.size_bytes + ROOM_BYTES
        if is_smaller:
            self._peak_bytes = size_bytes
        # The mark is queued after all entries that it covers, so it becomes durable after them.
        self._wal.persist(self._driver.queued_seq, None, [], meta)
        self._covered_commands = max(self._covered_commands, covered)
        self.taken_total += 1
        self._last_error = ""
        self._wanted = False
        if self.latest is None or self.latest.meta.index < meta.index:
            # Otherwise, a newer snapshot was installed concurrently.
            self.latest = file
            self._awaits_mark = True
        elif self.latest.path == file.path:
            # It replaced the same snapshot, which may have had another key.
            self.latest = file
        log.info("took a snapshot at index %d, %d bytes", meta.index, file.size_bytes)
        return file

    async def _write_out(self, capture: Capture, writer: SnapshotWriter) -> None:
        """Read the captured state in slices, and write it in larger batches.

        Each write wakes a thread that competes with the event loop for the GIL.
        """
        applier = self._applier
        commands = applier.commands_total
        batch: list[bytes] = []
        size = 0
        for chunk in capture.chunks():
            if chunk:
                batch.append(chunk)
                size += len(chunk)
            if size >= WRITE_BYTES or len(batch) == WRITE_CHUNKS_MAX:
                await in_lane(self._lane, partial(writer.append, *batch))
                batch.clear()
                size = 0
            elif len(batch) % CHUNKS_PER_SLICE == 0 or (
                not self._awaited and applier.commands_total != commands
            ):
                commands = applier.commands_total
                await asyncio.sleep(PAUSE_SECONDS)
        if batch:
            await in_lane(self._lane, partial(writer.append, *batch))

    def _adopt(self, file: SnapshotFile) -> None:
        """Release old segments and snapshots, now that the mark of ``file`` is durable."""
        self._awaits_mark = False
        self._driver.step(LogCompacted())
        # When space is low or mostly holds compacted data, freeing it matters more than a fallback.
        scarce = self._wal.disk_full or self._frees_space
        self._wal.release(file.meta.index if scarce else self._marked_index)
        self._marked_index = file.meta.index
        self._lane.submit(
            lambda: prune(self._disk, self._directory, file, 1 if scarce else FILES_KEPT),
            self._on_pruned,
        )

    def _on_pruned(self, result: Any) -> None:
        if isinstance(result, BaseException):
            log.warning("cannot remove old snapshots: %s", result)

    # --- sending ----------------------------------------------------------------------------------

    def send_to(self, member: NodeId, term: Term) -> None:
        """Send a snapshot, as the leader of ``term``, to a follower that is behind the log."""
        if member not in self._sending and not self._stopped:
            task = self._loop.create_task(self._send(member, term))
            self._sending[member] = task

    async def _send(self, member: NodeId, term: Term) -> None:
        try:
            file = await self._transfer(member, term)
        except Exception as error:  # noqa: BLE001
            # Report every failure, because Raft sends this follower nothing in the meantime.
            log.warning("failed to send a snapshot to %s: %s", self._view.named(member), error)
            if isinstance(error, DiskFullError):
                self.no_space_term = term
            delay = self._replica_delays.get(member, RETRY_SECONDS)
            if self._view.roster.is_replica(member):
                self._replica_delays[member] = min(2 * delay, REPLICA_RETRY_SECONDS_MAX)
            await asyncio.sleep(delay)
            report = SnapshotSent(member, ok=False, index=Index(0))
        else:
            log.info("%s has the snapshot at index %d", self._view.named(member), file.meta.index)
            self._replica_delays.pop(member, None)
            report = SnapshotSent(member, ok=True, index=file.meta.index)
        # Delete before reporting: Raft may request the next snapshot in the same iteration, and
        # does so only once.
        del self._sending[member]
        self._driver.step(report)

    async def _transfer(self, member: NodeId, term: Term) -> SnapshotFile:
        view = self._view
        file = self.latest
        for _ in range(2):
            # A snapshot that was already in progress may be too old, so try twice.
            if file is None or file.meta.index < view.raft.snapshot_floor(member):
                file = await self._take_and_wait()
        assert file is not None, "a snapshot was taken"
        if not view.leads or view.raft.term != term:
            # An offer under a later term would depose that term's leader.
            raise NetworkError("leadership changed before the snapshot was sent")
        log.info("sending the snapshot at index %d to %s", file.meta.index, view.named(member))
        reader = await in_lane(self._lane, lambda: open_to_send(self._disk, file, self._keys))
        offer = SnapshotOffer(self._view.member_id, term, file.meta, file.size_bytes, file.crc)

        async def read(offset: int, length: int) -> bytes:
            return await in_lane(self._lane, lambda: reader.read_raw(offset, length))

        ended, is_loaded = self.sent.begin(member), False
        try:
            await self._network.send_snapshot(member, offer, read)
            is_loaded = True
        finally:
            ended(is_loaded)
            self._lane.submit(reader.close, lambda _: None)
        return file

    # --- receiving --------------------------------------------------------------------------------

    async def receive(self, offer: SnapshotOffer) -> SnapshotSink | str:
        """Return a sink for a leader's snapshot, or the reason to reject it."""
        raft = self._view.raft
        if offer.term < raft.term:
            return f"term {offer.term} is stale; this member is at {raft.term}"
        if offer.meta.index < raft.required_index:
            return f"this member needs index {raft.required_index}"
        if offer.meta.index <= raft.commit_index:
            # The acknowledgment may have been lost in a restart, and the leader would repeat the
            # offer forever. Have Raft acknowledge it again.
            self._driver.step(Receive(_install(offer, self._view.member_id)))
            return f"this member already has index {raft.commit_index}"
        if self._view.is_out_of_space:
            return "this member's disk is full"
        if self._loop.time() < self._reject_until:
            return _NO_MEMORY
        if self._sink is not None:
            return "another snapshot is being received"
        ended = self.received.begin(offer.sender)

        def forget_sink(is_loaded: bool) -> None:
            if self._sink is sink:
                self._sink = None
                ended(is_loaded)

        self._sink = sink = ReceivedSnapshot(
            self._disk,
            self._directory,
            self._lane,
            offer,
            keys=self._keys,
            load=self._load,
            accept=self._offer_to_raft,
            fail=self._fail,
            ended=forget_sink,
        )
        try:
            await sink.open()
        except (OSError, WalError) as error:
            forget_sink(False)
            return f"cannot store the snapshot: {error}"
        return sink

    @property
    def receive_progress(self) -> int:
        """A number that changes while a snapshot is being received or loaded."""
        return self._loaded_blocks + (self._sink.offset if self._sink is not None else 0)

    @property
    def is_loading(self) -> bool:
        """Whether a received snapshot is being loaded."""
        return self._sink is not None and self._sink.is_loading

    async def _load(self, file: SnapshotFile) -> StateMachine:
        """Load a file into a new state machine, in slices, while the current one keeps serving."""
        loader = self._new_loader()
        loader.share_with(self._applier.machine.store)
        reader = await in_lane(self._lane, lambda: SnapshotReader(self._disk, file, self._keys))
        chunks = reader.chunks()
        try:
            while (chunk := await in_lane(self._lane, lambda: next(chunks, None))) is not None:
                loader.feed(chunk)
                self._loaded_blocks += 1
                size_bytes = self._applier.machine.memory_bytes + loader.unshared_bytes
                if size_bytes > self.memory_bytes_max:
                    self._reject_until = self._loop.time() + MEMORY_RETRY_SECONDS
                    raise StateError(_NO_MEMORY)
        finally:
            self._lane.submit(reader.close, lambda _: None)
        received = await run_sliced(self._loop, loader.finish(), loader.budget)
        await self._check_history(received, loader.budget)
        return received

    async def _check_history(self, received: StateMachine, budget: Budget) -> None:
        """Check that a received state continues this member's, which it is about to overwrite.

        Raises:
            LogConflictError: It contradicts a committed write.
        """
        own = self._applier.machine
        search = diverging_revision(own.store, received.store, budget)
        revision = await run_sliced(self._loop, search, budget)
        # A member that has caught up in the meantime is ahead, and Raft ignores the snapshot.
        if revision is not None and self._view.raft.commit_index < received.applied_index:
            raise LogConflictError(
                f"the leader's snapshot contradicts revision {revision}, which this node has "
                "committed"
            )

    def _offer_to_raft(
        self, offer: SnapshotOffer, file: SnapshotFile, machine: StateMachine
    ) -> None:
        """Pass a durable, loaded snapshot to Raft, which decides whether to install it."""
        self._ready = (file.meta, file, machine)
        self._driver.step(Receive(_install(offer, self._view.member_id)))
        # Raft's iteration is already scheduled, so this runs afterward and frees an unwanted state.
        self._loop.call_soon(self._forget_ready)

    def _forget_ready(self) -> None:
        self._ready = None

    def install(self, meta: SnapshotMeta) -> None:
        """Switch to the snapshot that Raft has accepted."""
        ready, self._ready = self._ready, None
        assert ready is not None, "raft installs a snapshot that was not offered"
        assert ready[0] == meta, "raft installs a different snapshot than was offered"
        _, file, machine = ready
        before = self._applier.machine
        self._applier.replace(machine)
        self._on_replaced(before, machine)
        self._covered_commands = self._applier.commands_total
        self.installed_total += 1
        log.info("installed the snapshot at index %d", meta.index)
        self.latest = file
        if self._rebuilding:
            # The earlier log is corrupt, so it is useless as a fallback.
            self._rebuilding = False
            self._marked_index = meta.index
        self._awaits_mark = True


def _install(offer: SnapshotOffer, member_id: int) -> InstallSnapshot:
    return InstallSnapshot(NodeId(offer.sender), NodeId(member_id), Term(offer.term), offer.meta)
