"""Checks the volume size at startup and monitors disk latency. See also ``disk_space.py``."""

import logging
from typing import Final

from kvstore.member.config.server import ServerConfig
from kvstore.member.node.membership.leader_transfer import LeadershipTransfer
from kvstore.member.node.replication.proposals import Proposals
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.storage.bootstrap import layout
from kvstore.util.sizes import format_size
from raft.types import NO_NODE
from wal.interfaces import Disk
from wal.wal import Wal

log = logging.getLogger("kvstore.server")

QUEUE_BYTES_MAX: Final = 256 * 1024 * 1024
"""Client writes are rejected while the disk write queue exceeds this size."""
STALL_ELECTIONS: Final = 5
"""A member is unhealthy once its entries have not committed for this many election timeouts."""
CONCURRENT_SNAPSHOTS: Final = 2
LOG_BYTES: Final = 64 * 1024 * 1024
"""A volume must hold the newest snapshot, the next one while it is written, and this much log."""


def warn_of_small_volume(config: ServerConfig, disk: Disk, wal: Wal, snapshot_bytes: int) -> None:
    """Warn if the disk would fill up before the quota is reached. Blocks."""
    quota = config.quota_bytes
    room = disk.free_bytes(layout(config.data_dir).wal) + wal.size_bytes + snapshot_bytes
    if quota is None or room >= CONCURRENT_SNAPSHOTS * quota + LOG_BYTES:
        return
    fitting = max(0, room - LOG_BYTES) // CONCURRENT_SNAPSHOTS
    # A quota below the current size would block writes, and 0 selects the default.
    smaller = f", or a quota of at most {fitting >> 20} MiB on every member"
    log.warning(
        "the volume of %s has room for %s of log and snapshots, but a store that reaches "
        "--quota-backend-bytes (%s) needs %s: use a larger volume%s",
        config.data_dir,
        format_size(room),
        format_size(quota),
        format_size(CONCURRENT_SNAPSHOTS * quota + LOG_BYTES),
        smaller if fitting > snapshot_bytes else "",
    )


class DiskMonitor:
    """Rejects writes while the disk is backlogged, and transfers leadership when it stalls.

    A leader with a stalled disk can keep committing through its followers, but its own write queue
    would grow without bound. Reads need no disk, so health checks rely on this class to notice
    that writes have stopped committing.
    """

    def __init__(
        self,
        config: ServerConfig,
        view: NodeStatus,
        wal: Wal,
        proposals: Proposals,
        transfer: LeadershipTransfer,
    ) -> None:
        self._view = view
        self._data_dir = config.data_dir
        self._stall_seconds = config.election_timeout_ms / 1000
        self._wal = wal
        self._proposals = proposals
        self._transfer = transfer
        self._seen_write: float | None = None
        """The start of the write that was in flight at the previous tick."""
        self._next_transfer = 0.0
        self.slow_disks_total = 0
        self._commit_index = 0
        self._stalled_ticks = 0
        view.on_tick(self._tick)
        view.on_tick(self._check_commits)

    def _check_commits(self, _: float) -> None:
        """Count the ticks with a leader, so that neither an election nor a pause is a stall."""
        view, raft = self._view, self._view.raft
        has_leader = view.leader != NO_NODE
        # A member that has suspended replication learns of no commits, and reports its full disk.
        is_idle = view.is_out_of_space or raft.commit_index >= raft.last_index
        if raft.commit_index != self._commit_index or is_idle:
            self._commit_index, self._stalled_ticks = raft.commit_index, 0
        elif has_leader:
            self._stalled_ticks += 1
        is_stalled = has_leader and self._stalled_ticks >= STALL_ELECTIONS * raft.election_ticks
        view.stalled_at = raft.commit_index if is_stalled else None

    def _tick(self, now: float) -> None:
        self._proposals.congested = self._wal.queued_bytes > QUEUE_BYTES_MAX
        seen, self._seen_write = self._seen_write, self._wal.write_started
        # Two ticks must see the write: after a pause of the process, its thread has yet to run.
        if seen != self._seen_write or now < self._next_transfer:
            return
        waited = self._wal.waiting_seconds()
        if waited < self._stall_seconds:
            return
        self._next_transfer = now + 2 * self._stall_seconds
        self.slow_disks_total += 1
        action = ""
        if self._view.leads:
            action = (
                ": transferring leadership"
                if self._transfer.begin()
                else ", and no other member can become leader"
            )
        log.warning("the disk of %s has not responded for %.1f s%s", self._data_dir, waited, action)
