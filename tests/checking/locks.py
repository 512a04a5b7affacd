"""Checks that a lock or election has one holder at a time.

By revision: a caller that acquired the lock had the oldest key under its name, and no write under
one fencing token (that key's create revision) follows a write under a later token. By time: no
caller acquires the lock while another holds it, meaning that the other acquired it earlier, has not
started to release it, and has lease time left by its own clock.
"""

from collections import defaultdict
from functools import partial
from itertools import pairwise
from math import inf
from operator import itemgetter
from typing import TYPE_CHECKING

import msgspec

from kvstore.types import (
    CampaignRequest,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    LockRequest,
    ProclaimRequest,
    TxnRequest,
)
from tests.checking.calls import LOCK_LEASE_SECONDS, key_of, leaves, revision_of
from tests.checking.history import Outcome, wrong
from tests.checking.leases import lives_of
from tests.checking.past import Past
from tests.checking.violation import ViolationError
from tests.kvstore.store.mvcc.model import in_range

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvstore.types import KeyValue, LeaderResponse
    from tests.checking.history import History, Observation, Operation

CHECKER = "mutual exclusion"
_wrong = partial(wrong, CHECKER)


class _Holding(msgspec.Struct):
    """One acquisition of a lock.

    Attributes:
        operation: The call.
        name: The lock or election name.
        key: The holder's key.
        acquired_at: When the call returned.
        ends_at: The earliest time at which the holder may have started to release it.
        until: The lease's promises, as pairs of time received and expiry time.
    """

    operation: Operation
    name: bytes
    key: bytes
    acquired_at: float
    ends_at: float
    until: list[tuple[float, float]]

    def is_live(self, at: float) -> bool:
        """Return whether the holder may assume that it holds the lock at a given time."""
        return at < self.ends_at and any(known <= at < end for known, end in self.until)


def check(history: History, *, drift_share: float = 0.0) -> None:
    """Check the locks and elections in a history.

    Args:
        history: The recorded history. Without ``truth``, only the responses are compared.
        drift_share: How much faster than the clients' clock a member's clock may run.

    Raises:
        ViolationError: Two clients held the same lock.
    """
    holdings = list(_holdings(history, drift_share))
    past = Past(history.truth)
    by_name: dict[bytes, list[_Holding]] = defaultdict(list)
    for holding in holdings:
        by_name[holding.name].append(holding)
    for name, together in by_name.items():
        if history.truth:
            _check_holders(history, together, _holders(name, past), past)
        _check_overlaps(together)
    _check_fences(history, holdings)
    whole = not any(operation.method == "compact" for operation in history.operations)
    for observation in history.observations:
        led = [record for _, record in _holders(observation.name, past)]
        _check_observed(observation, led, whole=whole)


# --- holdings -------------------------------------------------------------------------------------


def _holdings(history: History, drift_share: float) -> Iterator[_Holding]:
    lives = lives_of(history, drift_share)
    for operation in history.operations:
        request = operation.request
        if operation.outcome is not Outcome.OK:
            continue
        if not isinstance(request, LockRequest | CampaignRequest):
            continue
        key = key_of(operation)
        life = lives[request.lease]
        until = [(promise.returned_at, promise.until) for promise in life.alive]
        if not request.lease:
            seconds = LOCK_LEASE_SECONDS * (1 - drift_share)
            until = [(operation.returned_at, operation.called_at + seconds)]
        elif len(life.grants) != 1:
            # The lease ID was reused, or the lease was not granted in this history.
            until = []
        ends_at = _ends_at(history, operation, key)
        yield _Holding(operation, request.name, key, operation.returned_at, ends_at, until)


def _ends_at(history: History, operation: Operation, key: bytes) -> float:
    """Return the start of the first call that may release the lock."""
    return min(
        (
            other.called_at
            for other in history.operations
            if other is not operation
            and other.outcome is not Outcome.REJECTED
            and other.returned_at >= operation.called_at
            and _may_end(other, key, operation.request.lease)
        ),
        default=inf,
    )


def _may_end(operation: Operation, key: bytes, lease: int) -> bool:
    request = operation.request
    match operation.method:
        case "unlock":
            return bool(request.key == key)
        case "resign":
            return request.leader is None or request.leader.key == key
        case "lease_revoke":
            return bool(lease == request.ID)
        case "lock" | "campaign":
            # A waiter that gives up deletes its key, which may be this one.
            gave_up = operation.outcome is not Outcome.OK
            return gave_up and key == b"%b/%x" % (request.name, request.lease)
    return any(
        isinstance(leaf, DeleteRangeRequest) and in_range(key, leaf.key, leaf.range_end)
        for leaf in leaves(request)
    )


