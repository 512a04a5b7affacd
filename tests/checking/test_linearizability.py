"""Tests for the linearizability checker."""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from math import inf
from typing import Any

import msgspec
import pytest
from hypothesis import assume, example, given, settings
from hypothesis import strategies as st

from kvstore.store.watch.events import make_event
from kvstore.types import (
    CampaignRequest,
    CampaignResponse,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    LeaderKey,
    LeaderRequest,
    LeaderResponse,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
    LockRequest,
    LockResponse,
    ProclaimRequest,
    ProclaimResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResignRequest,
    ResignResponse,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
    UnlockRequest,
    UnlockResponse,
)
from tests.checking import linearizability
from tests.checking.all_checks import check_history
from tests.checking.brute_force import has_order
from tests.checking.calls import has_written, meaning_of
from tests.checking.history import History, Operation, Outcome
from tests.checking.model import LeaseEnd, Request, execute
from tests.checking.past import Past
from tests.checking.violation import ViolationError


def header(revision: int) -> ResponseHeader:
    return ResponseHeader(1, 1, revision, 1)


def put(start: float, end: float, value: bytes, revision: int, key: bytes = b"k") -> Operation:
    return ok(start, end, "put", PutRequest(key, value), PutResponse(header(revision)))


def read(
    start: float, end: float, revision: int, *kvs: KeyValue, serializable: bool = False
) -> Operation:
    request = RangeRequest(b"k", serializable=serializable)
    response = RangeResponse(header(revision), list(kvs), count=len(kvs))
    return ok(start, end, "range", request, response)


def ok(start: float, end: float, method: str, request: Any, response: Any) -> Operation:
    return Operation(1, method, request, 0, start, end, Outcome.OK, response)


def unknown(start: float, request: Any, method: str = "put") -> Operation:
    return Operation(2, method, request, 0, start, inf, Outcome.UNKNOWN)


def rejected(start: float, request: Any) -> Operation:
    return Operation(2, "put", request, 0, start, start + 1, Outcome.REJECTED)


def swap(start: float, end: float, revision: int, mod: int, *, succeeded: bool) -> Operation:
    compare = Compare(CompareResult.EQUAL, CompareTarget.MOD, b"k", mod_revision=mod)
    request = TxnRequest([compare], [RequestOp(request_put=PutRequest(b"k", b"new"))])
    done = [ResponseOp(response_put=PutResponse(header(revision)))] if succeeded else []
    return ok(start, end, "txn", request, TxnResponse(header(revision), succeeded, done))


def history(
    *operations: Operation, happened: Sequence[Request] | None = None, since: int = 1
) -> History:
    """Return a history of the calls. The applied writes default to the successful calls."""
    if happened is None:
        writes = [operation for operation in operations if has_written(operation.response)]
        happened = [request for write in writes if (request := meaning_of(write)) is not None]
    past = Past({})
    for revision, request in enumerate(happened, since + 1):
        past.add(revision, execute(past, revision - 1, request)[1])
    truth = {
        each: [make_event(record) for record in past.changes_at(each)] for each in past.revisions
    }
    return History(list(operations), truth=truth)


ONE = KeyValue(b"k", 2, 2, 1, b"one")
TWO = KeyValue(b"k", 2, 3, 2, b"two")
TWO_OF_UNKNOWN = KeyValue(b"k", 2, 3, 2, b"maybe")
PUT_ONE = PutRequest(b"k", b"one")
MAYBE = PutRequest(b"k", b"maybe")
DELETE = DeleteRangeRequest(b"k")

