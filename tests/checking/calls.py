"""Maps calls to store requests, and finds the calls that may have written a revision.

A response carries the revision that the call wrote or read, which fixes its position. Any other
revision was written by a call of unknown outcome, a call whose response does not show whether it
wrote, a lock or campaign that enqueued or gave up, or a lease expiry.
"""

from bisect import bisect_left
from itertools import accumulate
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import astuple

from kvstore.errors import KvError
from kvstore.types import (
    CampaignRequest,
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    LeaderKey,
    LockRequest,
    ProclaimResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RequestOp,
    ResponseOp,
    SortOrder,
    SortTarget,
    TxnRequest,
    TxnResponse,
)
from tests.checking.history import Outcome
from tests.checking.model import LeaseEnd, execute

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.checking.history import History, Operation
    from tests.checking.model import Request
    from tests.checking.past import Past

LOCK_LEASE_SECONDS = 60
"""The TTL granted to a lock or campaign without a lease."""
FIRST_REVISION = 1
"""The revision of an empty store."""
KEY_CALLS = ("put", "range", "delete_range", "txn", "batch")
ORDERED = (
    *KEY_CALLS,
    "lease_grant",
    "lease_revoke",
    "compact",
    "lock",
    "unlock",
    "campaign",
    "proclaim",
    "leader",
    "resign",
)
"""Calls whose response carries a revision that was current while they were in flight."""


def revision_of(operation: Operation) -> int:
    """Return the revision at which a call was served, or 0 if the response does not show it."""
    header = getattr(operation.response, "header", None)
    return 0 if header is None else int(header.revision)


class SeenRevisions:
    """The newest revision that clients had seen at each point in time.

    Args:
        history: The recorded history.
        since: The revision before the first call.
    """

    def __init__(self, history: History, since: int = FIRST_REVISION) -> None:
        rows = sorted(
            (operation.returned_at, revision_of(operation), number)
            for number, operation in enumerate(history.operations)
            if operation.method in ORDERED and revision_of(operation)
        )
        self._times = [row[0] for row in rows]
        self._newest = list(accumulate((row[1:] for row in rows), max, initial=(since, -1)))

    def before(self, at: float) -> tuple[int, int]:
        """Return the newest revision seen before a time, and its operation's index or -1."""
        return self._newest[bisect_left(self._times, at)]


# --- call semantics -------------------------------------------------------------------------------


def meaning_of(operation: Operation) -> Request | None:
    """Return the model request that a call amounts to, or None."""
    request = operation.request
    match operation.method:
        case "put" | "range" | "delete_range" | "txn" | "batch":
            return request
        case "lease_revoke":
            return LeaseEnd(request.ID)
        case "unlock":
            return DeleteRangeRequest(request.key)
        case "resign":
            return _as_leader(request.leader, DeleteRangeRequest(request.leader.key))
        case "proclaim":
            put = PutRequest(request.leader.key, request.value, request.leader.lease)
            return _as_leader(request.leader, put)
        case "leader":
            name = request.name
            oldest = RangeRequest(name + b"/", name + b"0", limit=1, sort_order=SortOrder.ASCEND)
            oldest.sort_target = SortTarget.CREATE
            return oldest
    return None


def _as_leader(leader: LeaderKey, write: PutRequest | DeleteRangeRequest) -> TxnRequest:
    """Return a write conditional on the leader key's create revision (0: the key is absent)."""
    compare = Compare(target=CompareTarget.CREATE, key=leader.key, create_revision=leader.rev)
    if isinstance(write, PutRequest):
        return TxnRequest([compare], [RequestOp(request_put=write)])
    return TxnRequest([compare], [RequestOp(request_delete_range=write)])


def key_of(operation: Operation) -> bytes:
    """Return the key of a successful lock or campaign."""
    response = operation.response
    key = response.key if isinstance(operation.request, LockRequest) else response.leader.key
    assert isinstance(key, bytes), "a key is bytes"
    return key


def has_written(response: Any) -> bool:
    """Return whether a response shows that the call wrote its revision."""
    match response:
        case PutResponse() | ProclaimResponse():
            return True
        case DeleteRangeResponse():
            return response.deleted > 0
        case TxnResponse():
            return any(has_written(part) for done in response.responses for part in astuple(done))
    return False


