"""Undoes the changes of one revision in a new one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kvstore.changes.permissions import check_writable
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.client import Client, Item, TxnResult, op
from kvstore.client.batch import batch_result
from kvstore.client.lowlevel import run
from kvstore.documents.planning.changes import PlannedChange, batch_of
from kvstore.errors import ErrorKind, KvError, KvstoreError
from kvstore.tools.gitops.plan_writer import is_too_large
from kvstore.types import (
    SYSTEM_PREFIX,
    BatchRequest,
    HistoryRequest,
    KeyChange,
    KeyVersion,
    PutRequest,
    RequestOp,
    RevisionsRequest,
    calls,
)
from kvstore.util.quoting import escape_bytes, some_of


class RevertError(KvstoreError):
    """A revision cannot be reverted. Nothing was written."""

    def __init__(self, revision: int, reason: str) -> None:
        super().__init__(f"cannot revert revision {revision}: {reason}")


class Revert(NamedTuple):
    """The inverse of a revision.

    Attributes:
        revision: The revision to undo.
        plan: The changes that undo it.
        leases: The lease that each key had before the revision, if it had one.
    """

    revision: int
    plan: Plan
    leases: Mapping[bytes, int]


def restoring(
    key: bytes, item: Item | None, current: KeyVersion | None, past: KeyVersion | None
) -> PlannedChange:
    """Return the change that replaces a key's item, of the current version, with a past one."""
    hint = None if past is None or past.deleted else past.hint
    return PlannedChange(key, item, _value(past), hint, "" if current is None else current.hint)


def plan_revert(client: Client, revision: int) -> Revert:
    """Plan the inverse of a revision.

    Raises:
        RevertError: The revision is unavailable or too large, or its keys have changed since.
        KvError: The user may not read or write its keys.
    """
    history = _changes_of(client, revision)
    keys = [change.key for change in history]
    current = _txn(client, revision, BatchRequest(success=[op.get(key) for key in keys]))
    pairs = list(zip(history, current.items, strict=True))
    conflicts = [
        change.key
        for change, item in pairs
        if _value(change.written) != (None if item is None else item.value)
        or _is_retyped(client, change, item)
    ]
    if conflicts:
        raise _conflict(revision, conflicts)
    run(check_writable(client.transport.invoke, keys))
    leases = {c.key: c.previous.lease for c in history if c.previous and c.previous.lease}
    for key, lease in leases.items():
        if client.lease_time_to_live(lease).TTL < 0:
            raise RevertError(revision, f"{escape_bytes(key)} had a lease that has expired")
    changes = [restoring(each.key, item, each.written, each.previous) for each, item in pairs]
    policies = run(Policies.for_keys(client.transport.invoke, keys))
    return Revert(revision, Plan(b"", current.revision, changes, (), False, (), policies), leases)


def write_revert(client: Client, revert: Revert) -> int:
    """Write a planned revert in one transaction, and return its revision.

    Raises:
        RevertError: A key changed after the plan was made, or the transaction is too large.
    """
    changes = revert.plan.changes
    writes = [
        op.delete(key)
        if value is None
        else RequestOp(request_put=PutRequest(key, value, revert.leases.get(key, 0)))
        for key, _, value, *_ in changes
    ]
    batch = batch_of(changes, [change.condition() for change in changes])
    batch.success = writes
    result = _txn(client, revert.revision, batch)
    if not result:
        reads = BatchRequest(success=[op.get(change.key) for change in changes])
        pairs = zip(changes, _txn(client, revert.revision, reads).items, strict=True)
        raise _conflict(revert.revision, [c.key for c, item in pairs if not c.is_current(item)])
    return result.revision


def _is_retyped(client: Client, change: KeyChange, item: Item | None) -> bool:
    """Return whether a later revision kept the value that a change wrote, but not its type."""
    if item is None or change.written is None or item.revision == change.written.revision:
        return False
    request = HistoryRequest(change.key, after=item.revision - 1, limit=1)
    versions = client.call(calls.HISTORY, request).versions
    return bool(change.written.hint) and any(each.type != change.written.type for each in versions)


def _txn(client: Client, revision: int, batch: BatchRequest) -> TxnResult:
    try:
        return run(batch_result(client.transport, batch))
    except KvError as error:
        if is_too_large(error):
            raise _too_large(revision) from error
        raise


def _changes_of(client: Client, revision: int) -> list[KeyChange]:
    try:
        request = RevisionsRequest(revision=revision, changes=True, reveal=True, for_revert=True)
        response = client.call(calls.REVISIONS, request)
    except KvError as error:
        if ErrorKind.COMPACTED.matches(error):
            reason = "it is compacted; a policy with --keep-history keeps revisions revertible"
            raise RevertError(revision, reason) from error
        if ErrorKind.FUTURE_REVISION.matches(error):
            raise RevertError(revision, "it does not exist yet") from error
        raise
    if response.more:
        raise _too_large(revision)
    changes = [change for change in response.changes if not change.key.startswith(SYSTEM_PREFIX)]
    if not changes:
        raise RevertError(revision, f"it changed no keys outside {SYSTEM_PREFIX.decode()}")
    return changes


def _value(version: KeyVersion | None) -> bytes | None:
    return None if version is None or version.deleted else version.value


def _conflict(revision: int, keys: Sequence[bytes]) -> RevertError:
    return RevertError(
        revision,
        f"{some_of(list(map(escape_bytes, keys)))} changed since then, so nothing was written. "
        "Find the later revisions with 'kvstore history KEY', and revert them first",
    )


def _too_large(revision: int) -> RevertError:
    return RevertError(
        revision,
        "its changes do not fit in one transaction. Restore their prefix with "
        f"'kvstore revert --prefix PREFIX --to {revision - 1}'",
    )
