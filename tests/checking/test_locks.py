"""Tests for the mutual exclusion checker."""

from typing import Any

import pytest

from kvstore.types import (
    CampaignRequest,
    CampaignResponse,
    CompactionRequest,
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    Event,
    EventType,
    KeyValue,
    LeaderKey,
    LeaderResponse,
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseRevokeRequest,
    LockRequest,
    LockResponse,
    ProclaimRequest,
    ProclaimResponse,
    PutRequest,
    PutResponse,
    RequestOp,
    ResignRequest,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
    UnlockRequest,
)
from tests.checking import locks
from tests.checking.history import History, Observation, Operation, Outcome
from tests.checking.violation import ViolationError

NAME = b"lock"
ONE, TWO = 0xA, 0xB


def head(revision: int) -> ResponseHeader:
    return ResponseHeader(revision=revision)


def ok(at: float, method: str, request: Any, response: Any = None) -> Operation:
    """Return a successful call that took 0.1 seconds."""
    return Operation(1, method, request, 0, at, at + 0.1, Outcome.OK, response)


def grant(at: float, lease: int, seconds: int = 10) -> Operation:
    response = LeaseGrantResponse(head(1), lease, seconds)
    return ok(at, "lease_grant", LeaseGrantRequest(seconds, lease), response)


def renew(at: float, lease: int, seconds: int = 10) -> Operation:
    response = LeaseKeepAliveResponse(head(1), lease, seconds)
    return ok(at, "lease_keep_alive", LeaseKeepAliveRequest(lease), response)


def key(lease: int) -> bytes:
    return b"%b/%x" % (NAME, lease)


def lock(at: float, lease: int, revision: int = 2) -> Operation:
    response = LockResponse(head(revision), key(lease))
    return ok(at, "lock", LockRequest(NAME, lease), response)


def campaign(at: float, lease: int, revision: int = 2, created: int = 2) -> Operation:
    leader = LeaderKey(NAME, key(lease), created, lease)
    request = CampaignRequest(NAME, lease, b"me")
    return ok(at, "campaign", request, CampaignResponse(head(revision), leader))


def guarded(at: float, lease: int, fence: int, revision: int) -> Operation:
    mine = Compare(target=CompareTarget.CREATE, key=key(lease), create_revision=fence)
    put = RequestOp(request_put=PutRequest(b"guarded", b"%d" % revision))
    done = [ResponseOp(response_put=PutResponse())]
    return ok(at, "txn", TxnRequest([mine], [put]), TxnResponse(head(revision), True, done))


def proclaim(at: float, lease: int, created: int, revision: int) -> Operation:
    leader = LeaderKey(NAME, key(lease), created, lease)
    return ok(at, "proclaim", ProclaimRequest(leader, b"w"), ProclaimResponse(head(revision)))


def assert_violation(history: History, message: str, **arguments: Any) -> None:
    with pytest.raises(ViolationError, match=message) as caught:
        locks.check(history, **arguments)
    assert caught.value.checker == "mutual exclusion"


def history(*operations: Operation) -> History:
    """Return a history with two 10-second leases; the second is renewed after 5 seconds."""
    return History([grant(0.0, ONE), grant(0.0, TWO), renew(5.0, TWO), *operations])


# --- by time --------------------------------------------------------------------------------------


def test_lock_passes_on_after_lease_expiry() -> None:
    locks.check(history(lock(1.0, ONE), lock(10.0, TWO)))
    assert_violation(history(lock(1.0, ONE), lock(9.0, TWO)), "two clients hold b'lock' at 9.1")
    locks.check(history(lock(1.0, ONE), lock(9.5, TWO)), drift_share=0.05)


def test_renewal_extends_the_lock() -> None:
    assert_violation(history(renew(4.0, ONE), lock(1.0, ONE), lock(12.0, TWO)), "two clients hold")


def test_two_concurrent_leaders_are_detected() -> None:
    assert_violation(history(campaign(1.0, ONE), campaign(9.0, TWO)), "two clients hold")


