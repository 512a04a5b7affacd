"""Key operations shared by ``Store`` and ``AsyncStore``."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import kvstore.types as t
from kvstore.client import op
from kvstore.client.lease import BaseLease, check_ttl
from kvstore.client.models import (
    ConflictError,
    Item,
    TxnResult,
    item_of,
    quote_key,
    range_of,
    recipe_name,
)
from kvstore.client.neighbors import check_neighbors
from kvstore.client.transport.base import Failover
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.retry import is_unknown_call
from kvstore.errors import KvError
from kvstore.types import calls
from kvstore.types.prefixes import changes_gateway, gateway_part
lazy from kvstore.types.definitions import DEFINITIONS, written_definition


class KeyOperations:
    """The implementation of the stores' key operations. ``Store`` documents them."""

    def __init__(self, transport: Failover[Any]) -> None:
        self._transport = transport

    async def get(self, key: Data, revision: int = 0) -> Item | None:
        """Read a key."""
        request = t.RangeRequest(key=as_bytes("key", key), revision=revision)
        response = await self._transport.invoke(calls.RANGE, request)
        return item_of(response.kvs[0]) if response.kvs else None

    async def put(
        self,
        key: Data,
        value: Data,
        if_revision: int | None,
        lease: BaseLease | None,
        ttl: int | None = None,
    ) -> int:
        """Write a key and return the new revision."""
        name = as_bytes("key", key)
        lease_id = 0 if lease is None else lease.checked_id()
        request = t.PutRequest(key=name, value=as_bytes("value", value), lease=lease_id)
        if ttl is None:
            return await self._put(request, if_revision)
        if lease is not None:
            raise ValueError("pass either ttl or lease, not both")
        check_ttl(ttl)
        # A lease that was granted twice has no keys, and expires.
        grant = t.LeaseGrantRequest(TTL=ttl)
        request.lease = (await self._transport.invoke(calls.LEASE_GRANT, grant, idempotent=True)).ID
        try:
            return await self._put(request, if_revision)
        except ConflictError:
            # Callers retry conflicts, and each attempt would leave a lease until its TTL ends.
            with suppress(KvError):
                await self._transport.invoke(
                    calls.LEASE_REVOKE, t.LeaseRevokeRequest(request.lease)
                )
            raise

    async def _put(self, request: t.PutRequest, if_revision: int | None) -> int:
        if if_revision is None:
            response = await self._transport.invoke(calls.PUT, request)
            return _revision(response)
        return await self._write_if(request.key, if_revision, t.RequestOp(request_put=request))

    async def delete(self, key: Data, if_revision: int | None) -> bool:
        """Delete a key and return whether it existed."""
        name = as_bytes("key", key)
        request = t.DeleteRangeRequest(key=name)
        if if_revision is None:
            return (await self._transport.invoke(calls.DELETE_RANGE, request)).deleted > 0
        await self._write_if(name, if_revision, t.RequestOp(request_delete_range=request))
        return if_revision > 0

    async def delete_prefix(
        self, prefix: Data, *, all_keys: bool = False, force: bool = False
    ) -> int:
        """Delete all keys under a prefix."""
        deletion = op.delete_prefix(prefix, all_keys=all_keys)
        request = deletion.request_delete_range
        assert request is not None
        if not force:
            await check_neighbors(self._transport.invoke, request, force="force=True")
            change = t.ChangeRequest(batch=t.BatchRequest(success=[deletion]), all_keys=all_keys)
            try:
                result = (await self._transport.invoke(calls.CHANGE, change)).result
                assert result is not None, "a batch has a result"
                deleted = result.responses[0].response_delete_range
                assert deleted is not None, "the batch is a deletion"
                return deleted.deleted
            except KvError as error:
                if not is_unknown_call(error):
                    raise
        return (await self._transport.invoke(calls.DELETE_RANGE, request)).deleted

    async def check_txn(
        self,
        when: Sequence[t.Compare],
        then: Sequence[t.RequestOp],
        otherwise: Sequence[t.RequestOp],
    ) -> None:
        """Reject a prefix with neighbors, an invalid definition, and harm to the gateways."""
        operations = [*then, *otherwise]
        for each in operations:
            if (request := each.request_delete_range) is not None:
                await check_neighbors(self._transport.invoke, request, force="force=True")
            elif (put := each.request_put) is not None and put.key.startswith(DEFINITIONS):
                written_definition(put)
        # A member of 0.14.0 checks only a transaction's first operation.
        if any(map(changes_gateway, operations)):
            batch = t.BatchRequest(list(when), _gateway_changes(then), _gateway_changes(otherwise))
            try:
                preview = t.ChangeRequest(batch=batch, dry_run=True, for_rollout=True)
                await self._transport.invoke(calls.CHANGE, preview)
            except KvError as error:
                if not is_unknown_call(error):
                    raise

    async def update(self, key: Data, change: Callable[[Item | None], Data]) -> Item:
        """Update a value with compare-and-swap, retrying on conflict."""
        name = as_bytes("key", key)
        item = await self.get(name)
        while True:
            value = as_bytes("value", change(item))
            expected = item.revision if item is not None else 0
            try:
                revision = await self.put(name, value, expected, None)
            except ConflictError as conflict:
                item = conflict.item
                continue
            created, version = (item.created, item.version) if item is not None else (revision, 0)
            return Item(name, value, revision, created, version + 1)

    async def add(self, key: Data, amount: int) -> int:
        """Add to a counter and return its new value."""
        if not isinstance(amount, int):
            raise TypeError(f"amount must be int, not {type(amount).__name__}")
        return int((await self.update(key, lambda old: str(_number(old) + amount))).value)

    async def leader(self, name: Data) -> Item | None:
        """Return the oldest key of an election."""
        start, end = range_of(recipe_name("an election", name) + b"/")
        request = t.RangeRequest(
            key=start,
            range_end=end,
            limit=1,
            sort_order=t.SortOrder.ASCEND,
            sort_target=t.SortTarget.CREATE,
        )
        response = await self._transport.invoke(calls.RANGE, request)
        return item_of(response.kvs[0]) if response.kvs else None

    async def txn(
        self,
        when: Sequence[t.Compare],
        then: Sequence[t.RequestOp],
        otherwise: Sequence[t.RequestOp] = (),
        *,
        idempotent: bool = False,
    ) -> TxnResult:
        """Run a transaction. Set ``idempotent`` if it may be retried after an unknown outcome."""
        request = t.TxnRequest(compare=list(when), success=list(then), failure=list(otherwise))
        response = await self._transport.invoke(calls.TXN, request, idempotent=idempotent)
        return txn_result_of(response)

    async def _write_if(self, key: bytes, revision: int, write: t.RequestOp) -> int:
        result = await self.txn([op.at_revision(key, revision)], [write], [op.get(key)])
        if not result:
            raise ConflictError(key, revision, result.items[0])
        return result.revision


def _gateway_changes(operations: Sequence[t.RequestOp]) -> list[t.RequestOp]:
    """Return the writes and the parts of deletions that are under ``gateway/``."""
    changes = []
    for each in filter(changes_gateway, operations):
        delete = each.request_delete_range
        changes.append(t.RequestOp(request_delete_range=gateway_part(delete)) if delete else each)
    return changes


def txn_result_of(response: t.TxnResponse) -> TxnResult:
    """Convert the API's response to a transaction."""
    ranges = [each.response_range for each in response.responses if each.response_range]
    items = [item_of(each.kvs[0]) if each.kvs else None for each in ranges]
    return TxnResult(response.succeeded, _revision(response), items)


def _number(item: Item | None) -> int:
    if item is None:
        return 0
    try:
        return int(item.value)
    except ValueError:
        message = f"{quote_key(item.key_bytes)} does not contain an integer: {item.value[:40]!r}"
        raise ValueError(message) from None


def _revision(response: t.PutResponse | t.TxnResponse) -> int:
    assert response.header is not None, "response has no header"
    return response.header.revision
