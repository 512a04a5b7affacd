"""One member for the search: the real ``RaftNode``, its disk, and the driver's rules."""

import enum
from collections.abc import Hashable, Iterator
from random import Random
from typing import NamedTuple, cast

from msgspec.structs import replace

from raft import candidate, events
from raft.config import RaftConfig
from raft.effects import Effects
from raft.invariants import InvariantChecker
from raft.messages import InstallSnapshot, Message, RequestVote
from raft.node import RaftNode
from raft.progress import ProgressState
from raft.types import (
    NO_NODE,
    Configuration,
    Entry,
    HardState,
    Index,
    Proposal,
    Role,
    Seq,
    SnapshotMeta,
)
from tests.raft.search.fingerprint import fingerprint
from tests.raft.search.safety import Applied, Elected, Fact, Installed, NodeSummary

READS_PER_INDEX = 10
"""A read's context is the highest index applied anywhere at its start times this, plus a serial."""


class Kind(enum.IntEnum):
    """The kind of an action."""

    EVENT = enum.auto()
    TIMEOUT = enum.auto()
    CAMPAIGN = enum.auto()
    """Start an election, as after a successful pre-vote."""
    TICK = enum.auto()
    """Send heartbeats, or repeat a read request."""
    PROPOSE = enum.auto()
    SYNC = enum.auto()
    DRAIN = enum.auto()
    CRASH = enum.auto()
    LOSE_LOG = enum.auto()


class Action(NamedTuple):
    """Something that happens to one host.

    Attributes:
        number: The value to propose; for a restart, whether the node draws new random numbers.
    """

    kind: Kind
    event: events.Event | None = None
    number: int = 0

    def __repr__(self) -> str:
        return self.kind.name if self.event is None else repr(self.event)


class Mode(enum.IntEnum):
    """The driver's behavior after an action."""

    PLAIN = enum.auto()
    STALL = enum.auto()
    """Carry out the effects, but leave the writes unsynced."""
    BATCH = enum.auto()
    """Take no effects yet, as if another event arrived in the same loop iteration."""


class Disk(NamedTuple):
    """A host's durable state."""

    hard_state: HardState
    snapshot: SnapshotMeta
    entries: tuple[Entry, ...] = ()
    required_index: int = 0


class UnsyncedWrite(NamedTuple):
    """A write in flight, and the messages that wait for it."""

    seq: Seq
    hard_state: HardState | None
    snapshot: SnapshotMeta | None
    entries: tuple[Entry, ...]
    held: frozenset[Message] = frozenset()


class Output:
    """The externally visible results of one action."""

    def __init__(self) -> None:
        self.sent: list[Message] = []
        self.facts: list[Fact] = []
        self.has_written = False


class _Numbers(NamedTuple):
    """Stands in for ``Random``, whose state would be slow to copy."""

    draws: int

    def randrange(self, _: int) -> int:
        return 0

    def getrandbits(self, _: int) -> int:
        return 100 * self.draws