GOOD = {
    "nothing happened": history(),
    "a write and a read": history(put(0, 1, b"one", 2), read(2, 3, 2, ONE)),
    "a concurrent read sees the write": history(put(0, 5, b"one", 2), read(1, 2, 2, ONE)),
    "a concurrent read misses the write": history(put(0, 5, b"one", 2), read(1, 2, 1)),
    "an unknown write happened late": history(
        put(0, 1, b"one", 2),
        unknown(1, MAYBE),
        read(2, 3, 2, ONE),
        read(4, 5, 3, TWO_OF_UNKNOWN),
        happened=[PUT_ONE, MAYBE],
    ),
    "an unknown write never happened": history(
        put(0, 1, b"one", 2), unknown(1, MAYBE), read(2, 3, 2, ONE)
    ),
    "unknown calls need rematching": history(
        unknown(0, MAYBE),
        put(0, 1, b"one", 3),
        unknown(2, MAYBE),
        happened=[MAYBE, PUT_ONE, MAYBE],
    ),
    "a stale serializable read": history(
        put(0, 1, b"one", 2), put(2, 3, b"two", 3), read(4, 5, 2, ONE, serializable=True)
    ),
    "one of two swaps succeeds": history(
        put(0, 1, b"one", 2),
        swap(2, 4, 3, 2, succeeded=True),
        swap(2, 4, 3, 2, succeeded=False),
    ),
}

BAD = {
    "a stale read": history(put(0, 1, b"one", 2), read(2, 3, 1)),
    "a read of a value that was not written": history(put(0, 1, b"one", 2), read(2, 3, 2, TWO)),
    "a lost update": history(put(0, 1, b"one", 2), put(2, 3, b"two", 3), read(4, 5, 3, ONE)),
    "two writes at one revision": history(put(0, 1, b"one", 2), put(0, 1, b"two", 2)),
    "a revision that goes back": history(
        put(0, 1, b"one", 3), put(2, 3, b"two", 2), happened=[PutRequest(b"k", b"two"), PUT_ONE]
    ),
    "a read of a later write": history(read(0, 1, 2, ONE), put(2, 3, b"one", 2)),
    "seen, and then not": history(
        put(0, 1, b"one", 2),
        unknown(1, MAYBE),
        read(2, 3, 3, TWO_OF_UNKNOWN),
        read(4, 5, 2, ONE),
        happened=[PUT_ONE, MAYBE],
    ),
    "an unknown write before it was called": history(
        put(0, 1, b"one", 2),
        read(2, 3, 3, TWO_OF_UNKNOWN),
        unknown(4, MAYBE),
        happened=[PUT_ONE, MAYBE],
    ),
    "an unknown write that happened twice": history(unknown(0, MAYBE), happened=[MAYBE, MAYBE]),
    "a rejected write that happened": history(rejected(0, MAYBE), happened=[MAYBE]),
    "an acknowledged write that did not happen": history(
        put(0, 1, b"one", 2), put(2, 3, b"two", 3), happened=[PUT_ONE]
    ),
    "a write that wrote something else": history(put(0, 1, b"one", 2), happened=[MAYBE]),
    "both swaps succeed": history(
        put(0, 1, b"one", 2),
        swap(2, 4, 3, 2, succeeded=True),
        swap(2, 4, 4, 2, succeeded=True),
        happened=[PUT_ONE, PutRequest(b"k", b"new"), PutRequest(b"k", b"new")],
    ),
    "a swap fails without a reason": history(
        put(0, 1, b"one", 2), swap(2, 4, 2, 2, succeeded=False)
    ),
    "a version that skips": history(
        put(0, 1, b"one", 2),
        put(2, 3, b"two", 3),
        read(4, 5, 3, KeyValue(b"k", 2, 3, 5, b"two")),
    ),
    "a serializable read of a state that never existed": history(
        put(0, 1, b"one", 2), read(2, 3, 2, TWO, serializable=True)
    ),
    "a deletion that finds nothing": history(
        put(0, 1, b"one", 2),
        ok(2, 3, "delete_range", DELETE, DeleteRangeResponse(header(2), 0)),
    ),
    "a response without a revision": history(
        ok(0, 1, "range", RangeRequest(b"k"), RangeResponse())
    ),
}