def test_late_response_is_not_an_overlap() -> None:
    late = lock(0.5, ONE)
    late.returned_at = 12.0
    locks.check(history(late, lock(11.0, TWO)))


@pytest.mark.parametrize(
    "end",
    [
        ok(5.0, "unlock", UnlockRequest(key(ONE))),
        Operation(1, "unlock", UnlockRequest(key(ONE)), 0, 5.0),
        ok(5.0, "resign", ResignRequest(LeaderKey(NAME, key(ONE), 2, ONE))),
        ok(5.0, "lease_revoke", LeaseRevokeRequest(ONE)),
        Operation(1, "lock", LockRequest(NAME, ONE), 0, 5.0),
        ok(5.0, "delete_range", DeleteRangeRequest(b"lock/", b"lock0")),
        ok(
            5.0,
            "txn",
            TxnRequest(
                success=[RequestOp(request_delete_range=DeleteRangeRequest(key(ONE)))],
            ),
            TxnResponse(head(4), True),
        ),
    ],
    ids=["unlocks", "may unlock", "resigns", "revokes", "gives up", "deletes", "in a transaction"],
)
def test_released_lock_is_free(end: Operation) -> None:
    locks.check(history(lock(1.0, ONE), end, lock(6.0, TWO)))
    assert_violation(history(lock(1.0, ONE), end, lock(4.0, TWO)), "two clients hold")
    end = Operation(1, end.method, end.request, 0, 5.0, 5.1, Outcome.REJECTED)
    assert_violation(history(lock(1.0, ONE), end, lock(6.0, TWO)), "two clients hold")


def test_other_lock_or_same_key_is_not_an_overlap() -> None:
    other = LockResponse(head(2), b"other/b")
    locks.check(history(lock(1.0, ONE), ok(2.0, "lock", LockRequest(b"other", TWO), other)))
    locks.check(history(lock(1.0, ONE), lock(2.0, ONE)))


def test_lock_without_a_lease_lasts_one_minute() -> None:
    response = LockResponse(head(2), b"lock/f")
    unleased = ok(1.0, "lock", LockRequest(NAME), response)
    assert_violation(history(unleased, lock(9.0, TWO)), "two clients hold")
    locks.check(History([unleased, grant(60.0, TWO), lock(61.0, TWO)]))


def test_reused_lease_id_is_not_checked() -> None:
    locks.check(history(grant(3.0, ONE), lock(1.0, ONE), lock(9.0, TWO)))


# --- by revision ----------------------------------------------------------------------------------


def put(lease: int, revision: int) -> list[Event]:
    record = KeyValue(key(lease), revision, revision, 1, b"", lease)
    return [Event(EventType.PUT, record)]


def delete(lease: int, revision: int) -> list[Event]:
    return [Event(EventType.DELETE, KeyValue(key(lease), mod_revision=revision))]


def test_oldest_key_holds_the_lock() -> None:
    responded = history(lock(12.0, TWO, 4))
    responded.truth = {2: put(ONE, 2), 3: put(TWO, 3), 4: delete(ONE, 4)}
    locks.check(responded)
    responded.truth = {2: put(ONE, 2), 3: put(TWO, 3), 5: delete(ONE, 5)}
    assert_violation(responded, "by revision 4 a key of revision 3 had not been the oldest")
    responded.truth = {2: put(ONE, 2), 3: put(TWO, 3)}
    assert_violation(responded, "a key of revision 3 had not")
    responded.truth = {2: put(ONE, 2)}
    assert_violation(responded, "a key of revision 0 had not")


def test_key_deleted_while_waiting_never_held_the_lock() -> None:
    responded = history(lock(12.0, TWO, 5))
    responded.truth = {2: put(ONE, 2), 3: put(TWO, 3), 4: delete(TWO, 4), 5: delete(ONE, 5)}
    assert_violation(responded, "had not been the oldest")


