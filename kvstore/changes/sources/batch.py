"""Checks and makes writes that name their keys, such as a put or a deletion.

They need no plan, and so no read permission. Only what their checks have read can conflict.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain, islice

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.checks.check import Change
from kvstore.changes.checks.empty_layers import emptied_layers
from kvstore.changes.checks.permissions import denial
from kvstore.changes.checks.pipeline import decide, run_checks
from kvstore.changes.consequences import KeyChanges
from kvstore.changes.host import Host
from kvstore.changes.send import Send, send_batch
from kvstore.types import calls
from kvstore.types.batch import nested_operations


async def run_batch(
    host: Host, request: t.ChangeRequest, batch: t.BatchRequest, response: t.ChangeResponse
) -> bool:
    """Make one attempt, as ``attempts.repeat`` describes, and fill in the response."""
    if request.for_console and request.dry_run:
        # The store checks permissions only in the write, after the user has left the form.
        puts = [each.request_put.key for each in batch.success if each.request_put]
        if forbidden := await host.forbidden(puts):
            raise denial(forbidden)
    # Only one branch runs, so together they could seem to break a document.
    probe = t.BatchRequest(batch.compare)
    holds = not batch.compare or (await send_batch(host.send, probe, idempotent=True)).succeeded
    operations = list(nested_operations(batch.success if holds else batch.failure))
    writes = KeyChanges.of_operations(operations, batch.hints)
    # Deleting the key that equals a layer's prefix is how its mark is removed.
    emptied = await emptied_layers(host, writes)
    marks = [each for each in emptied if t.DeleteRangeRequest(each) not in writes.deletes]
    # A transaction must not put a key that it deletes, and only an outer range can be split.
    nested = [each for each in (batch.success if holds else batch.failure) if each.request_txn]
    inner = KeyChanges.of_operations(list(nested_operations(nested)))
    marks = [each for each in marks if not _deletes_mark(inner, each)]
    change = Change(host, request, writes, batch, marks=marks)
    decide(change, await run_checks(change), response)
    response.hints = _attachable(change.hints, batch)
    batch = replace(batch, hints=[*batch.hints, *response.hints])
    # A caller that writes the batch itself learns from these that it needs the engine.
    response.hints += change.retyped
    response.transactions = 1
    if not request.dry_run:
        branch = batch.success if holds else batch.failure
        parts = [_around(each, marks) for each in branch]
        marked = [*chain(*parts), *(_mark(host, writes, each) for each in marks)]
        batch = replace(batch, success=marked) if holds else replace(batch, failure=marked)
        response.result = await _write(host.send, change.with_retyped(batch, on_success=holds))
        if response.result.succeeded == holds:
            response.result.responses = _joined(response.result.responses, parts)
        assert response.result.header is not None, "response has no header"
        response.revision = response.result.header.revision
    return True


def _attachable(hints: Iterable[t.KeyHint], batch: t.BatchRequest) -> list[t.KeyHint]:
    """Keep the hints of the keys that one outer put writes. A hint applies to both branches."""
    outer = [*batch.success, *batch.failure]
    counts = Counter(op.request_put.key for op in nested_operations(outer) if op.request_put)
    keys = {op.request_put.key for op in outer if op.request_put}
    return [each for each in hints if each.key in keys and counts[each.key] == 1]


def _deletes_mark(writes: KeyChanges, layer: bytes) -> bool:
    return any(low == layer for low, _ in writes.deleted_under(layer))


def _around(operation: t.RequestOp, marks: Sequence[bytes]) -> list[t.RequestOp]:
    """Split the deletion of a range so that it spares some marks."""
    delete = operation.request_delete_range
    if delete is None or not delete.range_end:
        return [operation]
    parts, start = [], delete.key
    for mark in sorted(marks):
        if _deletes_mark(KeyChanges(deletes=[delete]), mark):
            if start < mark:
                parts.append(replace(delete, key=start, range_end=mark))
            start = mark + b"\0"
    parts.append(replace(delete, key=start))
    return [t.RequestOp(request_delete_range=each) for each in parts]


def _joined(
    responses: Iterable[t.ResponseOp], parts: Sequence[Sequence[t.RequestOp]]
) -> list[t.ResponseOp]:
    """Return one response for each of the caller's operations."""
    remaining, joined = iter(responses), []
    for each in parts:
        first, *others = islice(remaining, len(each))
        for other in filter(None, (it.response_delete_range for it in others)):
            assert first.response_delete_range is not None, "only a deletion is split"
            first.response_delete_range.deleted += other.deleted
            first.response_delete_range.prev_kvs += other.prev_kvs
        joined.append(first)
    return joined


def _mark(host: Host, writes: KeyChanges, key: bytes) -> t.RequestOp:
    is_new = t.Compare(target=t.CompareTarget.VERSION, key=key, version=0)
    put = t.RequestOp(request_put=t.PutRequest(key))
    # A condition needs read permission, and a value that a range deletes must not stay.
    if _deletes_mark(writes, key) or not host.may_read(key):
        return put
    return t.RequestOp(request_txn=t.TxnRequest([is_new], [put]))


async def _write(send: Send, batch: t.BatchRequest) -> t.TxnResponse:
    """Send one plain operation as its own call, which the audit log and the metrics then show."""
    if len(batch.success) == 1 and not (batch.compare or batch.failure or batch.hints):
        (operation,) = batch.success
        if operation.request_put is not None:
            put = await send(calls.PUT, operation.request_put)
            return t.TxnResponse(put.header, True, [t.ResponseOp(response_put=put)])
        if operation.request_delete_range is not None:
            deleted = await send(calls.DELETE_RANGE, operation.request_delete_range)
            results = [t.ResponseOp(response_delete_range=deleted)]
            return t.TxnResponse(deleted.header, True, results)
    return await send_batch(send, batch)
