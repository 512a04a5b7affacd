"""Tests for the lease checker."""

from math import inf
from typing import Any

import pytest

from kvstore.errors import ErrorKind
from kvstore.types import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    Event,
    EventType,
    KeyValue,
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseLeasesRequest,
    LeaseLeasesResponse,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
    LeaseStatus,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    ResponseHeader,
)
from tests.checking import leases
from tests.checking.history import History, Operation, Outcome
from tests.checking.violation import ViolationError

LEASE = 7


def head(revision: int) -> ResponseHeader:
    return ResponseHeader(revision=revision)


def ok(at: float, method: str, request: Any, response: Any) -> Operation:
    """Return a successful call that took 0.1 seconds."""
    return Operation(1, method, request, 0, at, at + 0.1, Outcome.OK, response)


def unknown(operation: Operation) -> Operation:
    return Operation(2, operation.method, operation.request, 0, operation.called_at)


def rejected(operation: Operation, kind: ErrorKind) -> Operation:
    operation.outcome, operation.response = Outcome.REJECTED, None
    operation.error = kind.message
    return operation


def grant(at: float, seconds: int = 5, revision: int = 1) -> Operation:
    response = LeaseGrantResponse(head(revision), LEASE, seconds)
    return ok(at, "lease_grant", LeaseGrantRequest(seconds, LEASE), response)


def renew(at: float, seconds: int = 5, revision: int = 3) -> Operation:
    response = LeaseKeepAliveResponse(head(revision), LEASE, seconds)
    return ok(at, "lease_keep_alive", LeaseKeepAliveRequest(LEASE), response)


def left(at: float, seconds: int, revision: int = 3) -> Operation:
    response = LeaseTimeToLiveResponse(head(revision), LEASE, seconds, 5)
    return ok(at, "lease_time_to_live", LeaseTimeToLiveRequest(LEASE), response)


def revoke(at: float, revision: int) -> Operation:
    response = LeaseRevokeResponse(head(revision))
    return ok(at, "lease_revoke", LeaseRevokeRequest(LEASE), response)


def put(at: float, revision: int, key: bytes) -> Operation:
    return ok(at, "put", PutRequest(key, b"v", LEASE), PutResponse(head(revision)))


def read(at: float, revision: int, *kvs: KeyValue, serializable: bool = False) -> Operation:
    response = RangeResponse(head(revision), list(kvs), count=len(kvs))
    return ok(at, "range", RangeRequest(b"a", b"c", serializable=serializable), response)


def listed(at: float) -> Operation:
    response = LeaseLeasesResponse(head(3), [LeaseStatus(LEASE)])
    return ok(at, "lease_leases", LeaseLeasesRequest(), response)


A = KeyValue(b"a", 2, 2, 1, b"v", LEASE)
B = KeyValue(b"b", 3, 3, 1, b"v", LEASE)


def gone(revision: int, *keys: bytes) -> list[Event]:
    return [Event(EventType.DELETE, KeyValue(key, mod_revision=revision)) for key in keys]


def lived(*operations: Operation, end: float = 0.0, keys: tuple[bytes, ...] = ()) -> History:
    """Return the history of a lease with two keys, which are deleted at revision 4."""
    history = History([grant(0.0), put(0.2, 2, b"a"), put(0.4, 3, b"b"), *operations])
    history.truth = {2: [Event(EventType.PUT, A)], 3: [Event(EventType.PUT, B)]}
    history.truth_at = {2: 0.25, 3: 0.45}
    if end:
        history.truth[4] = gone(4, *(keys or (b"a", b"b")))
        history.truth_at[4] = end
    return history


def assert_violation(history: History, message: str, **arguments: Any) -> None:
    with pytest.raises(ViolationError, match=message) as caught:
        leases.check(history, **arguments)
    assert caught.value.checker == "lease"


# --- early ----------------------------------------------------------------------------------------


def test_lease_lives_for_its_granted_ttl() -> None:
    leases.check(lived(end=5.0))
    assert_violation(lived(end=4.9), "ended before 5.0")


def test_clock_drift_is_tolerated_up_to_the_bound() -> None:
    assert_violation(lived(end=4.8), "ended before", drift_share=0.03)
    leases.check(lived(end=4.8), drift_share=0.05)


def test_renewal_restarts_the_ttl() -> None:
    leases.check(lived(renew(3.0), end=8.0))
    assert_violation(lived(renew(3.0), end=7.9), "ended before 8.0")


def test_reported_ttl_is_binding() -> None:
    leases.check(lived(left(3.0, 4), end=7.0))
    assert_violation(lived(left(3.0, 4), end=6.9), "ended before 7.0")


def test_in_flight_renewal_is_binding() -> None:
    during = renew(4.95)
    assert_violation(lived(during, end=5.0), "ended before")


