"""Checks and makes writes that name their keys, such as a put or a deletion.

They need no plan, and so no read permission, and never conflict with another write.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvstore import types as t
from kvstore.changes.consequences import Delete, KeyChanges, Put, Reader, notices_for
from kvstore.changes.consequences.reader import checked
from kvstore.changes.host import Host
from kvstore.changes.readers import check_unbroken, reader_notices
from kvstore.changes.rollouts import write_warnings
from kvstore.changes.send import Send, send_batch
from kvstore.types import NoticeKind, calls


async def run_batch(
    host: Host, request: t.ChangeRequest, batch: t.BatchRequest, response: t.ChangeResponse
) -> None:
    """Fill in the response as the change proceeds. Raises as ``engine.run`` does."""
    operations = list(_operations(batch))
    puts = [op.request_put for op in operations if op.request_put]
    deletes = [op.request_delete_range for op in operations if op.request_delete_range]
    writes = KeyChanges(
        [Put(each.key, each.value) for each in puts if not each.ignore_value],
        [Delete(each.key, each.range_end) for each in deletes],
        hints=batch.hints,
    )
    response.notices = await notices_for(Reader(host.send), writes, with_readers=False)
    response.notices += await reader_notices(host, writes)
    rollouts = write_warnings(host.send, writes)
    response.notices += await checked(
        NoticeKind.ROLLOUT, "whether a rollout is in progress", rollouts
    )
    if not request.force:
        check_unbroken(response)
    response.transactions = 1
    if not request.dry_run:
        response.result = await _write(host.send, batch)
        assert response.result.header is not None, "response has no header"
        response.revision = response.result.header.revision


def _operations(txn: t.TxnRequest) -> Iterator[t.RequestOp]:
    """Yield the operations of all branches, any of which may run."""
    pending = [txn]
    while pending:
        branches = pending.pop()
        for operation in (*branches.success, *branches.failure):
            if operation.request_txn is not None:
                pending.append(operation.request_txn)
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
