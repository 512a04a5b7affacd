"""Tests for the permission checker."""

from math import inf
from typing import Any

import msgspec
import pytest

from kvstore.errors import ErrorKind
from kvstore.types import (
    AuthDisableRequest,
    AuthEnableRequest,
    AuthenticateRequest,
    AuthRoleDeleteRequest,
    AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
    AuthUserDeleteRequest,
    AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest,
    Compare,
    DeleteRangeRequest,
    Event,
    EventType,
    KeyValue,
    Permission,
    PermissionType,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseHeader,
    TxnRequest,
    WatchCreateRequest,
    WatchResponse,
)
from kvstore.types import (
    AuthRoleGrantPermissionResponse as HttpResponse,
)
from tests.checking import permissions
from tests.checking.history import History, Operation, Outcome, Watch
from tests.checking.violation import ViolationError

SECRET = "secret"
DENIED = ErrorKind.PERMISSION_DENIED.message


def call(at: float, method: str, request: Any, user: str = "root") -> Operation:
    """Return a successful call that took 0.1 seconds."""
    return Operation(1, method, request, 0, at, at + 0.1, Outcome.OK, "done", user=user)


def lost(operation: Operation) -> Operation:
    return msgspec.structs.replace(operation, outcome=Outcome.UNKNOWN, returned_at=inf)


def rejected(operation: Operation) -> Operation:
    return msgspec.structs.replace(operation, outcome=Outcome.REJECTED, error=DENIED)


def grant_permission(at: float, kind: PermissionType = PermissionType.READWRITE) -> Operation:
    permission = Permission(kind, b"a", b"c")
    return call(at, "role_grant_permission", AuthRoleGrantPermissionRequest("role", permission))


def revoke_permission(at: float) -> Operation:
    request = AuthRoleRevokePermissionRequest("role", b"a", b"c")
    return call(at, "role_revoke_permission", request)


def grant_role(at: float, user: str = "ann", role: str = "role") -> Operation:
    return call(at, "user_grant_role", AuthUserGrantRoleRequest(user, role))


def revoke_role(at: float) -> Operation:
    return call(at, "user_revoke_role", AuthUserRevokeRoleRequest("ann", "role"))


def at_revision(operation: Operation, revision: int) -> Operation:
    kind = {"put": PutResponse, "range": RangeResponse}.get(operation.method, HttpResponse)
    return msgspec.structs.replace(operation, response=kind(ResponseHeader(revision=revision)))


def set_up() -> list[Operation]:
    return [
        call(0.0, "user_add", AuthUserAddRequest("root", SECRET), ""),
        grant_role(0.2, "root", "root"),
        call(0.4, "user_add", AuthUserAddRequest("ann", SECRET)),
        grant_role(0.6),
        grant_permission(0.8),
        at_revision(call(1.0, "auth_enable", AuthEnableRequest()), 1),
    ]


def put(at: float, user: str = "ann") -> Operation:
    return call(at, "put", PutRequest(b"b", b"v"), user)


def read(at: float, user: str = "ann") -> Operation:
    return call(at, "range", RangeRequest(b"a", b"c"), user)


def known(at: float) -> Operation:
    """Return a call that shows that the member knows all earlier changes."""
    return call(at, "range", RangeRequest(b"x"))


def accepted(*operations: Operation) -> None:
    permissions.check(History([*set_up(), *operations]))


def assert_violation(message: str, *operations: Operation) -> None:
    with pytest.raises(ViolationError, match=message) as caught:
        permissions.check(History([*set_up(), *operations]))
    assert caught.value.checker == "auth"


TAKE = {
    "the permission": lambda: [revoke_permission(3.0)],
    "the role": lambda: [revoke_role(3.0)],
    "the user": lambda: [call(3.0, "user_delete", AuthUserDeleteRequest("ann"))],
    "the role altogether": lambda: [call(3.0, "role_delete", AuthRoleDeleteRequest("role"))],
    "half of the permission, twice": lambda: [
        grant_permission(2.5, PermissionType.READ),
        grant_permission(3.0, PermissionType.WRITE),
        revoke_permission(3.2),
    ],
}


@pytest.mark.parametrize("take", TAKE.values(), ids=TAKE)
def test_permission_ends_when_revocation_is_acknowledged(take: Any) -> None:
    taken = take()
    accepted(put(2.0), read(2.0), *taken)
    assert_violation("could not write", *taken, put(4.0))
    assert_violation("could not read", *taken, read(4.0))
    # A call made before the revocation returned may precede it.
    accepted(*taken, put(taken[-1].returned_at))
    # A call that started earlier may already be rejected.
    before = taken[-1].called_at - 0.05
    accepted(known(before - 0.15), *taken, rejected(put(before)))
    accepted(*map(lost, taken), put(4.0))
    accepted(*map(lost, taken), known(3.85), rejected(put(4.0)))