@pytest.mark.parametrize("name", GOOD)
def test_linearizable_history_is_accepted(name: str) -> None:
    check_history(GOOD[name])


@pytest.mark.parametrize("name", BAD)
def test_nonlinearizable_history_is_rejected(name: str) -> None:
    with pytest.raises(ViolationError) as caught:
        check_history(BAD[name])
    assert caught.value.checker == "linearizability"


def test_without_ground_truth_only_times_are_checked() -> None:
    good, bad = GOOD["a write and a read"], BAD["a stale read"]
    assert check_history(History(good.operations))
    assert not check_history(good)
    with pytest.raises(ViolationError, match="revision 1, but 2 was seen earlier"):
        check_history(History(bad.operations))


# --- locks, elections and leases ------------------------------------------------------------------

LEASE = 0xA
KEY = b"lock/a"
MINE = LeaderKey(b"lock", KEY, 2, LEASE)
ENTERS = PutRequest(KEY, b"", LEASE)
PROPOSES = PutRequest(KEY, b"me", LEASE)
PROCLAIMS = ProclaimRequest(MINE, b"w")
LEAVES = DeleteRangeRequest(KEY)


def lock(outcome: Outcome, lease: int = LEASE) -> Operation:
    response = LockResponse(header(2), KEY) if outcome is Outcome.OK else None
    end = inf if outcome is Outcome.UNKNOWN else 1.0
    return Operation(1, "lock", LockRequest(b"lock", lease), 0, 0.0, end, outcome, response)


def campaign() -> Operation:
    request = CampaignRequest(b"lock", LEASE, b"me")
    return ok(0, 1, "campaign", request, CampaignResponse(header(2), MINE))


@pytest.mark.parametrize(
    ("operations", "happened"),
    [
        ([lock(Outcome.OK)], [ENTERS]),
        ([lock(Outcome.OK, lease=0)], [ENTERS]),
        ([lock(Outcome.UNKNOWN)], [ENTERS, LEAVES]),
        ([lock(Outcome.REJECTED)], [ENTERS, LEAVES]),
        ([lock(Outcome.UNKNOWN, lease=0)], [ENTERS, LeaseEnd(LEASE)]),
        ([lock(Outcome.OK)], [ENTERS, LeaseEnd(LEASE)]),
        ([campaign()], [PROPOSES]),
        ([lock(Outcome.OK), campaign()], [ENTERS, PROPOSES]),
        (
            [
                lock(Outcome.OK),
                ok(2, 3, "unlock", UnlockRequest(KEY), UnlockResponse(header(3))),
            ],
            [ENTERS, LEAVES],
        ),
        (
            [
                campaign(),
                ok(2, 3, "proclaim", PROCLAIMS, ProclaimResponse(header(3))),
                ok(4, 5, "resign", ResignRequest(MINE), ResignResponse(header(4))),
            ],
            [PROPOSES, PutRequest(KEY, b"w", LEASE), LEAVES],
        ),
    ],
)
def test_lock_and_election_calls_explain_their_writes(
    operations: list[Operation], happened: list[Request]
) -> None:
    linearizability.check(history(*operations, happened=happened))
    with pytest.raises(ViolationError, match="no call can have written"):
        linearizability.check(history(*operations, happened=[*happened, ENTERS]))
    with pytest.raises(ViolationError):
        linearizability.check(history(*operations[1:], happened=happened))


@pytest.mark.parametrize(
    ("method", "request_", "response"),
    [
        ("unlock", UnlockRequest(KEY), UnlockResponse(header(2))),
        ("resign", ResignRequest(MINE), ResignResponse(header(2))),
        ("lease_revoke", LeaseRevokeRequest(LEASE), LeaseRevokeResponse(header(2))),
    ],
)
def test_released_key_must_be_deleted(method: str, request_: Any, response: Any) -> None:
    end = ok(2, 3, method, request_, response)
    with pytest.raises(ViolationError, match="the call changes"):
        linearizability.check(history(lock(Outcome.OK), end, happened=[ENTERS]))