def test_leader_key_has_the_reported_create_revision() -> None:
    responded = history(campaign(1.0, ONE, 2, created=2))
    responded.truth = {2: put(ONE, 2)}
    locks.check(responded)
    responded.operations[-1] = campaign(1.0, ONE, 2, created=1)
    assert_violation(responded, "a key of revision 1 had not")


def test_write_under_an_older_fence_is_detected() -> None:
    held = (lock(1.0, ONE), lock(12.0, TWO))
    locks.check(history(*held, guarded(2.0, ONE, 2, 5), guarded(13.0, TWO, 4, 6)))
    assert_violation(
        history(*held, guarded(13.0, TWO, 4, 6), guarded(14.0, ONE, 2, 7)), "after fence 4"
    )
    # A client does not know its fencing token until the lock call returns.
    locks.check(history(*held, guarded(2.0, TWO, 4, 6), guarded(14.0, ONE, 2, 7)))
    failed = guarded(14.0, ONE, 2, 7)
    failed.response = TxnResponse(head(7), False)
    locks.check(history(*held, guarded(13.0, TWO, 4, 6), failed))


def test_proclaim_after_the_next_leader_is_detected() -> None:
    held = (campaign(1.0, ONE), campaign(12.0, TWO))
    locks.check(history(*held, proclaim(2.0, ONE, 2, 5), proclaim(13.0, TWO, 4, 6)))
    assert_violation(
        history(*held, proclaim(13.0, TWO, 4, 6), proclaim(14.0, ONE, 2, 7)), "after fence 4"
    )


# --- observers ------------------------------------------------------------------------------------


def shown(revision: int, created: int, modified: int, value: bytes = b"") -> LeaderResponse:
    version = modified - created + 1
    return LeaderResponse(head(revision), KeyValue(NAME, created, modified, version, value))


@pytest.mark.parametrize(
    ("responses", "message"),
    [
        ([shown(2, 2, 2), shown(4, 4, 4), shown(5, 4, 5)], ""),
        ([shown(4, 4, 4), shown(4, 2, 2)], "an earlier leader"),
        ([shown(5, 4, 5), shown(5, 4, 4)], "an earlier leader"),
        ([shown(9, 4, 8), shown(9, 5, 5)], ""),
        ([shown(4, 4, 4), shown(5, 4, 4)], "a duplicate"),
        ([shown(5, 4, 4), shown(4, 4, 4, b"w")], "went back to 4"),
        ([shown(3, 4, 4)], "revision 4 at 3"),
        ([LeaderResponse(head(3))], "no leader"),
    ],
)
def test_observers_see_each_leader_once_and_in_order(
    responses: list[LeaderResponse], message: str
) -> None:
    seen = History(observations=[Observation(0, NAME, responses)])
    if message:
        assert_violation(seen, message)
    else:
        locks.check(seen)


def test_observers_see_every_leader_and_no_other_candidate() -> None:
    led = [
        KeyValue(NAME + b"/a", 2, 2, 1, b"one"),
        KeyValue(NAME + b"/b", 3, 3, 1, b"two"),
        KeyValue(NAME + b"/b", 3, 5, 2, b"three"),
    ]
    one, two, three = (LeaderResponse(head(kv.mod_revision + 1), kv) for kv in led)
    seen = History(
        truth={
            2: [Event(EventType.PUT, led[0])],
            3: [Event(EventType.PUT, led[1])],
            4: [Event(EventType.DELETE, KeyValue(NAME + b"/a", mod_revision=4))],
            5: [Event(EventType.PUT, led[2])],
        }
    )

    def observe(*responses: LeaderResponse) -> History:
        seen.observations = [Observation(0, NAME, list(responses))]
        return seen

    for right in ((), (one,), (one, two, three), (two, three), (three,)):
        locks.check(observe(*right))
    assert_violation(observe(one, three), "missed")
    assert_violation(
        observe(LeaderResponse(head(5), KeyValue(NAME + b"/c", 2, 2, 1))), "did not lead"
    )
    # Compacted history cannot be observed.
    seen.operations = [ok(1.0, "compact", CompactionRequest(3))]
    locks.check(observe(one, three))
