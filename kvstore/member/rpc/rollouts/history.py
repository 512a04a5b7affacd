"""The history of finished rollouts. The transaction that ends a rollout also writes its entry."""

from bisect import bisect_left
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.member.rpc.records.rollouts import HISTORY, StoredRollout, encode
from kvstore.member.rpc.rollouts import transactions
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.apply import StateMachine

KEYS_BYTES_MAX: Final = 8 * 1024
VALUES_BYTES_MAX: Final = 8 * 1024
"""The total size of an entry's old and new values. Its changes share it equally."""
CHANGES_MAX: Final = 128
REJECTION_BYTES_MAX: Final = 8 * 1024


async def entries(access: SystemAccess, prefix: bytes, revision: int = 0) -> list[t.KeyValue]:
    """Return the entries of exactly this prefix, oldest first."""
    first, end = _key(prefix, 0), _key(prefix, 2**63)
    records = (await access.read(t.RangeRequest(first, end, revision=revision))).kvs
    return [each for each in records if len(each.key) == len(first)]


async def additions(
    access: SystemAccess, stored: StoredRollout, result: t.Rollout
) -> list[t.RequestOp]:
    """Return the operations that add a rollout's result, and delete the entries over the limit."""
    bare = replace(result, canaries=[], exited=[], exposed=[], author=None)
    entry = summarized(access.backend.machine, bare)
    if len(encode(entry.rejection)) > REJECTION_BYTES_MAX:
        entry.rejection = None
    key = _key(result.prefix, stored.record.create_revision)
    excess = (await entries(access, result.prefix))[: 1 - t.ROLLOUTS_KEPT]
    # A restored or copied entry can have the same key, and a transaction writes each key once.
    deletes = [transactions.delete(each.key) for each in excess if each.key != key]
    return [*deletes, transactions.put(key, encode(entry))]


def summarized(machine: StateMachine, rollout: t.Rollout) -> t.Rollout:
    """Return a rollout with as much of its diff as fits. Its candidates must still be stored."""
    kept, size = [], 0
    for change in rollout.changes[:CHANGES_MAX]:
        if size + len(change.key) <= KEYS_BYTES_MAX:
            kept.append(change)
            size += len(change.key)
    room = VALUES_BYTES_MAX // max(2 * len(kept), 1)
    changes = [_with_excerpts(machine, each, room) for each in kept]
    return replace(rollout, changes=changes, omitted_changes=len(rollout.changes) - len(kept))


def _with_excerpts(machine: StateMachine, change: t.RolloutChange, room: int) -> t.RolloutChange:
    store, base = machine.store, change.base_revision
    # After a conflicting write, the value that the change was planned on is an earlier version.
    before = store.get(change.key)
    if before is None or before.mod_revision != base:
        before = store.get(change.key, base) if base and base >= store.compacted_revision else None
    change = replace(change, old_hint="" if before is None else store.hints.of(before))
    after = None if change.deleted else store.get(t.CANDIDATES_PREFIX + change.key)
    old, new = (b"" if each is None else each.value for each in (before, after))
    if t.is_secret_value(machine.policies, change.key, old, new):
        return masked_change(change)
    if max(len(old), len(new)) <= room:
        return replace(change, old_value=old, value=new, truncated=bool(base) and before is None)
    old, new = excerpts(old, new, room)
    return replace(change, old_value=old, value=new, truncated=True)


def masked_change(change: t.RolloutChange) -> t.RolloutChange:
    """Return a change with the mask in place of each value that it has."""
    old = t.MASK if change.base_revision else b""
    new = b"" if change.deleted else t.MASK
    return replace(change, old_value=old, value=new, masked=True, truncated=False)


def excerpts(old: bytes, new: bytes, size: int) -> tuple[bytes, bytes]:
    """Cut two values to at most ``size`` bytes around their first difference."""
    # A bisection compares in C; a loop over a megabyte would stall the member.
    lengths = range(1, len(old) + 1)
    common = bisect_left(lengths, True, key=lambda end: not new.startswith(memoryview(old)[:end]))
    start = max(common - size // 4, 0)
    return _excerpt(old, start, start + size), _excerpt(new, start, start + size)


def _excerpt(value: bytes, start: int, end: int) -> bytes:
    """Cut a value, without splitting a character if it is text."""
    try:
        value.decode()
    except UnicodeDecodeError:
        return value[start:end]
    return value[start:end].decode(errors="ignore").encode()


def _key(prefix: bytes, started: int) -> bytes:
    return HISTORY + prefix + b"\0%016x" % started