def _check_overlaps(holdings: list[_Holding]) -> None:
    for place, one in enumerate(holdings):
        for other in holdings[:place]:
            at = max(one.acquired_at, other.acquired_at)
            if one.key != other.key and one.is_live(at) and other.is_live(at):
                message = f"two clients hold {one.name!r} at {at:.6f}"
                raise _wrong(message, other.operation, one.operation)


# --- holder order ---------------------------------------------------------------------------------


def _holders(name: bytes, past: Past) -> list[tuple[int, KeyValue]]:
    """Return the successive oldest keys under a name, each with its starting revision."""
    holders: list[tuple[int, KeyValue]] = []
    for revision in past.revisions:
        there = past.at(revision, name + b"/", name + b"0")
        first = min(there, key=lambda record: record.create_revision, default=None)
        if first is not None and first not in [record for _, record in holders[-1:]]:
            holders.append((revision, first))
    return holders


def _check_holders(
    history: History, holdings: list[_Holding], holders: list[tuple[int, KeyValue]], past: Past
) -> None:
    """Check that each client that acquired a lock had the oldest key at some earlier point."""
    for holding in holdings:
        operation = holding.operation
        now = revision_of(operation)
        created = past.created_at(holding.key, now)
        if isinstance(operation.request, CampaignRequest):
            created = operation.response.leader.rev
            # The header has the revision at which the candidate enqueued.
            acquired_at = inf if history.is_heard else holding.acquired_at
            now = max(
                (each for each, at in history.truth_at.items() if at <= acquired_at), default=now
            )
        had = [(each.key, each.create_revision) for since, each in holders if since <= now]
        if (holding.key, created) not in had:
            message = f"by revision {now} a key of revision {created} had not been the oldest"
            raise _wrong(message, operation)


# --- fences ---------------------------------------------------------------------------------------


def _check_fences(history: History, holdings: list[_Holding]) -> None:
    """Check that no write under a fencing token follows a write under a later one."""
    holders: dict[bytes, list[_Holding]] = defaultdict(list)
    for holding in holdings:
        holders[holding.key].append(holding)
    written: dict[bytes, list[tuple[int, int, Operation]]] = defaultdict(list)
    for operation in history.operations:
        for key, fence in _fences(operation):
            mine = holders.get(key, [])
            # If the key was created twice, it is unknown which instance held the lock.
            if len(mine) == 1 and mine[0].acquired_at <= operation.called_at:
                written[mine[0].name].append((revision_of(operation), fence, operation))
    for writes in written.values():
        for before, after in pairwise(sorted(writes, key=itemgetter(0))):
            if after[1] < before[1]:
                raise _wrong(f"fence {after[1]} held after fence {before[1]}", before[2], after[2])


def _fences(operation: Operation) -> Iterator[tuple[bytes, int]]:
    """Yield the holder keys that a successful write was conditional on."""
    request = operation.request
    if operation.outcome is not Outcome.OK:
        return
    if isinstance(request, ProclaimRequest) and request.leader is not None:
        yield request.leader.key, request.leader.rev
    elif isinstance(request, TxnRequest) and operation.response.succeeded and request.success:
        for compare in request.compare:
            equal = compare.result == CompareResult.EQUAL and not compare.range_end
            if equal and compare.target == CompareTarget.CREATE and compare.create_revision:
                yield compare.key, compare.create_revision


# --- observers ------------------------------------------------------------------------------------


def _check_observed(observation: Observation, led: list[KeyValue], *, whole: bool) -> None:
    """Check that an observer sees each leader and proclamation once and in order. With ``whole``,
    nothing was compacted, so it must also miss none.
    """
    last: LeaderResponse | None = None
    place = -1
    for response in observation.responses:
        message = _order_violation(last, response)
        if not message and led:
            if response.kv not in led:
                message = "saw a candidate that did not lead"
            elif whole and last is not None and led[place + 1] != response.kv:
                message = f"missed {led[place + 1]}"
            else:
                place = led.index(response.kv)
        if message:
            raise ViolationError(
                CHECKER,
                f"an observer of {observation.name!r} on member {observation.member} {message}:\n"
                f"  {last}\n  {response}",
            )
        last = response


def _order_violation(last: LeaderResponse | None, response: LeaderResponse) -> str:
    """Describe why a response cannot follow the previous one, or return ""."""
    kv, header = response.kv, response.header
    if kv is None or header is None:
        return "saw no leader"
    if header.revision < kv.mod_revision:
        return f"saw revision {kv.mod_revision} at {header.revision}"
    if last is None or last.kv is None or last.header is None:
        return ""
    before = last.kv
    if header.revision < last.header.revision:
        return f"was at {last.header.revision} and went back to {header.revision}"
    if (kv.create_revision, kv.mod_revision) < (before.create_revision, before.mod_revision):
        return "saw an earlier leader"
    return "saw a duplicate" if kv == before else ""