def test_revocation_may_end_a_lease_at_any_time() -> None:
    leases.check(lived(revoke(1.0, 4), end=1.05))
    leases.check(lived(unknown(revoke(1.0, 4)), end=3.0))
    assert_violation(lived(unknown(revoke(3.5, 4)), end=3.0), "ended before")
    not_done = rejected(revoke(1.0, 4), ErrorKind.TIMEOUT)
    assert_violation(lived(not_done, end=3.0), "ended before")


def test_revocation_must_match_the_revision_of_the_end() -> None:
    elsewhere = lived(end=3.0)
    elsewhere.operations.append(revoke(6.0, 9))
    assert_violation(elsewhere, "ended before")


def test_expiry_seen_only_in_a_response() -> None:
    assert_violation(History([grant(0.0), renew(3.0, 0)]), "ended before 5.0")
    assert_violation(History([grant(0.0), left(3.0, -1)]), "ended before 5.0")
    leases.check(History([grant(0.0), renew(5.0, 0)]))
    leases.check(History([grant(0.0), unknown(revoke(1.0, 2)), renew(3.0, 0)]))
    lost = rejected(revoke(3.0, 2), ErrorKind.LEASE_NOT_FOUND)
    assert_violation(History([grant(0.0), lost]), "ended before 5.0")


def test_not_found_concurrent_with_a_grant_is_not_an_expiry() -> None:
    leases.check(History([grant(1.0), rejected(revoke(1.05, 4), ErrorKind.LEASE_NOT_FOUND)]))
    leases.check(History([grant(1.0), left(1.05, -1)]))
    assert_violation(History([grant(1.0), left(1.15, -1)]), "ended before 6.0")


def test_regranted_ttl_does_not_bind_the_previous_lease() -> None:
    again = grant(5.0, revision=4)
    again.returned_at = 6.0
    leases.check(lived(again, end=5.5))
    leases.check(lived(unknown(grant(1.0)), renew(3.0), end=5.0))


# --- partial --------------------------------------------------------------------------------------


def test_expiry_deletes_all_attached_keys() -> None:
    assert_violation(lived(end=6.0, keys=(b"a",)), "but kept")


def test_deleted_key_does_not_imply_expiry() -> None:
    response = DeleteRangeResponse(head(4), 1)
    deleted = ok(1.0, "delete_range", DeleteRangeRequest(b"a"), response)
    leases.check(lived(deleted, end=1.05, keys=(b"a",)))
    leases.check(lived(unknown(deleted), end=3.0, keys=(b"a",)))


def test_detached_key_survives_expiry() -> None:
    history = lived(end=5.0, keys=(b"b",))
    detached = KeyValue(b"a", 2, 4, 2, b"w")
    history.truth[5], history.truth_at[5] = gone(5, b"b"), 5.0
    history.truth[4], history.truth_at[4] = [Event(EventType.PUT, detached)], 1.0
    leases.check(history)


# --- revived --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "later",
    [
        renew(7.0),
        left(7.0, 3),
        left(7.0, 0),
        put(7.0, 5, b"a"),
        read(7.0, 4, A),
        rejected(grant(7.0), ErrorKind.LEASE_EXIST),
    ],
    ids=["renewed", "has time", "has none left", "attached", "read", "ID in use"],
)
def test_ended_lease_does_not_reappear(later: Operation) -> None:
    for end in (6.0, 0.0):
        over = [] if end else [renew(6.0, 0)]
        assert_violation(lived(*over, later, end=end), "reappeared")
        regrant = grant(6.5, revision=4)
        leases.check(lived(*over, regrant, later, end=end))
        leases.check(lived(*over, unknown(regrant), later, end=end))


def test_leaderless_member_may_list_an_ended_lease() -> None:
    leases.check(lived(listed(7.0), end=6.0))


def test_grant_before_expiry_does_not_explain_reappearance() -> None:
    history = lived(renew(7.0), end=6.0)
    history.operations[0].returned_at = 6.5
    assert_violation(history, "reappeared")


def test_serializable_read_may_be_stale() -> None:
    leases.check(lived(read(7.0, 3, A, B, serializable=True), end=6.0))


# --- late -----------------------------------------------------------------------------------------


def test_lease_expires_promptly_in_a_healthy_cluster() -> None:
    history = lived()
    history.ended_at = 100.0
    leases.check(history)
    leases.check(history, calm_since=95.0)
    assert_violation(history, "should have ended before 14", calm_since=1.0)
    history.operations.append(renew(99.0))
    leases.check(history, calm_since=1.0)


def test_renewal_of_unknown_outcome_may_extend_the_lease() -> None:
    history = lived(unknown(renew(90.0)))
    history.ended_at = 100.0
    leases.check(history, calm_since=1.0)
    history.operations[-1].called_at = 60.0
    assert_violation(history, "should have ended", calm_since=1.0)


def test_overdue_lease_without_keys_is_detected() -> None:
    history = History([grant(0.0), listed(50.0)], ended_at=60.0)
    leases.check(history)
    assert_violation(history, "should have ended", calm_since=1.0)


def test_ungranted_lease_is_not_checked() -> None:
    history = lived()
    del history.operations[0]
    history.ended_at = inf
    leases.check(history, calm_since=0.0)