@pytest.mark.parametrize("take", TAKE.values(), ids=TAKE)
def test_regranted_permission_is_effective(take: Any) -> None:
    given = [grant_role(5.0), grant_permission(5.2)]
    accepted(*take(), *given, put(6.0))
    accepted(*take(), *map(lost, given), put(6.0))
    assert_violation("had permission", *take(), *given, known(5.85), rejected(put(6.0)))
    accepted(*take(), *map(lost, given), known(5.85), rejected(put(6.0)))
    assert_violation("could not write", *take(), *map(rejected, given), put(6.0))


def test_permission_is_effective_once_granted() -> None:
    assert_violation("had permission", known(1.85), rejected(put(2.0)))
    assert_violation("had permission", known(1.85), rejected(read(2.0)))
    accepted(known(1.85), rejected(put(2.0, "bob")))


def test_possibly_partitioned_member_may_reject_a_new_permission() -> None:
    accepted(rejected(put(2.0)))
    accepted(known(1.5), rejected(put(2.0)))
    accepted(known(0.85), rejected(put(1.0)))
    elsewhere = known(1.85)
    elsewhere.member = 1
    accepted(elsewhere, rejected(put(2.0)))
    stale = call(1.85, "range", RangeRequest(b"x", serializable=True))
    accepted(stale, rejected(put(2.0)))


def test_other_errors_are_not_permission_denials() -> None:
    other = rejected(put(2.0))
    other.error = ErrorKind.TIMEOUT.message
    accepted(known(1.85), other)


def test_read_only_and_write_only_permissions() -> None:
    accepted(grant_permission(2.0, PermissionType.READ), read(3.0), rejected(put(3.0)))
    assert_violation("could not write", grant_permission(2.0, PermissionType.READ), put(3.0))
    assert_violation("could not read", grant_permission(2.0, PermissionType.WRITE), read(3.0))
    assert_violation(
        "had permission",
        grant_permission(2.0, PermissionType.WRITE),
        known(2.85),
        rejected(put(3.0)),
    )


@pytest.mark.parametrize(
    "request_",
    [
        PutRequest(b"x"),
        PutRequest(b"c"),
        RangeRequest(b"a", b"d"),
        RangeRequest(b"a", b"\0"),
        DeleteRangeRequest(b"A", b"b"),
        TxnRequest(success=[RequestOp(request_put=PutRequest(b"x"))]),
        TxnRequest(failure=[RequestOp(request_range=RangeRequest(b"x"))]),
        TxnRequest(compare=[Compare(key=b"x")]),
        TxnRequest(
            success=[RequestOp(request_txn=TxnRequest(compare=[Compare(key=b"x")]))],
        ),
    ],
)
def test_every_key_in_a_request_needs_permission(request_: Any) -> None:
    # The method is irrelevant; the request determines the permissions.
    operation = call(2.0, "txn", request_, "ann")
    assert_violation("could not", operation)
    accepted(rejected(operation))


def test_several_permissions_can_cover_a_range() -> None:
    more = Permission(PermissionType.READ, b"c", b"f")
    grant = call(2.0, "role_grant_permission", AuthRoleGrantPermissionRequest("role", more))
    whole = call(3.0, "range", RangeRequest(b"a", b"f"), "ann")
    accepted(grant, whole)
    assert_violation("could not read", whole)


def test_only_root_may_change_users_and_roles() -> None:
    accepted(put(2.0, "root"), call(3.0, "role_delete", AuthRoleDeleteRequest("role")))
    assert_violation(
        "ann is not root", call(3.0, "role_delete", AuthRoleDeleteRequest("role"), "ann")
    )
    accepted(grant_role(2.0, "ann", "root"), call(3.0, "auth_disable", AuthDisableRequest(), "ann"))


def test_anonymous_call_is_rejected_while_auth_is_enabled() -> None:
    assert_violation("was anonymous", put(2.0, ""))
    accepted(put(0.5, ""), put(1.05, ""))
    accepted(call(2.0, "auth_disable", AuthDisableRequest()), put(3.0, ""), put(3.0, "bob"))
    accepted(lost(call(2.0, "auth_disable", AuthDisableRequest())), put(3.0, ""))
    assert_violation(
        "was anonymous",
        call(2.0, "auth_disable", AuthDisableRequest()),
        call(2.5, "auth_enable", AuthEnableRequest()),
        put(3.0, ""),
    )


