"""Fast path for runs of plain puts, the bulk of a busy cluster's workload."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, TypeGuard

from kvstore.store.commands import Body
from kvstore.types import KeyValue, LeaseId, PutRequest, PutResponse, Record

if TYPE_CHECKING:
    from kvstore.errors import KvError
    from kvstore.store.lease.lessor import Lessor
    from kvstore.store.mvcc.store import Store


def are_plain(requests: Sequence[Body]) -> TypeGuard[list[PutRequest]]:
    """Return whether all requests are puts that cannot fail: a key, a value and no lease."""
    for request in requests:
        if (
            type(request) is not PutRequest
            or not request.key
            or request.lease
            or request.ignore_value
            or request.ignore_lease
        ):
            return False
    return bool(requests)


def put_each(
    store: Store, lessor: Lessor, requests: list[PutRequest]
) -> tuple[list[KeyValue], list[tuple[Record | KvError | None, int]]]:
    """Apply plain puts, each at its own revision.

    Returns:
        The published versions, and each response with its revision.
    """
    written: list[KeyValue] = []
    responses: list[tuple[Record | KvError | None, int]] = []
    for request in requests:
        previous = store.put(request.key, request.value, 0)
        if previous is not None and previous.lease:
            lessor.detach(LeaseId(previous.lease), previous.key)
        record = store.publish_last()
        written.append(record)
        responses.append(
            (PutResponse(None, previous if request.prev_kv else None), record.mod_revision)
        )
    return written, responses
