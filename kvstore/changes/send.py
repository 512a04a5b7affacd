"""The only way in which a plan or a check reaches the cluster."""

from typing import Protocol

from kvstore import types as t
from kvstore.client.lowlevel import is_unknown_call
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.rows import Rpc


class Send(Protocol):
    """Makes one call as the caller.

    A client passes its transport's ``invoke``, and a member passes its own handlers
    (``member/rpc/documents/host.py``). Code that awaits nothing else runs in both.
    """

    async def __call__[RequestT: t.Record, ResponseT: t.Record](
        self, row: Rpc[RequestT, ResponseT], request: RequestT, /, *, idempotent: bool = False
    ) -> ResponseT:
        """Return the response, or raise a ``KvError``. An ``idempotent`` write may be repeated."""


async def send_batch(
    send: Send, batch: t.BatchRequest, *, idempotent: bool = False
) -> t.TxnResponse:
    """Run a batch. On etcd, one without hints runs as a transaction."""
    try:
        return await send(calls.BATCH, batch, idempotent=idempotent)
    except KvError as error:
        is_missing = is_unknown_call(error) and not ErrorKind.LEASE_NOT_FOUND.matches(error)
        if not is_missing or any(each.hint for each in batch.hints):
            raise
    txn = t.TxnRequest(batch.compare, batch.success, batch.failure)
    return await send(calls.TXN, txn, idempotent=idempotent)