def test_serializable_read_uses_earlier_permissions() -> None:
    stale = call(4.0, "range", RangeRequest(b"a", b"c", serializable=True), "ann")
    accepted(revoke_permission(3.0), stale)


def test_lagging_member_may_serve_anonymous_call_after_auth_is_disabled() -> None:
    """Seed 1072, profile default: a new member responds from its empty state."""
    off = at_revision(call(2.0, "auth_disable", AuthDisableRequest()), 9)
    on = at_revision(call(2.5, "auth_enable", AuthEnableRequest()), 9)

    def check(revision: int, *changes: Operation) -> None:
        stale = call(3.0, "range", RangeRequest(b"a", serializable=True), "")
        history = History([*set_up(), *changes, at_revision(stale, revision)])
        history.calm_until = inf
        permissions.check(history)

    check(1, off)
    # Authentication is enabled now, or was in the state that the member served.
    for revision, changes in ((1, []), (1, [off, on]), (5, [off])):
        with pytest.raises(ViolationError, match="was anonymous"):
            check(revision, *changes)


def test_revoked_permission_is_never_used_before_the_first_fault() -> None:
    event = Event(EventType.PUT, KeyValue(b"b", 5, 5, 1, b"v"))
    responses = [(4.05, WatchResponse(ResponseHeader(revision=5), events=[event]))]
    watch = Watch(1, 0, WatchCreateRequest(b"a", b"c"), 2.0, responses, user="ann")
    stale = call(4.0, "range", RangeRequest(b"a", b"c", serializable=True), "ann")
    for late in (
        History([*set_up(), revoke_permission(3.0), stale]),
        History([*set_up(), revoke_permission(3.0)]),
    ):
        if len(late.operations) == len(set_up()) + 1:
            late.watches.append(watch)
            late.truth_at = {5: 2.9}
        late.calm_until = 3.5
        permissions.check(late)
        late.calm_until = 5.0
        with pytest.raises(ViolationError, match="could not read"):
            permissions.check(late)


def test_revisions_order_concurrent_calls() -> None:
    forbidden = at_revision(revoke_permission(3.0), 7)
    during = put(3.05)
    accepted(forbidden, at_revision(during, 7))
    assert_violation("could not write", forbidden, at_revision(during, 8))
    stale = call(4.0, "range", RangeRequest(b"a", b"c", serializable=True), "ann")
    accepted(forbidden, at_revision(stale, 7))
    assert_violation("could not read", forbidden, at_revision(stale, 8))
    again = at_revision(grant_permission(4.0), 9)
    assert_violation("could not read", forbidden, again, at_revision(read(4.05), 8))
    accepted(forbidden, again, at_revision(read(4.05), 9))
    assert_violation("could not write", forbidden, again, at_revision(put(4.05), 9))
    accepted(forbidden, again, at_revision(put(4.05), 10))


def test_revisions_order_concurrent_permission_changes() -> None:
    accepted(grant_permission(3.0), revoke_permission(3.05), put(4.0))
    assert_violation(
        "could not write",
        at_revision(grant_permission(3.0), 6),
        at_revision(revoke_permission(3.05), 7),
        put(4.0),
    )
    accepted(
        at_revision(grant_permission(3.0), 7), at_revision(revoke_permission(3.05), 6), put(4.0)
    )


def test_password_is_valid_until_changed() -> None:
    def log_in(at: float, password: str = SECRET) -> Operation:
        return call(at, "authenticate", AuthenticateRequest("ann", password), "")

    change = call(3.0, "user_change_password", AuthUserChangePasswordRequest("ann", "other"))
    accepted(log_in(2.0), change, log_in(3.05), log_in(4.0, "other"))
    assert_violation("password was wrong", change, log_in(4.0))
    assert_violation("password was wrong", log_in(4.0, "other"))
    deleted = call(3.0, "user_delete", AuthUserDeleteRequest("ann"))
    assert_violation("password was wrong", deleted, log_in(4.0))


def test_watch_receives_no_event_committed_after_revocation() -> None:
    event = Event(EventType.PUT, KeyValue(b"b", 5, 5, 1, b"v"))
    responses = [(6.0, WatchResponse(ResponseHeader(revision=5), events=[event]))]
    request = WatchCreateRequest(b"a", b"c")
    history = History(
        [*set_up(), revoke_permission(3.0)], [Watch(1, 0, request, 2.0, responses, user="ann")]
    )
    history.truth_at = {5: 2.9}
    permissions.check(history)
    history.truth_at = {5: 4.0}
    with pytest.raises(ViolationError, match="could not read"):
        permissions.check(history)
    history.operations.append(grant_permission(5.0))
    permissions.check(history)