class Host:
    """A node and its disk. The search copies hosts with ``pickle``."""

    def __init__(self, config: RaftConfig, origin: SnapshotMeta) -> None:
        self._config = config
        self._origin = origin
        self._draws = 0
        self.disk = Disk(HardState(origin.term, NO_NODE, origin.index), origin)
        self._boot()

    def _boot(self) -> None:
        disk = self.disk
        self.node = RaftNode(
            self._config,
            cast("Random", _Numbers(self._draws)),
            hard_state=disk.hard_state,
            snapshot=disk.snapshot,
            entries=list(disk.entries),
            applied=disk.snapshot.index,
            required_index=Index(disk.required_index),
        )
        self.writes: list[UnsyncedWrite] = []
        self._is_batching = False

    # --- queries ----------------------------------------------------------------------------------

    def fingerprint(self) -> Hashable:
        """Return everything that affects this host's future."""
        writes = tuple([write[1:] for write in self.writes])
        return fingerprint(self.node._core), self.disk, writes, self._draws, self._is_batching

    def summary(self) -> NodeSummary:
        """Return the part of the state that the safety properties depend on."""
        core, disk = self.node._core, self.disk
        last = disk.entries[-1] if disk.entries else disk.snapshot
        return NodeSummary(
            node_id=core.node_id,
            leads_term=core.term if core.role is Role.LEADER else 0,
            is_mute=bool(core.required_index),
            configuration=core.membership.current,
            base_index=core.log.base_index,
            entries=tuple(core.log._entries),
            position=(core.log.last_term, core.log.last_index),
            durable_base_index=disk.required_index or disk.snapshot.index,
            durable_entries=disk.entries,
            durable_position=None if disk.required_index else (last.term, last.index),
        )

    def actions(self) -> Iterator[tuple[str, Action]]:
        """Yield the actions that depend on this host alone, each after its budget's name or ""."""
        core = self.node._core
        if self.writes:
            yield "", Action(Kind.SYNC)
        if self._is_batching:
            yield "", Action(Kind.DRAIN)
        if core.leadership is None:
            yield "timeouts", Action(Kind.TIMEOUT)
            yield "campaigns", Action(Kind.CAMPAIGN)
            if core.pending_reads.in_round:
                yield "ticks", Action(Kind.TICK)
            if core.leader:
                yield "disconnects", Action(Kind.EVENT, events.PeerUnreachable(core.leader))
            return
        yield "ticks", Action(Kind.TICK)
        for peer, progress in core.leadership.progress.items():
            yield "disconnects", Action(Kind.EVENT, events.PeerUnreachable(peer))
            if progress.state is ProgressState.SNAPSHOT:
                for ok, index in ((False, Index(0)), (True, core.applied_index)):
                    yield "reports", Action(Kind.EVENT, events.SnapshotSent(peer, ok, index))

    @property
    def may_lose_log(self) -> bool:
        """Whether the disk has entries to lose."""
        disk = self.disk
        return not disk.required_index and bool(disk.entries or disk.snapshot != self._origin)

    # --- actions ----------------------------------------------------------------------------------

    def act(self, action: Action, mode: Mode) -> Output:
        """Perform an action, with the node's own invariants checked at every step."""
        output = Output()
        if action.kind in (Kind.CRASH, Kind.LOSE_LOG):
            self._restart(action)
        node, core = self.node, self.node._core
        configuration = node.configuration
        node._checker = InvariantChecker(core)
        self._step(action, output)
        self._is_batching = mode is Mode.BATCH
        is_stalled = mode is Mode.STALL or bool(self.writes)
        while not self._is_batching:
            if (effects := node.take_effects()) is not None:
                self._send_and_write(effects, output)
                self._apply(effects, configuration, output)
            elif self.writes and not is_stalled:
                self._sync(output)
            else:
                break
        node._checker = None
        self._reset_leftovers()
        return output

    def _restart(self, action: Action) -> None:
        if action.kind is Kind.LOSE_LOG:
            last_index = self.disk.snapshot.index + len(self.disk.entries)
            self.disk = Disk(self.disk.hard_state, self._origin, (), last_index)
        self._draws += action.number
        self._boot()

    def _step(self, action: Action, output: Output) -> None:
        node, core, event = self.node, self.node._core, action.event
        if event is not None:
            is_vote = isinstance(event, events.Receive) and isinstance(event.message, RequestVote)
            if is_vote and core.role is not Role.LEADER:
                # Stickiness would only drop the request, which the network can do as well.
                core.election_elapsed = core.config.election_ticks
            node.step(event)
        elif action.kind is Kind.TIMEOUT:
            core.election_elapsed = core.election_timeout
            node.step(events.Tick())
        elif action.kind is Kind.CAMPAIGN and candidate.may_campaign(core):
            candidate.campaign(core, pre_vote=False)
        elif action.kind is Kind.TICK:
            core.pending_reads.request_ticks = core.config.election_ticks
            node.step(events.Tick())
        elif action.kind is Kind.PROPOSE:
            node.step(events.Propose([Proposal(1, b"%d" % action.number)]))
        elif action.kind is Kind.SYNC:
            self._sync(output)

    def _reset_leftovers(self) -> None:
        """Reset the timers, which fire only as actions, and the index of a finished read round."""
        core = self.node._core
        core.election_elapsed, core.election_timeout = 0, core.config.election_ticks
        if core.leadership is not None:
            core.leadership.ticks = core.leadership.quorum_elapsed = 0
        if not core.pending_reads.heartbeat_round:
            core.pending_reads.index = Index(0)

    # --- the rules of ``Driver`` ------------------------------------------------------------------

    def _send_and_write(self, effects: Effects, output: Output) -> None:
        for message in effects.messages:
            if isinstance(message, InstallSnapshot):
                meta = self.node.snapshot_meta(self.node.applied_index)
                output.sent.append(replace(message, meta=meta))
            else:
                output.sent.append(message)
        if effects.must_persist:
            output.has_written = True
            entries = tuple(effects.entries)
            self.writes.append(
                UnsyncedWrite(effects.seq, effects.hard_state, effects.snapshot, entries)
            )
        if self.writes:
            last = self.writes[-1]
            self.writes[-1] = last._replace(held=last.held.union(effects.messages_after_sync))
        else:
            output.sent += effects.messages_after_sync

    def _apply(self, effects: Effects, before: Configuration, output: Output) -> None:
        node = self.node
        if effects.role_change is not None and effects.role_change.role is Role.LEADER:
            output.facts.append(Elected(node.term))
        if effects.snapshot is not None:
            output.facts.append(Installed(effects.snapshot))
            node.step(events.SnapshotInstalled(effects.snapshot))
        if effects.committed:
            configurations = (before, node.configuration)
            output.facts += [Applied(each, node.term, configurations) for each in effects.committed]
            node.step(events.Applied(effects.committed[-1].index))
        for read in effects.reads:
            assert node.applied_index >= read.context // READS_PER_INDEX, "a read is stale"

    def _sync(self, output: Output) -> None:
        write, disk = self.writes.pop(0), self.disk
        if write.snapshot is not None:
            disk = Disk(disk.hard_state, write.snapshot)
        if write.entries:
            kept = disk.entries[: write.entries[0].index - disk.snapshot.index - 1]
            disk = disk._replace(entries=kept + write.entries)
        self.disk = disk._replace(hard_state=write.hard_state or disk.hard_state)
        output.sent += write.held
        self.node.step(events.Persisted(write.seq))