def test_partial_lease_expiry_is_rejected() -> None:
    both = [PutRequest(b"k", b"one", LEASE), PutRequest(b"l", b"two", LEASE)]
    puts = [
        ok(number, number, "put", request, PutResponse(header(number)))
        for number, request in enumerate(both, 2)
    ]
    linearizability.check(history(*puts, happened=[*both, LeaseEnd(LEASE)]))
    with pytest.raises(ViolationError, match="no call can have written revision 4"):
        linearizability.check(history(*puts, happened=[*both, DELETE]))


def test_oldest_key_leads_the_election() -> None:
    def leader(value: bytes) -> Operation:
        response = LeaderResponse(header(2), KeyValue(KEY, 2, 2, 1, value, LEASE))
        return ok(4, 5, "leader", LeaderRequest(b"lock"), response)

    linearizability.check(history(campaign(), leader(b"me"), happened=[PROPOSES]))
    with pytest.raises(ViolationError, match="expected"):
        linearizability.check(history(campaign(), leader(b"you"), happened=[PROPOSES]))


# --- non-empty initial store ----------------------------------------------------------------------


def _check_from_revision_10(
    *operations: Operation, happened: Sequence[Request] | None = None
) -> None:
    """Check calls against a store that starts at revision 10."""
    check_history(history(*operations, happened=happened, since=10), since=10)


def test_new_member_may_return_a_revision_before_the_first_call() -> None:
    first = put(0, 1, b"one", 11)
    _check_from_revision_10(first, read(2, 3, 1, serializable=True))
    with pytest.raises(ViolationError, match="saw revision 1, but 11 was seen earlier"):
        _check_from_revision_10(first, read(2, 3, 1))
    with pytest.raises(ViolationError, match="saw revision 9, but 10 was seen earlier"):
        _check_from_revision_10(read(2, 3, 9))
    # The response must not include later writes.
    with pytest.raises(ViolationError, match="expected"):
        _check_from_revision_10(first, read(2, 3, 1, ONE, serializable=True))


# --- random histories -----------------------------------------------------------------------------

KEYS = (b"a", b"b")
CALLS_MAX = 7
METHODS: dict[Any, str] = {
    PutRequest: "put",
    RangeRequest: "range",
    DeleteRangeRequest: "delete_range",
}


def _request(rng: random.Random) -> Any:
    key = rng.choice(KEYS)
    value = b"%d" % rng.randrange(3)
    choice = rng.random()
    if choice < 0.35:
        return PutRequest(key, value, prev_kv=rng.random() < 0.3)
    if choice < 0.6:
        revision = rng.choice((0, 0, 0, 1, 2, 3))
        whole = rng.random() < 0.3
        return RangeRequest(
            b"a" if whole else key,
            b"c" if whole else b"",
            revision=revision,
            serializable=not revision and rng.random() < 0.2,
        )
    if choice < 0.75:
        return DeleteRangeRequest(b"a", rng.choice((b"", b"c")), prev_kv=rng.random() < 0.3)
    compare = rng.choice(
        (
            Compare(CompareResult.EQUAL, CompareTarget.VALUE, key, value=value),
            Compare(CompareResult.GREATER, CompareTarget.VERSION, key, version=rng.randrange(2)),
            Compare(CompareResult.EQUAL, CompareTarget.MOD, key, mod_revision=rng.randrange(4)),
        )
    )
    put = RequestOp(request_put=PutRequest(rng.choice(KEYS), value))
    read = RequestOp(request_range=RangeRequest(key))
    delete = RequestOp(request_delete_range=DeleteRangeRequest(rng.choice(KEYS)))
    return TxnRequest([compare], [rng.choice((put, delete)), read], [rng.choice((read, put))])


