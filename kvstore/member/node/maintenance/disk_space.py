"""Suspends replication to a member with a full disk while the cluster can commit without it.

A disk is considered full before the log uses up its spare segment. The member reports this to the
leader, which alone knows the state of every voter, and repeats the report until space is available.
The leader's verdict is one of:

- **not needed**: a majority of voters have space and are up to date. The member stops accepting
  entries, which preserves its spare segment, and rejects clients. It still votes and responds to
  heartbeats.
- **needed**: the member keeps replicating and raises NOSPACE, so that the spare segment holds the
  deletes and compactions that free space. It reports to the other members too, so that the alarm
  can end without it (``disk_alarms.py``).

A leader transfers leadership in both cases, because it may have no space for the snapshot that a
lagging voter needs. It also does so once such a snapshot fails for lack of space, because a quiet
log may not notice a full disk for a long time.

A burst of writes could use up the spare segment before the verdict. A member therefore limits its
pending writes to a share of its free space, and rejects growing writes as soon as its disk is full.

The verdict does not affect safety: to Raft, a suspended member is simply losing appends.
"""

import logging
import math
import sys
from typing import Final

import msgspec

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.maintenance.alarms import Alarms
from kvstore.member.node.maintenance.disk_alarms import DiskAlarms
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.replication.proposals import Proposals
from kvstore.member.node.replication.reads import Reads
from kvstore.member.node.snapshots.manager import SnapshotManager
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, Peers
from kvstore.store.apply.state_machine import is_growing
from kvstore.store.commands import Body
from kvstore.types import AlarmType
from raft.effects import RoleChange
from raft.events import PauseReplication, TransferLeader
from raft.types import NO_NODE, NodeId
from wal.wal import Wal

log = logging.getLogger("kvstore.server")

REPORTS_PER_ELECTION: Final = 4
REPORT_VALID_ELECTIONS: Final = 2
"""A full-disk report expires after this many election timeouts."""
LAG_ELECTIONS: Final = 2
"""A voter is lagging if it lacks entries older than one to two times this many timeouts."""
SNAPSHOT_TRANSFER_SECONDS: Final = 60.0
"""The interval between transfers for a failed snapshot, since the successor may be full too."""

_REPORT_FULL: Final = "disk.full"
"""The peer call. The request is the caller's member ID, and the response is a ``Verdict``."""


class Verdict(msgspec.Struct, frozen=True):
    """The leader's response to a member whose disk is full.

    Attributes:
        is_needed: Whether commits depend on that member; None if the leader cannot tell yet.
        size_bytes: The size of the leader's state.
    """

    is_needed: bool | None
    size_bytes: int


_encode = msgspec.msgpack.Encoder().encode
_decode_member = msgspec.msgpack.Decoder(int).decode
_decode_verdict = msgspec.msgpack.Decoder(Verdict).decode


