"""Batch writes that also work with etcd."""

from typing import Any

import kvstore.types as t
from kvstore.client.kv import txn_result_of
from kvstore.client.models import TxnResult
from kvstore.client.transport.base import Failover
from kvstore.client.transport.retry import is_unknown_call
from kvstore.errors import KvError
from kvstore.types import calls


async def write_batch(transport: Failover[Any], request: t.BatchRequest) -> t.TxnResponse:
    """Run a batch. On etcd, one without hints runs as a transaction."""
    try:
        return await transport.invoke(calls.BATCH, request)
    except KvError as error:
        if not is_unknown_call(error) or any(each.hint for each in request.hints):
            raise
    txn = t.TxnRequest(request.compare, request.success, request.failure)
    return await transport.invoke(calls.TXN, txn)


async def batch_result(transport: Failover[Any], request: t.BatchRequest) -> TxnResult:
    """Run a batch, and return its result as ``Store.txn`` does."""
    return txn_result_of(await write_batch(transport, request))