def history_of(seed: int, length: int) -> History:
    """Generate a valid history of overlapping calls, with some responses lost."""
    rng = random.Random(seed)
    past, revision = Past({}), 1
    operations: list[Operation] = []
    for number in range(length):
        at = float(number)
        request = _request(rng)
        if isinstance(request, RangeRequest) and request.revision > revision:
            request.revision = 0
        called_at = at - rng.choice((0.0, 0.4, 1.5, 3.5))
        returned_at = at + rng.choice((0.1, 0.4, 1.5, 3.5))
        method = METHODS.get(type(request), "txn")
        operation = Operation(number, method, request, 0, called_at, returned_at)
        lost = rng.random() < 0.2
        if not lost or rng.random() < 0.5:
            operation.response, changes = execute(past, revision, request)
            operation.outcome = Outcome.OK
            if changes:
                revision += 1
                past.add(revision, changes)
        if lost:
            _lose_response(rng, operation)
        operations.append(operation)
    truth = {
        each: [make_event(record) for record in past.changes_at(each)] for each in past.revisions
    }
    operations.sort(key=lambda operation: operation.called_at)
    return History(operations, truth=truth, last_revision=revision)


def _shift_revision(rng: random.Random, one: Operation) -> None:
    one.response.header.revision += rng.choice((-1, 1))


def _shift_time(rng: random.Random, one: Operation) -> None:
    seconds = rng.uniform(-4.0, 4.0)
    one.called_at += seconds
    one.returned_at += seconds


def _reject(rng: random.Random, one: Operation) -> None:
    one.outcome, one.response = Outcome.REJECTED, None


def _lose_response(rng: random.Random, one: Operation) -> None:
    one.outcome, one.response, one.returned_at = Outcome.UNKNOWN, None, inf


def _write_another(rng: random.Random, one: Operation) -> None:
    if isinstance(one.request, PutRequest):
        one.request = msgspec.structs.replace(one.request, value=b"%d" % rng.randrange(3))


def _lead_to_another_key(rng: random.Random, one: Operation) -> None:
    if not isinstance(one.request, TxnRequest):
        one.request = msgspec.structs.replace(one.request, key=rng.choice(KEYS))


FALSIFICATIONS: tuple[Callable[[random.Random, Operation], None], ...] = (
    _shift_revision,
    _shift_time,
    _reject,
    _lose_response,
    _write_another,
    _lead_to_another_key,
)


def falsified(seed: int, length: int, times: int) -> History:
    """Generate a mutated history, which is often still linearizable."""
    history = history_of(seed, length)
    rng = random.Random(seed + 1)
    for _ in range(times):
        responded = [one for one in history.operations if one.outcome is Outcome.OK]
        if responded:
            rng.choice(FALSIFICATIONS)(rng, rng.choice(responded))
    return history


def is_accepted(history: History) -> bool:
    try:
        linearizability.check(history)
    except ViolationError:
        return False
    return True


def can_be_ordered(history: History) -> bool:
    calls = [call for call in history.operations if call.outcome is not Outcome.REJECTED]
    return has_order(Past(history.truth), calls)


@given(st.integers(0, 1 << 32), st.integers(1, 60))
def test_no_false_positives(seed: int, length: int) -> None:
    check_history(history_of(seed, length))


@settings(max_examples=200)
@given(st.integers(0, 1 << 32), st.integers(1, CALLS_MAX), st.integers(0, 3))
@example(seed=2564, length=5, times=1)  # A read reports a revision that never existed.
def test_checker_agrees_with_brute_force(seed: int, length: int, times: int) -> None:
    history = falsified(seed, length, times)
    assume(history.truth)
    assert is_accepted(history) == can_be_ordered(history)


def test_generator_produces_valid_and_invalid_histories() -> None:
    verdicts = Counter(can_be_ordered(falsified(seed, 6, 2)) for seed in range(60))
    assert verdicts[True] > 10
    assert verdicts[False] > 10
