"""Node bugs: the order of effects, proposals, reads and snapshot transfers."""

from typing import Any

from msgspec.structs import replace

from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.replication.reads import Reads
from kvstore.member.node.replication.steady_clock import SteadyClock
from kvstore.member.node.replication.voter_clocks import VoterClocks
from kvstore.member.node.snapshots.manager import SnapshotManager
from kvstore.member.rpc.kv import KvHandlers
from kvstore.store.apply.dedup import DedupTable
from kvstore.store.apply.state_machine import StateMachine
from kvstore.types import TxnRequest
from raft.effects import Effects
from raft.events import Persisted
from raft.messages import AppendEntriesReply
from raft.types import NO_NODE, Role, Seq
from tests.sim.mutants.planting import Original, mutant

ROUNDS = 20


def _send_too_early(driver: Driver, effects: Effects) -> None:
    """Send the messages that should wait for the disk."""
    for message in effects.messages_after_sync:
        driver._peers.send(message)
    effects.messages_after_sync.clear()


@mutant("durability", Driver._carry_out)
def vote_leaves_before_the_disk(original: Original, self: Driver, effects: Effects) -> None:
    """A vote is sent before it is durable, if nothing else is being written (Raft figure 2:
    persistent state is updated before responding).
    """
    if effects.hard_state is not None and not effects.entries and effects.snapshot is None:
        _send_too_early(self, effects)
    original(self, effects)


@mutant("durability", Driver._carry_out)
def candidate_leads_before_its_own_vote_is_durable(
    original: Original, self: Driver, effects: Effects
) -> None:
    """A candidate requests votes and counts its own as soon as that is queued for the disk (thesis
    §10.2.1, wrongly extended from entries to votes).
    """
    if self.raft.role is not Role.CANDIDATE or effects.hard_state is None:
        original(self, effects)
        return
    _send_too_early(self, effects)
    original(self, effects)
    self.step(Persisted(effects.seq))


@mutant("durability", Driver.persisted)
def leader_counts_what_is_only_queued(original: Original, self: Driver, seq: Seq) -> None:
    """When a write becomes durable, everything queued since counts as durable too (a group commit,
    as in PostgreSQL, that acknowledges the wrong end of the batch).
    """
    leads = self.role is Role.LEADER
    original(self, self._queued_seq if leads and self._queued_seq == seq + 1 else seq)


@mutant("linearizability", Reads.take_context)
def late_reads_share_an_old_round(original: Original, self: Reads) -> int | None:
    """After the first rounds, reads join a round that is already in flight (thesis §6.4, step 2: a
    read must wait for a round that started after it).
    """
    in_flight = max(self._rounds, default=0)
    if self.unsent and in_flight > ROUNDS:
        self._rounds[in_flight].extend(self.unsent)
        self.unsent = []
    context: int | None = original(self)
    return context


@mutant("linearizability", KvHandlers.txn)
def compare_is_evaluated_before_proposing(
    original: Original,
    self: KvHandlers,
    request: TxnRequest,
    caller: Any,
    reply: Any,
    ops_max: int = 0,
) -> None:
    """A transaction whose compares fail locally returns immediately, without first catching up
    with the acknowledged writes (etcd evaluates compares at apply time).
    """
    failure_branch = self._failing(request, 0)
    if failure_branch is None:
        original(self, request, caller, reply, ops_max)
    else:
        self._txn_here(failure_branch, caller, reply, original=request)


@mutant("equality", SnapshotManager._load)
async def forgotten_ids_of_others(
    original: Original, self: SnapshotManager, file: Any
) -> StateMachine:
    """An installed snapshot keeps only the IDs of this member's own commands (thesis §6.3: the
    sessions of all clients are part of the state).
    """
    machine: StateMachine = await original(self, file)
    own = [row for row in machine.origins.rows() if row[0] == self._view.member_id]
    machine.origins = DedupTable()
    for row in own:
        machine.origins.restore(row)
    return machine


@mutant("durability", Driver._carry_out)
def snapshot_is_acknowledged_before_its_mark(
    original: Original, self: Driver, effects: Effects
) -> None:
    """A received snapshot is acknowledged before its mark is in the log (LogCabin and etcd use the
    order file, mark, release).
    """
    if effects.snapshot is not None:
        _send_too_early(self, effects)
    original(self, effects)


@mutant("durability", Driver.persisted)
def late_acknowledgement_goes_to_the_new_leader(original: Original, self: Driver, seq: Seq) -> None:
    """An acknowledgment whose entries are truncated while it waits for the disk is sent to the new
    leader, in the new term (etcd-io/raft, testdata/async_storage_writes_append_aba_race.txt).
    """
    for due, messages in self._held:
        for place, message in enumerate(messages if due <= seq else ()):
            late = isinstance(message, AppendEntriesReply) and message.accepted
            if late and message.term < self.raft.term and self.leader != NO_NODE:
                messages[place] = replace(message, receiver=self.leader, term=self.raft.term)
    original(self, seq)


@mutant("time", VoterClocks.now, "leases")
def leader_trusts_its_own_clock(_: Original, self: VoterClocks) -> float:
    """The leader dates commands by its own wall clock, without comparing it with the voters'."""
    return self._wall_clock()


@mutant("time", SteadyClock.expiry_time, "policies")
def leap_is_credited_at_once(_: Original, self: SteadyClock, monotonic: float, __: float) -> float:
    """History expires by a leap of the clocks as soon as a majority agrees on it."""
    return monotonic + self._offset
