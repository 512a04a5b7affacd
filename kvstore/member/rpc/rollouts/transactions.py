"""The transactions that start, commit and remove a rollout."""

import msgspec

from kvstore import types as t
from kvstore.member.rpc.records.rollouts import (
    CHECKS,
    DRIVERS,
    RESULTS,
    ROLLOUTS,
    StoredRollout,
    encode,
    mod_revision,
)
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store


def plain(changes: list[t.RolloutChange]) -> t.TxnRequest:
    """Build the transaction that makes the changes, unless any of their keys has changed."""
    operations = [
        delete(change.key)
        if change.deleted
        # As with ``kvstore apply``, an existing key keeps its lease.
        else put(change.key, change.value, keep_lease=change.base_revision != 0)
        for change in changes
    ]
    return t.TxnRequest([unchanged(each.key, each.base_revision) for each in changes], operations)


def writes(txn: t.TxnRequest) -> list[t.PutRequest | t.DeleteRangeRequest]:
    """Return the operations of a transaction from ``plain``."""
    return [write for op in txn.success if (write := op.request_put or op.request_delete_range)]


def hints_of(changes: list[t.RolloutChange]) -> list[t.KeyHint]:
    """Return the hints that the changes set."""
    return [t.KeyHint(each.key, each.hint) for each in changes if each.sets_hint]


def start(rollout: t.Rollout, revision: int) -> t.TxnRequest:
    """Build the transaction that stores a rollout, unless any was started after a revision."""
    none_started = t.Compare(
        t.CompareResult.LESS,
        t.CompareTarget.CREATE,
        ROLLOUTS,
        create_revision=revision + 1,
        range_end=prefix_end(ROLLOUTS),
    )
    changes = rollout.changes
    candidates = [put(t.CANDIDATES_PREFIX + c.key, c.value) for c in changes if not c.deleted]
    keys = [
        t.RolloutChange(
            change.key,
            change.base_revision,
            deleted=change.deleted,
            hint=change.hint if change.sets_hint else "",
            sets_hint=change.sets_hint,
        )
        for change in changes
    ]
    record = put_record(ROLLOUTS, msgspec.structs.replace(rollout, changes=keys))
    return t.TxnRequest([none_started, *plain(changes).compare], [*candidates, record])


def commit(
    stored: StoredRollout, changes: list[t.RolloutChange], guards: list[t.Compare]
) -> t.TxnRequest:
    """Build the transaction that writes the real keys and ends the rollout."""
    result = msgspec.structs.replace(stored.rollout, state=t.RolloutState.COMMITTED)
    txn = plain(changes)
    txn.compare += [is_current(stored), *guards]
    txn.success += [*removal(result), put_result(result)]
    return txn


def removal(rollout: t.Rollout) -> list[t.RequestOp]:
    """Return the operations that delete a rollout's record, driver, check and candidates."""
    candidates = [t.CANDIDATES_PREFIX + each.key for each in rollout.changes if not each.deleted]
    own = [namespace + rollout.prefix for namespace in (ROLLOUTS, DRIVERS, CHECKS)]
    return list(map(delete, candidates + own))


def with_candidates(store: Store, changes: list[t.RolloutChange]) -> list[t.RolloutChange]:
    """Return stored changes with their values."""
    records = [store.get(t.CANDIDATES_PREFIX + change.key) for change in changes]
    return [
        change if record is None else msgspec.structs.replace(change, value=record.value)
        for change, record in zip(changes, records, strict=True)
    ]


def has_changed(store: Store, change: t.RolloutChange) -> bool:
    """Return whether a key was written after its change was planned."""
    return mod_revision(store, change.key) != change.base_revision


def put_record(namespace: bytes, rollout: t.Rollout) -> t.RequestOp:
    """Return the operation that stores a rollout."""
    return put(namespace + rollout.prefix, encode(rollout))


def put_result(rollout: t.Rollout) -> t.RequestOp:
    """Return the operation that stores a finished rollout, which has no canaries."""
    return put_record(RESULTS, msgspec.structs.replace(rollout, canaries=[]))


def is_current(stored: StoredRollout) -> t.Compare:
    """Return the condition that a rollout's record is unchanged."""
    return unchanged(stored.record.key, stored.record.mod_revision)


def unchanged(key: bytes, revision: int) -> t.Compare:
    """Return the condition that a key has a mod revision, where 0 means that it is absent."""
    return t.Compare(t.CompareResult.EQUAL, t.CompareTarget.MOD, key, mod_revision=revision)


def delete(key: bytes) -> t.RequestOp:
    """Return the operation that deletes a key."""
    return t.RequestOp(request_delete_range=t.DeleteRangeRequest(key))


def put(key: bytes, value: bytes = b"", lease: int = 0, *, keep_lease: bool = False) -> t.RequestOp:
    """Return the operation that writes a key."""
    return t.RequestOp(request_put=t.PutRequest(key, value, lease, ignore_lease=keep_lease))