def is_serializable(request: Any) -> bool:
    """Return whether a member serves the request from its local, possibly stale, state."""
    if isinstance(request, RangeRequest):
        return request.serializable
    if isinstance(request, TxnRequest):
        operations = [*request.success, *request.failure]
        return bool(operations) and all(
            operation.request_range is not None and operation.request_range.serializable
            for operation in operations
        )
    return False


def leaves(request: Any, response: TxnResponse | None = None) -> Iterator[Any]:
    """Yield a request, or a transaction's nested operations (those that ran, if known)."""
    if not isinstance(request, TxnRequest):
        yield request
        return
    operations = [*request.success, *request.failure]
    responses = [ResponseOp()] * len(operations)
    if response is not None:
        operations = request.success if response.succeeded else request.failure
        responses = response.responses
    for operation, reply in zip(operations, responses, strict=False):
        for part, result in zip(astuple(operation), astuple(reply), strict=True):
            if part is not None:
                yield from leaves(part, result)


# --- which calls may have written a revision ------------------------------------------------------


class PossibleWrite(msgspec.Struct, eq=False):
    """A write that may have been applied, at most once.

    Attributes:
        operation: The call.
        requests: The alternatives, of which at most one was applied.
        after: A revision that existed before the call; the write comes after it.
        place: The only revision it can have written, or 0 if unknown.
    """

    operation: Operation
    requests: list[Request]
    after: int
    place: int = 0

    def may_have_written(self, past: Past, revision: int) -> bool:
        """Return whether this write would produce exactly the changes of a revision."""
        if revision <= self.after or self.place not in (0, revision):
            return False
        return any(produces(past, revision, request) for request in self.requests)


def produces(past: Past, revision: int, request: Request) -> bool:
    """Return whether a request on the previous state produces the changes of a revision."""
    try:
        return execute(past, revision - 1, request)[1] == past.changes_at(revision)
    except KvError:
        return False


def unclaimed(history: History, past: Past, seen: SeenRevisions) -> dict[int, list[PossibleWrite]]:
    """Return the revisions that no response claims, each with its candidate writers."""
    claimed = {revision_of(each) for each in history.operations if has_written(each.response)}
    possible = list(_possible(history, past, seen))
    return {
        revision: [each for each in possible if each.may_have_written(past, revision)]
        for revision in past.revisions
        if revision not in claimed
    }


def _possible(history: History, past: Past, seen: SeenRevisions) -> Iterator[PossibleWrite]:
    for operation in history.operations:
        request, outcome = operation.request, operation.outcome
        after = seen.before(operation.called_at)[0]
        if isinstance(request, LockRequest | CampaignRequest):
            # Even a rejected call may have held a key while it waited.
            keys = _candidate_keys(operation, past)
            yield PossibleWrite(operation, [_entry(request, key) for key in keys], after)
            if outcome is not Outcome.OK and request.lease:
                # The call gave up. If it had no lease of its own, it revokes the one it was
                # granted.
                yield PossibleWrite(operation, [DeleteRangeRequest(key) for key in keys], after)
        elif outcome is Outcome.UNKNOWN or (
            outcome is Outcome.OK and operation.method in ("unlock", "resign")
        ):
            meaning = meaning_of(operation)
            if isinstance(meaning, PutRequest | DeleteRangeRequest | TxnRequest):
                yield PossibleWrite(operation, [meaning], after, revision_of(operation))


def _candidate_keys(operation: Operation, past: Past) -> list[bytes]:
    """Return a lock or campaign's key, or all keys under its name if the lease is unknown."""
    name, lease = operation.request.name, operation.request.lease
    if operation.outcome is Outcome.OK:
        return [key_of(operation)]
    if lease:
        return [b"%b/%x" % (name, lease)]
    return past.names(name + b"/", name + b"0")


def _entry(request: LockRequest | CampaignRequest, key: bytes) -> Request:
    lease = int(key.rpartition(b"/")[2], 16)
    if isinstance(request, CampaignRequest):
        # A second campaign with the same lease acts as a proclaim.
        return PutRequest(key, request.value, lease)
    return _as_leader(LeaderKey(key=key), PutRequest(key, b"", lease))