class QuorumSpace:
    """Tracks, on the leader, which voters have disk space and are up to date."""

    def __init__(
        self, view: NodeStatus, peers: Peers, wal: Wal, alarms: Alarms, election_seconds: float
    ) -> None:
        self._view = view
        self._wal = wal
        self._alarms = alarms
        self._election_seconds = election_seconds
        self._reported_at: dict[int, float] = {}
        self._settled_at = 0.0
        """The time by which a new leader will have heard from every live member."""
        self._next_sample = 0.0
        self._expected_index = self._sampled_index = 0
        self._disk_alarms = DiskAlarms(view, peers, alarms, self.is_needed)
        peers.serve(_REPORT_FULL, self._on_report)
        view.on_tick(self._tick)
        view.on_role(self._on_role)

    def _on_role(self, _: RoleChange) -> None:
        self._settled_at = self._view.now() + self._election_seconds
        self._expected_index = self._sampled_index = 0

    def _tick(self, now: float) -> None:
        if now >= self._next_sample:
            self._next_sample = now + LAG_ELECTIONS * self._election_seconds
            self._expected_index = self._sampled_index
            self._sampled_index = self._view.raft.last_index

    def _on_report(self, body: bytes, reply: CallReply) -> None:
        member, view = _decode_member(body), self._view
        known = self._reported_at.items()
        self._reported_at = {each: at for each, at in known if each in view.others}
        self._reported_at[member] = view.now()
        self._disk_alarms.note_full(member)
        is_needed = self.is_needed(member) if view.leads else None
        if is_needed is False:
            # The member applies nothing now, so it cannot see an alarm that it raised earlier.
            self._alarms.clear_no_space(member)
        reply(_encode(Verdict(is_needed, view.machine.size_bytes)))

    def is_needed(self, member: int) -> bool | None:
        """Return whether commits depend on a member whose disk is full; None if unknown yet."""
        configuration = self._view.raft.configuration
        if not configuration.is_voter(NodeId(member)):
            return False
        if not configuration.majority_value(self._has_space):
            return True
        if self._view.now() < self._settled_at:
            return None
        healthy = self.healthy_voters()
        return not configuration.majority_value(lambda voter: voter in healthy)

    def healthy_voters(self) -> list[NodeId]:
        """Return the up-to-date voters that have disk space, highest match index first."""
        raft = self._view.raft
        matches = {
            member: int(progress["match"])
            for member, progress in raft.progress().items()
            if progress["recently_active"]
        }
        matches[NodeId(self._view.member_id)] = raft.stable_index
        return [
            member
            for member in sorted(matches, key=matches.__getitem__, reverse=True)
            if raft.configuration.is_voter(member)
            and matches[member] >= self._expected_index
            and self._has_space(member)
        ]

    def _has_space(self, member: int) -> bool:
        view = self._view
        if member == view.member_id:
            return not self._wal.disk_full
        age = view.now() - self._reported_at.get(member, -math.inf)
        return age > REPORT_VALID_ELECTIONS * self._election_seconds and not any(
            (each.memberID, each.alarm) == (member, AlarmType.NOSPACE)
            for each in view.machine.alarms
        )


