"""Checks and makes writes that name their keys, such as a put or a deletion.

They need no plan, and so no read permission, and never conflict with another write.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.checks.empty_layers import emptied_layers, mark_notice
from kvstore.changes.checks.gateway_checks import check_gateway
from kvstore.changes.checks.readers import check_types, check_unbroken, reader_notices
from kvstore.changes.checks.unmasked import check_masked
from kvstore.changes.consequences import KeyChanges, Reader, notices_for, objections_to
from kvstore.changes.consequences.reader import checked
from kvstore.changes.host import Host
from kvstore.changes.rollouts import write_warnings
from kvstore.changes.send import Send, send_batch
from kvstore.client.neighbors import check_neighbors
from kvstore.errors import ErrorKind
from kvstore.types import NoticeKind, calls
from kvstore.types.prefixes import check_all_keys

_HARMS: Final = (
    NoticeKind.WRONG_TYPE,
    NoticeKind.BROKEN_READER,
    NoticeKind.INVALID_DOCUMENT,
    NoticeKind.UNINTENDED_ACCESS,
)


async def run_batch(
    host: Host, request: t.ChangeRequest, batch: t.BatchRequest, response: t.ChangeResponse
) -> None:
    """Fill in the response as the change proceeds. Raises as ``engine.run`` does."""
    await _check_deletions(host.send, request, _operations([*batch.success, *batch.failure]))
    # Only one branch runs, so together they could seem to break a document.
    probe = t.BatchRequest(batch.compare)
    holds = not batch.compare or (await send_batch(host.send, probe, idempotent=True)).succeeded
    operations = list(_operations(batch.success if holds else batch.failure))
    writes = KeyChanges.of_operations(operations, batch.hints)
    # Deleting the key that equals a layer's prefix is how its mark is removed.
    emptied = await emptied_layers(host, writes)
    marks = [t.PutRequest(it) for it in emptied if t.DeleteRangeRequest(it) not in writes.deletes]
    await host.check_ownership(writes)
    reader = Reader(host.send, host.hidden_issuers)
    response.notices = await objections_to(reader, writes) + await notices_for(reader, writes)
    response.notices += [mark_notice(each.key) for each in marks]
    writes.puts.extend(marks)
    hints: list[t.KeyHint] = []
    response.notices += await reader_notices(host, writes, lambda it: hints.extend(it.hints))
    response.hints = _attachable(hints, batch)
    batch = replace(batch, hints=[*batch.hints, *response.hints])
    if not request.for_rollout:
        rollouts = write_warnings(host.send, writes)
        response.notices += await checked(
            NoticeKind.ROLLOUT, "whether a rollout is in progress", rollouts
        )
    if not request.force and any(it.kind in _HARMS for it in response.notices):
        # If the store rejects the puts, none of the harm happens.
        notices = response.notices
        response.notices = [it for it in notices if it.kind not in _HARMS]
        await _check_allowed(host, writes)
        response.notices = notices
        check_unbroken(request, response)
        check_types(request, response)
    check_masked(request, response)
    check_gateway(request, response)
    response.transactions = 1
    if not request.dry_run:
        branch = batch.success if holds else batch.failure
        marked = [*branch, *map(_put_if_new, marks)]
        batch = replace(batch, success=marked) if holds else replace(batch, failure=marked)
        response.result = await _write(host.send, batch)
        if response.result.succeeded == holds:
            del response.result.responses[len(branch) :]
        assert response.result.header is not None, "response has no header"
        response.revision = response.result.header.revision


def _attachable(hints: list[t.KeyHint], batch: t.BatchRequest) -> list[t.KeyHint]:
    """Keep the hints of the keys that one outer put writes. A hint applies to both branches."""
    outer = [*batch.success, *batch.failure]
    counts = Counter(op.request_put.key for op in _operations(outer) if op.request_put)
    keys = {op.request_put.key for op in outer if op.request_put}
    return [each for each in hints if each.key in keys and counts[each.key] == 1]


def _put_if_new(put: t.PutRequest) -> t.RequestOp:
    is_new = t.Compare(target=t.CompareTarget.VERSION, key=put.key, version=0)
    return t.RequestOp(request_txn=t.TxnRequest([is_new], [t.RequestOp(request_put=put)]))


async def _check_allowed(host: Host, writes: KeyChanges) -> None:
    """Raise the store's own errors first, because forcing the puts would not get past them."""
    from kvstore.schemas.checker import ViolationError

    if await host.forbidden([put.key for put in writes.puts]):
        raise ErrorKind.PERMISSION_DENIED.error()
    request = t.PolicyValidateRequest(writes.puts, hints=writes.hints)
    result = await Reader(host.send).read_extension(request, t.PolicyValidateResponse)
    if result.violations:
        raise ViolationError(result.violations)


async def _check_deletions(
    send: Send, request: t.ChangeRequest, operations: Iterable[t.RequestOp]
) -> None:
    """Reject the deletion of a prefix that covers more keys than it names."""
    force = "'kvstore del --force'" if request.for_console else "--force ('force' in the API)"
    for delete in filter(None, (each.request_delete_range for each in operations)):
        if (delete.key, delete.range_end) == (b"\0", t.OPEN_END):
            check_all_keys(b"", all_keys=request.all_keys, spelling="'all_keys'")
        if not request.force:
            await check_neighbors(send, delete, force=force)


def _operations(branch: list[t.RequestOp]) -> Iterator[t.RequestOp]:
    """Yield the operations of a branch, and of both branches of its nested transactions."""
    pending = [branch]
    while pending:
        for operation in pending.pop():
            if (nested := operation.request_txn) is not None:
                pending += [nested.success, nested.failure]
            yield operation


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
