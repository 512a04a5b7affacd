"""State machine bugs: revisions, transactions, leases and snapshots."""

from typing import Any

from kvstore.member.node.snapshots.manager import SnapshotManager
from kvstore.member.node.storage import bootstrap
from kvstore.store.apply.dedup import DedupTable
from kvstore.store.apply.snapshot_writer import Capture
from kvstore.store.apply.state_machine import StateMachine
from kvstore.store.lease.lessor import Lessor
from kvstore.store.mvcc.restore import Restoration
from kvstore.store.mvcc.store import Store
from kvstore.store.mvcc.txn import _Execution
from kvstore.types import Compare, CompareTarget, KeyValue, LeaseId, Revision, TxnRequest
from tests.sim.mutants.planting import AGED, Original, mutant


@mutant("equality", bootstrap._load)
def snapshot_without_the_ids(original: Original, *args: Any) -> StateMachine:
    """A member that starts from a snapshot forgets which commands it has applied (thesis §6.3: the
    sessions are part of the state).
    """
    machine: StateMachine = original(*args)
    machine.origins = DedupTable()
    return machine


@mutant("equality", SnapshotManager._load)
async def snapshot_loses_attachments(
    original: Original, self: SnapshotManager, file: Any
) -> StateMachine:
    """After a snapshot is installed, each lease keeps only its first key (a restore that assumes
    one key per lease).
    """
    return _with_first_keys(await original(self, file))


@snapshot_loses_attachments.also(bootstrap._load)
def _(original: Original, *args: Any) -> StateMachine:
    return _with_first_keys(original(*args))


def _with_first_keys(machine: StateMachine) -> StateMachine:
    lessor = machine.lessor
    for lease in sorted(lessor.holders()):
        for key in lessor.keys(lease)[1:]:
            lessor.detach(lease, key)
    return machine


@mutant("equality", SnapshotManager._load)
async def snapshot_loses_a_lease(
    original: Original, self: SnapshotManager, file: Any
) -> StateMachine:
    """An installed snapshot loses the newest lease without keys (a restore that finds leases
    through their keys).
    """
    machine: StateMachine = await original(self, file)
    lessor = machine.lessor
    bare = [lease for lease in lessor.leases.values() if not lessor.keys(lease.id)]
    if bare:
        newest = max(bare, key=lambda lease: lease.granted_index)
        lessor.revoke(LeaseId(newest.id))
    return machine


_former: dict[int, tuple[Lessor, list[Any]]] = {}


@mutant("equality", Capture.__init__)
def snapshot_has_former_leases(original: Original, self: Capture, machine: StateMachine) -> None:
    """A snapshot contains the leases of the previous snapshot (Raft §7: a snapshot is the state at
    one index).
    """
    original(self, machine)
    lessor, leases = machine.lessor, list(self._leases)
    self._leases = iter(_former.get(id(lessor), (lessor, leases))[1])
    _former[id(lessor)] = lessor, leases


@mutant("equality", StateMachine.capture)
def applied_index_is_not_atomic(original: Original, self: StateMachine) -> Capture:
    """A snapshot of a large store marks its last entry as applied but lacks that entry's writes
    (etcd's v3.5 data inconsistency, 2022: the consistent index was not saved atomically with the
    data).
    """
    captured: Capture = original(self)
    if self.store.revision > AGED and captured._log_end:
        captured._log_end -= 1
    return captured


@mutant("linearizability", _Execution._do)
def nested_transaction_is_visible_half_way(original: Original, self: _Execution, plan: Any) -> Any:
    """A nested transaction is published separately, with its own revision, exposing earlier writes
    (etcd's API: all changes of a transaction share one revision).
    """
    wrote = self._store.dirty
    result = yield from original(self, plan)
    if wrote and plan.nested == [] and self._store.dirty and len(plan.operations) > 1:
        self._store.publish()
        self._start = self._store.revision
    return result


@mutant("equality", Store.restore)
def revision_goes_back_after_recovery(
    original: Original, self: Store, found: Restoration, revision: int, *rest: int
) -> None:
    """A large store restored from a snapshot that ends with a delete goes back one revision (etcd's
    revision must not decrease after a restore).
    """
    original(self, found, revision, *rest)
    newest = found.log.record(found.log.end - 1)
    if newest is not None and not newest.version and revision > AGED:
        self.revision = Revision(revision - 1)


@mutant("linearizability", _Execution._choose)
def compare_sees_a_tombstone(
    original: Original, self: _Execution, request: TxnRequest, depth: int
) -> Any:
    """A create-revision compare on a deleted key sees the deleting revision (etcd's API: an absent
    key has create revision 0, which locks rely on).
    """
    for compare in request.compare:
        if _is_creation(compare) and len(request.compare) > 1:
            history = self._store.history(compare.key, 0)
            if history and not history[-1].version and len(history) > 2:
                request = TxnRequest(request.compare, request.failure, request.failure)
    plan = yield from original(self, request, depth)
    return plan


def _is_creation(compare: Compare) -> bool:
    return compare.target == CompareTarget.CREATE and not compare.create_revision


@mutant("watch", Store.survivors, "watches")
def tombstone_at_the_compaction_is_lost(
    original: Original, self: Store, records: list[KeyValue], compacted: int
) -> list[KeyValue]:
    """A transferred snapshot lacks the tombstones at the compacted revision (etcd's compaction
    dropped them, so watches from that revision missed deletes).
    """
    return [
        record
        for record in original(self, records, compacted)
        if record.version or record.mod_revision != compacted
    ]
