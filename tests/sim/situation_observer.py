"""Traces member activity and detects rare situations in members and their disks.

Each situation is counted in the step in which it occurs, so a waiting fault can fire right there.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from kvstore.store.apply import CommandOutcome
from kvstore.store.commands import Kind
from kvstore.types import CompactionResponse
from raft.messages import AppendEntries, RequestVote, RequestVoteReply, TimeoutNow
from raft.types import EntryKind, Role
from tests.sim.observer import NodeChecker

if TYPE_CHECKING:
    from kvstore.store.apply import Applied
    from raft.effects import Effects, RoleChange
    from raft.messages import Message
    from raft.types import NodeId, SnapshotMeta, Term
    from tests.sim.world import World
    from tests.support.host import Host

LOG = ".wal"
DISK_STEPS = {
    ("create", ".snap.new"): "snapshot begun",
    ("rename", ".snap"): "snapshot named",
    ("rename", LOG): "segment prepared",
    ("remove", LOG): "segment released",
}
"""Keyed by operation and file type."""


class SituationObserver(NodeChecker):
    """Fills the trace and counts situations; never reports a violation."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._last_index: dict[int, int] = {}
        self._changed_index: dict[int, int] = {}
        self._sent_unqueued: dict[int, bool] = {}
        self._known: set[int] = set()

    def _hit(self, situation: str, host: Host) -> None:
        self.world.situations.hit(situation, host.number)

    # --- raft and the driver ----------------------------------------------------------------------

    def on_start(self, host: Host) -> None:
        raft = host.node.driver.raft
        self.world.note("start", host.number, f"member {host.member_id:x}, term {raft.term}")
        self._last_index[host.number] = raft.last_index
        self._changed_index[host.number] = raft._core.membership.current_index
        self._sent_unqueued[host.number] = False
        if raft._core.required_index:
            self._hit("member begins mute", host)
        known = host.number in self._known
        self._known.add(host.number)
        self._hit("restart" if known else "start", host)

    def on_effects(self, host: Host, effects: Effects) -> None:
        if effects.role_change is not None:
            self._on_role(host, effects.role_change)
        number, raft = host.number, host.node.driver.raft
        self._sent_unqueued[number] = bool(effects.messages)
        if raft.configuration.voters_outgoing:
            self._hit("joint consensus", host)
        entries = effects.entries
        if not entries:
            return
        if any(isinstance(message, AppendEntries) for message in effects.messages):
            self._hit("entries sent before their sync", host)
        if any(entry.kind is EntryKind.CONFIGURATION for entry in entries):
            self._hit("configuration appended", host)
        if entries[0].index <= self._last_index[number]:
            self._hit("log truncated", host)
            if entries[0].index <= self._changed_index[number]:
                self._hit("configuration cut", host)
            if host.node.driver._queued_seq > host.node.driver._durable_seq:
                self._hit("truncated in flight", host)
        self._last_index[number] = entries[-1].index
        self._changed_index[number] = raft._core.membership.current_index

    def _on_role(self, host: Host, change: RoleChange) -> None:
        name = change.role.name.lower()
        self.world.note("role", host.number, f"{name}, term {change.term}, of {change.leader:x}")
        # The driver has not updated it yet.
        led, leads = host.leads, change.role is Role.LEADER
        if leads and not led:
            self._hit("leader elected", host)
        if leads and any(other.leads for other in self.world.cluster.up if other is not host):
            self._hit("old leader still leads", host)
        if led and not leads:
            self._hit("leader stepped down", host)

    def on_carried_out(self, host: Host, effects: Effects) -> None:
        if effects.must_persist and any(
            isinstance(message, RequestVote)
            or (isinstance(message, RequestVoteReply) and message.granted)
            for message in effects.messages_after_sync
        ):
            self._hit("vote waits for its sync", host)

    def on_persist(self, host: Host, *item: Any) -> None:
        *_, entries, mark = item
        if mark is not None:
            self._last_index[host.number] = max(self._last_index[host.number], mark.index)
            self._hit("snapshot marked", host)
        elif entries and self._sent_unqueued[host.number]:
            self._hit("messages sent before the write was queued", host)

    def on_send(self, host: Host, message: Message) -> None:
        if self.world.messages:
            self.world.note("send", host.number, _describe(message))
        if isinstance(message, TimeoutNow):
            self._hit("transfer begun", host)

    def on_receive(self, host: Host, message: Message) -> None:
        if self.world.messages:
            self.world.note("receive", host.number, _describe(message))
        if isinstance(message, AppendEntries) and host.node.view.is_out_of_space:
            self._hit("member stepped out", host)

    def on_send_snapshot(self, host: Host, member: NodeId, _term: Term) -> None:
        if member not in host.node.storage.snapshots._sending:
            self._hit("snapshot sent", host)

    def on_installed(self, host: Host, _meta: SnapshotMeta) -> None:
        self._hit("snapshot installed", host)

    # --- the state machine ------------------------------------------------------------------------

    def on_submit(self, host: Host, kind: Kind, *_: Any) -> None:
        if kind is Kind.LEASE_EXPIRE:
            self._hit("lease expiry proposed", host)

    def on_outcome(self, host: Host, outcome: Applied) -> None:
        if isinstance(outcome, CommandOutcome) and isinstance(outcome.response, CompactionResponse):
            self._hit("compaction applied", host)
        if outcome.member == host.member_id:
            self._hit("applied before the response", host)

    def on_turn(self, host: Host) -> None:
        if host.node.applier.busy:
            self._hit("huge command", host)

    # --- the disk ---------------------------------------------------------------------------------

    def follow_disk(self, host: Host) -> None:
        """Instrument the disk of a machine that is about to start."""
        disk = host.disk
        lost, torn = disk.entries_lost_total, disk.files_torn_total
        disk.entries_lost_total = disk.files_torn_total = 0
        if lost:
            self._hit("directory entry lost", host)
        if torn:
            self._hit("file torn", host)
        disk.on_step = lambda *step: self._on_step(host, *step)

    def _on_step(
        self, host: Host, kind: str, path: str, offset: int, parts: Sequence[bytes]
    ) -> None:
        for (step, ending), situation in DISK_STEPS.items():
            if kind == step and path.endswith(ending):
                self._hit(situation, host)
        if kind == "write" and path.endswith(LOG):
            if offset == 0:
                self._hit("segment begun", host)
            elif not any(parts[0]):
                self._hit("torn tail cut", host)


def _describe(message: Message) -> str:
    kind = type(message).__name__
    text = f"{kind} {message.sender:x}>{message.receiver:x} term {message.term}"
    if isinstance(message, AppendEntries):
        text += f" after {message.prev_index}, {len(message.entries)} entries"
    return text