class DiskSpace:
    """Suspends replication or raises NOSPACE while this member's disk is full."""

    def __init__(
        self,
        view: NodeStatus,
        *,
        driver: Driver,
        peers: Peers,
        wal: Wal,
        proposals: Proposals,
        reads: Reads,
        snapshots: SnapshotManager,
        alarms: Alarms,
        election_seconds: float,
    ) -> None:
        self._view = view
        self._driver = driver
        self._peers = peers
        self._wal = wal
        self._proposals = proposals
        self._reads = reads
        self._snapshots = snapshots
        self._alarms = alarms
        self._election_seconds = election_seconds
        self._quorum = QuorumSpace(view, peers, wal, alarms, election_seconds)
        self._is_needed = False
        self._is_paused = False
        self._pause_at = 0.0
        self._next_report = 0.0
        self._next_transfer = 0.0
        self._next_snapshot_transfer = 0.0
        self._has_had_leader = False
        self._id = NodeId(view.member_id)
        self._members = 1
        proposals.space_error = self._space_error
        view.on_tick(self._tick)
        view.on_role(self._on_role)

    def _on_role(self, change: RoleChange) -> None:
        # Another leader may have cleared the alarm, so only its verdict justifies raising it again.
        self._is_needed = False
        if change.leader != NO_NODE and not self._has_had_leader:
            self._has_had_leader = True
            # After a restart, the backlog would fill the spare segment before the first verdict.
            self._pause(is_paused=self._wal.disk_full)

    def _space_error(self, body: Body) -> KvError | None:
        """Return the error for a client's command that the disk has no space for, or None."""
        spares = self._wal.spares
        # Every member's pending writes end up in every log.
        bytes_max = spares.burst_bytes_max // self._members
        has_space = spares.full is None and self._proposals.bytes_waiting < bytes_max
        if has_space or not is_growing(body):
            return None
        if spares.full is None:
            self._proposals.rejected_total += 1
            error = ErrorKind.TOO_MANY_REQUESTS.error()
            error.hint = f"the free disk space allows {bytes_max} bytes of pending writes"
            return error
        if self._is_needed or self._view.raft.configuration.is_only_voter(self._id):
            return ErrorKind.NO_SPACE.error()
        # Another member may accept it.
        return ErrorKind.DISK_FULL.error()

    def _tick(self, now: float) -> None:
        self._members = max(1, len(self._view.roster.members))
        if not self._wal.disk_full:
            self._is_needed = False
            self._step_in("the disk has space again")
            if self._view.leads and self._snapshots.no_space_term == self._view.raft.term:
                self._transfer_for_snapshot(now)
            return
        if self._view.leads:
            self._lead(now)
        if now >= self._next_report and self._view.leader != NO_NODE:
            self._next_report = now + self._election_seconds / REPORTS_PER_ELECTION
            self._report()
        if self._is_needed:
            self._alarms.raise_own(AlarmType.NOSPACE)
        elif self._driver.is_out_of_space:
            # In-flight requests still need their entries, so drain them first.
            is_drained = not self._proposals and not self._reads
            if is_drained or now >= self._pause_at:
                self._pause(is_paused=True)

    def _report(self) -> None:
        view = self._view
        body, seconds = _encode(view.member_id), view.timeout_seconds
        if not view.leads:
            self._peers.call(view.leader, _REPORT_FULL, body, seconds, self._on_verdict)
        if self._is_needed:
            others = [each for each in view.others if each != view.leader]
            self._peers.call_each(others, _REPORT_FULL, body, seconds, lambda _: None)

    def _lead(self, now: float) -> None:
        is_needed = self._quorum.is_needed(self._view.member_id)
        if is_needed is None:
            return
        if is_needed:
            self._stay()
        else:
            self._is_needed = False
        # The successor may need this member's vote, which a stalled log cannot store.
        if now >= self._next_transfer and not (is_needed and self._wal.is_stalled):
            self._next_transfer = now + 2 * self._election_seconds
            for successor in self._quorum.healthy_voters()[:1]:
                name = self._view.named(successor)
                log.warning("the disk is full: transferring leadership to %s", name)
                self._driver.step(TransferLeader(successor))

    def _transfer_for_snapshot(self, now: float) -> None:
        self._snapshots.no_space_term = None
        others = [each for each in self._quorum.healthy_voters() if each != self._id]
        if others and now >= self._next_snapshot_transfer:
            self._next_snapshot_transfer = now + SNAPSHOT_TRANSFER_SECONDS
            name = self._view.named(others[0])
            log.warning("the disk has no space for a snapshot: transferring leadership to %s", name)
            self._driver.step(TransferLeader(others[0]))

    def _on_verdict(self, response: bytes | KvError) -> None:
        if not self._wal.disk_full or self._view.leads or isinstance(response, KvError):
            return
        verdict = _decode_verdict(response)
        if verdict.is_needed:
            self._stay()
        elif verdict.is_needed is False:
            self._step_out()
            # Deletes and compactions no longer reach this member, so cap the reserve at the
            # leader's size. Otherwise it would wait for space to snapshot deleted keys.
            self._snapshots.reserve_bytes_max = verdict.size_bytes

    def _stay(self) -> None:
        if not self._is_needed:
            # Report along with the alarm, because this member may stop right after raising it.
            self._is_needed, self._next_report = True, 0.0
        self._step_in("the disk is still full, but commits depend on it")

    def _step_out(self) -> None:
        self._is_needed = False
        if not self._driver.is_out_of_space:
            self._driver.is_out_of_space = True
            self._pause_at = self._view.now() + self._election_seconds
            log.error(
                "the disk is full: %s. This member stops replicating and rejects requests while "
                "the others continue. Free space on the volume or enlarge it, but do not delete "
                "files in the data directory; the member then recovers automatically",
                self._wal.spares.full,
            )

    def _step_in(self, reason: str) -> None:
        self._pause(is_paused=False)
        if self._driver.is_out_of_space:
            self._driver.is_out_of_space = False
            self._snapshots.reserve_bytes_max = sys.maxsize
            log.warning("%s: this member resumes replication", reason)

    def _pause(self, *, is_paused: bool) -> None:
        if is_paused != self._is_paused:
            self._is_paused = is_paused
            self._driver.step(PauseReplication(is_paused))
