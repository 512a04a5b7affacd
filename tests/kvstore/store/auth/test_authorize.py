"""Tests for the permissions of every request and command, for each kind of user."""

from collections.abc import Callable
from itertools import product
from typing import Any

import pytest

from kvstore.errors import ErrorKind, KvError
from kvstore.store import commands
from kvstore.store.auth.authorize import (
    _RULES,
    ANONYMOUS,
    SYSTEM,
    Identity,
    authorize,
    authorize_get,
    authorize_lease_list,
    permits_plain_puts,
    write_coverage,
)
from kvstore.store.auth.identity import delegated
from kvstore.store.auth.store import AuthStore
from kvstore.store.commands import (
    AuthToken,
    ClusterVersion,
    Downgrade,
    LeaseCheckpoint,
    LeaseExpire,
    MembershipAction,
    MembershipChange,
    PublishMember,
    RewindTime,
    ServiceToken,
    TokenRotation,
)
from kvstore.store.lease.lessor import Lessor
from kvstore.types import (
    AlarmAction,
    AlarmRequest,
    AuthDisableRequest,
    AuthEnableRequest,
    AuthenticateRequest,
    AuthRoleAddRequest,
    AuthRoleDeleteRequest,
    AuthRoleGetRequest,
    AuthRoleGrantPermissionRequest,
    AuthRoleListRequest,
    AuthRoleRevokePermissionRequest,
    AuthStatusRequest,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
    AuthUserDeleteRequest,
    AuthUserGetRequest,
    AuthUserGrantRoleRequest,
    AuthUserListRequest,
    AuthUserRevokeRoleRequest,
    BatchRequest,
    CampaignRequest,
    ChangeRequest,
    CheckRequest,
    ChildrenRequest,
    CompactionRequest,
    Compare,
    ConfigApplyRequest,
    ConfigExplainRequest,
    ConfigReadersRequest,
    ConfigReportRequest,
    ConfigViewRequest,
    DefragmentRequest,
    DeleteRangeRequest,
    DowngradeRequest,
    DrainStatusRequest,
    ExpiriesRequest,
    ForgetReadersRequest,
    HashKVRequest,
    HashRequest,
    HealthReportRequest,
    HistoryRequest,
    IssuerDeleteRequest,
    IssuerListRequest,
    IssuerSetRequest,
    KeyAccessRequest,
    LeaderKey,
    LeaderRequest,
    LeaseGrantRequest,
    LeaseId,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    LockRequest,
    LogLevelRequest,
    LookupRequest,
    MemberAddRequest,
    MemberListRequest,
    MemberPromoteRequest,
    MemberRemoveRequest,
    MemberUpdateRequest,
    MoveLeaderRequest,
    OwnPasswordRequest,
    PolicyChangeRequest,
    PolicyDeleteRequest,
    PolicyListRequest,
    PolicySetRequest,
    PolicyValidateRequest,
    PrefixHistoryRequest,
    PrefixStateRequest,
    ProclaimRequest,
    PutRequest,
    RangeRequest,
    RecentChangesRequest,
    Record,
    RepairTimesRequest,
    Reporter,
    RequestOp,
    ResignRequest,
    RevisionsRequest,
    Rollout,
    RolloutChange,
    RolloutServicesRequest,
    RolloutStartRequest,
    RolloutStatusRequest,
    RolloutUpdateRequest,
    SearchRequest,
    ServiceHealthRequest,
    SnapshotRequest,
    StatusRequest,
    TokenCreateRequest,
    TokenListRequest,
    TokenRevokeRequest,
    TokenRotateRequest,
    TopRequest,
    TxnRequest,
    UnlockRequest,
    UpgradeRequest,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
    WhoamiRequest,
)
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.store.auth.support import BOTH, ENABLE, READ, WRITE, current, store, user

OPEN = b"\0"
EMPTY = ErrorKind.USER_EMPTY
DENIED = ErrorKind.PERMISSION_DENIED
OLD = ErrorKind.AUTH_OLD_REVISION

# The callers: anonymous; a user without roles; one who can read a to c and write a to b; one who
# can read and write all keys; and root.
ASKING = ("nobody", "none", "partial", "full", "root")


def everything() -> AuthStore:
    return store(
        AuthUserAddRequest("none"),
        *user("partial", (READ, b"a", b"c"), (WRITE, b"a", b"b")),
        *user("full", (BOTH, b"\0", OPEN)),
        *ENABLE,
    )


def leases() -> Lessor:
    """Return leases whose keys "partial" can write (1), only read (2) or not access (3); 4 is
    empty.
    """
    lessor = Lessor(2)
    for lease_id, keys in ((1, [b"a1"]), (2, [b"a2", b"b2"]), (3, [b"a3", b"x3"]), (4, [])):
        lessor.grant(LeaseId(lease_id), 60, 0.0)
        for key in keys:
            lessor.attach(LeaseId(lease_id), key)
    return lessor


def op(request: Record) -> RequestOp:
    return RequestOp(
        request if isinstance(request, RangeRequest) else None,
        request if isinstance(request, PutRequest) else None,
        request if isinstance(request, DeleteRangeRequest) else None,
        request if isinstance(request, TxnRequest) else None,
    )


def txn(*then: Record, otherwise: tuple[Record, ...] = (), compare=()) -> TxnRequest:
    return TxnRequest(list(compare), [op(x) for x in then], [op(x) for x in otherwise])


READABLE = RangeRequest(b"a", b"c")
OUT_OF_REACH = RangeRequest(b"c")

# The expected result for each caller: y allowed, n denied, e USER_EMPTY.
ALL_KEYS = "ennyy"
PARTLY = "enyyy"
USERS = "eyyyy"
ROOT = "ennny"
ANONYMOUS_CALLER = "yyyyy"

MATRIX: list[tuple[Record, str]] = [
    (RangeRequest(b"a"), PARTLY),
    (RangeRequest(b"a", b"c"), PARTLY),
    (RangeRequest(b"b", serializable=True), PARTLY),
    (RangeRequest(b"a", b"d"), ALL_KEYS),
    (RangeRequest(b"a", OPEN), ALL_KEYS),
    (RangeRequest(b"c", count_only=True), ALL_KEYS),
    (LookupRequest(b"a"), PARTLY),
    (LookupRequest(b"c"), ALL_KEYS),
    (DrainStatusRequest(b"a"), PARTLY),
    (DrainStatusRequest(b"c"), ALL_KEYS),
    (ChildrenRequest(), PARTLY),
    (ChildrenRequest(b"b"), PARTLY),
    (ChildrenRequest(b"c"), ALL_KEYS),
    (RecentChangesRequest(), PARTLY),
    (RecentChangesRequest(b"c"), ALL_KEYS),
    (SearchRequest(b"x"), PARTLY),
    (SearchRequest(b"x", b"c"), ALL_KEYS),
    (HistoryRequest(b"a"), PARTLY),
    (HistoryRequest(b"c"), ALL_KEYS),
    (PrefixHistoryRequest(b"c"), ALL_KEYS),
    (ConfigApplyRequest(), ALL_KEYS),
    (ChangeRequest(), USERS),
    (ForgetReadersRequest(), PARTLY),
    (PrefixStateRequest(), ALL_KEYS),
    (BatchRequest([Compare(key=b"c")]), ALL_KEYS),
    (RevisionsRequest(), USERS),
    (ConfigViewRequest(Reporter([b"a", b"b"])), PARTLY),
    (ConfigViewRequest(Reporter([b"a", b"c"])), ALL_KEYS),
    (ConfigReportRequest(Reporter([b"b"])), PARTLY),
    (ConfigReportRequest(Reporter([b""])), ALL_KEYS),
    (ConfigExplainRequest([b"a"], [b"b"]), PARTLY),
    (ConfigExplainRequest([b"a"], [b"c"]), ALL_KEYS),
    (ConfigReadersRequest(), PARTLY),
    (ConfigReadersRequest(b"c"), ALL_KEYS),
    (RolloutStatusRequest(), PARTLY),
    (ServiceHealthRequest(), USERS),
    (RolloutServicesRequest(), PARTLY),
    (RolloutStatusRequest(b"c"), ALL_KEYS),
    (RolloutServicesRequest(b"c"), ALL_KEYS),
    (RolloutStartRequest(Rollout(b"a")), PARTLY),
    (RolloutStartRequest(Rollout(b"b")), ALL_KEYS),
    (RolloutStartRequest(Rollout(b"", changes=[RolloutChange(b"a")])), PARTLY),
    (RolloutStartRequest(Rollout(changes=[RolloutChange(b"a"), RolloutChange(b"c")])), ALL_KEYS),
    # The handler authorizes the caller for the keys of the stored rollout.
    (RolloutUpdateRequest(b"a"), USERS),
    (PutRequest(b"a"), PARTLY),
    (PutRequest(b"a", prev_kv=True), PARTLY),
    (PutRequest(b"b"), ALL_KEYS),
    (PutRequest(b"a", lease=1), PARTLY),
    (PutRequest(b"a", lease=2), ALL_KEYS),
    (PutRequest(b"a", lease=4), PARTLY),
    (PutRequest(b"a", lease=99), PARTLY),
    (DeleteRangeRequest(b"a", b"b"), PARTLY),
    (DeleteRangeRequest(b"a", b"b", prev_kv=True), PARTLY),
    (DeleteRangeRequest(b"a", b"b\0"), ALL_KEYS),
    (DeleteRangeRequest(b"a", OPEN), ALL_KEYS),
    (txn(), "eyyyy"),
    (txn(READABLE), PARTLY),
    (txn(READABLE, OUT_OF_REACH), ALL_KEYS),
    (txn(READABLE, otherwise=(OUT_OF_REACH,)), ALL_KEYS),
    (txn(compare=[Compare(key=b"b")]), PARTLY),
    (txn(compare=[Compare(key=b"c")]), ALL_KEYS),
    (txn(compare=[Compare(key=b"b", range_end=b"d")]), ALL_KEYS),
    (txn(PutRequest(b"a"), DeleteRangeRequest(b"a1")), PARTLY),
    (txn(PutRequest(b"b")), ALL_KEYS),
    (txn(PutRequest(b"a", lease=2)), ALL_KEYS),
    (txn(DeleteRangeRequest(b"b")), ALL_KEYS),
    (txn(txn(txn(READABLE))), PARTLY),
    (txn(txn(txn(OUT_OF_REACH))), ALL_KEYS),
    (txn(otherwise=(txn(otherwise=(txn(PutRequest(b"b")),)),)), ALL_KEYS),
    (txn(txn(compare=[Compare(key=b"c")])), ALL_KEYS),
    (txn(txn(DeleteRangeRequest(b"a", OPEN))), ALL_KEYS),
    (TxnRequest([], [RequestOp()], []), "eyyyy"),
    (CompactionRequest(1), ROOT),
    (ServiceToken("web", b"", [], 0, 0), ROOT),
    (TokenRevokeRequest(), ROOT),
    (TokenRotateRequest(), ROOT),
    (OwnPasswordRequest(), USERS),
    (WhoamiRequest(), USERS),
    (KeyAccessRequest(b"k"), ROOT),
    (TokenRotation("web", b"", 0, 0, "", 0), ROOT),
    (IssuerSetRequest(), ROOT),
    (IssuerDeleteRequest(), ROOT),
    (PolicySetRequest(), ROOT),
    (PolicyDeleteRequest(), ROOT),
    (PolicyListRequest(), USERS),
    (PolicyValidateRequest([PutRequest(b"a")]), PARTLY),
    (CheckRequest([PutRequest(b"a")]), PARTLY),
    (CheckRequest(folders=[b"a"]), PARTLY),
    (WatchCreateRequest(b"a", b"c"), PARTLY),
    (WatchCreateRequest(b"a", OPEN), ALL_KEYS),
    (WatchCreateRequest(b""), ALL_KEYS),
    (WatchCreateRequest(b"", OPEN), ALL_KEYS),
    (WatchRequest(create_request=WatchCreateRequest(b"b")), PARTLY),
    (WatchRequest(create_request=WatchCreateRequest(b"b", OPEN)), ALL_KEYS),
    (WatchRequest(cancel_request=WatchCancelRequest(1)), ANONYMOUS_CALLER),
    (WatchRequest(progress_request=WatchProgressRequest()), ANONYMOUS_CALLER),
    (LeaseGrantRequest(60), USERS),
    (LeaseRevokeRequest(1), PARTLY),
    (LeaseRevokeRequest(2), ALL_KEYS),
    (LeaseRevokeRequest(4), USERS),
    (LeaseRevokeRequest(99), USERS),
    (LeaseKeepAliveRequest(1), PARTLY),
    (LeaseKeepAliveRequest(2), ALL_KEYS),
    (LeaseKeepAliveRequest(4), USERS),
    (LeaseTimeToLiveRequest(3), USERS),
    (LeaseTimeToLiveRequest(2, keys=True), PARTLY),
    (LeaseTimeToLiveRequest(3, keys=True), ALL_KEYS),
    (LeaseTimeToLiveRequest(4, keys=True), USERS),
    (LeaseLeasesRequest(), ALL_KEYS),
    (LockRequest(b"a"), PARTLY),
    (LockRequest(b"b"), PARTLY),
    (LockRequest(b"b", 4), ALL_KEYS),
    (LockRequest(b"a", 1), PARTLY),
    (LockRequest(b"a", 2), ALL_KEYS),
    (LockRequest(b"c"), ALL_KEYS),
    (ExpiriesRequest(b"a/"), PARTLY),
    (ExpiriesRequest(b"c"), ALL_KEYS),
    (HealthReportRequest(b"a/1"), PARTLY),
    (HealthReportRequest(b"b/1"), ALL_KEYS),
    (UnlockRequest(b"a/1"), PARTLY),
    (UnlockRequest(b"b/1"), ALL_KEYS),
    (CampaignRequest(b"a", 1), PARTLY),
    (CampaignRequest(b"c"), ALL_KEYS),
    (ProclaimRequest(LeaderKey(b"a", b"a/1")), PARTLY),
    (ProclaimRequest(LeaderKey(b"b", b"b/1")), ALL_KEYS),
    (ProclaimRequest(), USERS),
    (LeaderRequest(b"b"), PARTLY),
    (LeaderRequest(b"c"), ALL_KEYS),
    (ResignRequest(LeaderKey(b"a", b"a/1")), PARTLY),
    (ResignRequest(LeaderKey(b"b", b"b/1")), ALL_KEYS),
    (MemberListRequest(), USERS),
    (MemberAddRequest(), ROOT),
    (MemberRemoveRequest(), ROOT),
    (MemberUpdateRequest(), ROOT),
    (MemberPromoteRequest(), ROOT),
    (MembershipChange(0, MembershipAction.REMOVE, 7, []), ROOT),
    (StatusRequest(), USERS),
    (AlarmRequest(AlarmAction.GET), USERS),
    (AlarmRequest(AlarmAction.ACTIVATE), ROOT),
    (AlarmRequest(AlarmAction.DEACTIVATE), ROOT),
    (AlarmRequest(7), ROOT),
    (DefragmentRequest(), ROOT),
    (HashRequest(), ROOT),
    (HashKVRequest(), ROOT),
    (SnapshotRequest(), ROOT),
    (MoveLeaderRequest(), ROOT),
    (UpgradeRequest(finalize=True), ROOT),
    (TopRequest(), ROOT),
    (TokenCreateRequest(), ROOT),
    (LogLevelRequest(), ROOT),
    (RepairTimesRequest(), ROOT),
    (IssuerListRequest(), ROOT),
    (TokenListRequest(), USERS),
    (PolicyChangeRequest(), ROOT),
    (DowngradeRequest(), ROOT),
    (Downgrade(enabled=True), ROOT),
    (AuthenticateRequest("u", "p"), ANONYMOUS_CALLER),
    (AuthToken("u", "t", 1), ANONYMOUS_CALLER),
    (AuthStatusRequest(), ANONYMOUS_CALLER),
    (AuthEnableRequest(), ROOT),
    (AuthDisableRequest(), ROOT),
    (AuthUserAddRequest("u"), ROOT),
    (AuthUserGetRequest("partial"), "enyny"),
    (AuthUserGetRequest(""), "ynnny"),
    (AuthUserListRequest(), ROOT),
    (AuthUserDeleteRequest("u"), ROOT),
    (AuthUserChangePasswordRequest("partial"), ROOT),
    (AuthUserGrantRoleRequest("u", "r"), ROOT),
    (AuthUserRevokeRoleRequest("u", "r"), ROOT),
    (AuthRoleAddRequest("r"), ROOT),
    (AuthRoleGetRequest("partial"), "enyny"),
    (AuthRoleGetRequest("root"), ROOT),
    (AuthRoleListRequest(), ROOT),
    (AuthRoleDeleteRequest("r"), ROOT),
    (AuthRoleGrantPermissionRequest("r"), ROOT),
    (AuthRoleRevokePermissionRequest("r"), ROOT),
    # Internal commands.
    (LeaseExpire(1, [1]), "nnnnn"),
    (LeaseCheckpoint(1, [1], [1]), "nnnnn"),
    (PublishMember(7, "n", []), "nnnnn"),
    (ClusterVersion("3.7.0"), "nnnnn"),
    (RewindTime(1), "nnnnn"),
]


def auth_error(auth, identity, request, lessor=None) -> KvError | None:
    try:
        authorize(auth, identity, request, leases() if lessor is None else lessor)
    except KvError as error:
        return error
    return None


@pytest.mark.parametrize(("request_", "due"), MATRIX, ids=str)
def test_permission_matrix(request_, due):
    auth = everything()
    errors = {"y": None, "n": DENIED.error(), "e": EMPTY.error()}
    for name, letter in zip(ASKING, due, strict=True):
        identity = ANONYMOUS if name == "nobody" else current(auth, name)
        assert auth_error(auth, identity, request_) == errors[letter], name
    assert auth_error(auth, SYSTEM, request_) is None
    auth.apply(AuthDisableRequest())
    assert auth_error(auth, ANONYMOUS, request_) is None


def test_every_rule_and_every_command_is_in_the_matrix():
    assert {*_RULES, *commands.BODIES.values()} <= {type(request) for request, _ in MATRIX}


def test_delegated_command_is_applied_only_until_users_change():
    auth = everything()
    identity = delegated(current(auth, "partial"))
    assert identity.user == "partial"
    assert auth_error(auth, identity, PutRequest(b"z")) is None
    earlier = delegated(Identity("partial", auth.revision - 1))
    assert auth_error(auth, earlier, PutRequest(b"z")) == ErrorKind.AUTH_OLD_REVISION.error()
    anonymous = delegated(Identity("", auth.revision))
    assert auth_error(auth, anonymous, PutRequest(b"z")) == ErrorKind.USER_EMPTY.error()


def test_request_without_a_rule_requires_root():
    class Strange(Record):
        pass

    auth = everything()
    assert auth_error(auth, current(auth, "root"), Strange()) is None
    assert auth_error(auth, current(auth, "full"), Strange()) == DENIED.error()
    assert auth_error(auth, ANONYMOUS, Strange()) == EMPTY.error()


# --- auth revisions ----- ---------------------------------------------------------------------


@pytest.mark.parametrize("name", ["none", "full", "root"])
@pytest.mark.parametrize(
    "request_",
    [
        RangeRequest(b"a"),
        PutRequest(b"a"),
        DeleteRangeRequest(b"a"),
        txn(READABLE),
        txn(),
        WatchCreateRequest(b"a"),
        LockRequest(b"a"),
    ],
    ids=str,
)
def test_old_auth_revision_fails_key_requests_even_for_root(name, request_):
    auth = everything()
    old = Identity(name, auth.revision - 1)
    assert auth_error(auth, old, request_) == OLD.error()


@pytest.mark.parametrize(
    ("name", "request_", "due"),
    [
        ("root", AuthUserListRequest(), None),
        ("root", CompactionRequest(1), None),
        ("full", AuthUserGetRequest("full"), None),
        ("full", StatusRequest(), None),
        ("full", LeaseGrantRequest(60), None),
        ("full", LeaseRevokeRequest(1), OLD),
        ("full", LeaseKeepAliveRequest(1), OLD),
        ("full", LeaseTimeToLiveRequest(1, keys=True), OLD),
        ("full", LeaseLeasesRequest(), OLD),
        ("full", LeaseRevokeRequest(4), None),
        ("root", LeaseRevokeRequest(1), None),
        ("root", LeaseLeasesRequest(), None),
    ],
    ids=str,
)
def test_old_auth_revision_matters_only_when_keys_are_involved(name, request_, due):
    auth = everything()
    old = Identity(name, auth.revision - 1)
    assert auth_error(auth, old, request_) == (None if due is None else due.error())


@pytest.mark.parametrize(
    ("request_", "due"),
    [
        (RangeRequest(b"a"), DENIED),
        (LeaseGrantRequest(60), DENIED),
        (LeaseRevokeRequest(4), DENIED),
        (StatusRequest(), DENIED),
        (AuthUserListRequest(), ErrorKind.USER_NOT_FOUND),
        (AuthRoleGetRequest("full"), ErrorKind.USER_NOT_FOUND),
    ],
    ids=str,
)
def test_deleted_user_is_denied_everything(request_, due):
    auth = everything()
    auth.apply(AuthUserDeleteRequest("full"))
    assert auth_error(auth, current(auth, "full"), request_) == due.error()


def test_any_user_with_the_root_role_is_root():
    auth = everything()
    auth.apply(AuthUserGrantRoleRequest("none", "root"))
    assert auth_error(auth, current(auth, "none"), AuthUserListRequest()) is None
    assert auth_error(auth, current(auth, "none"), RangeRequest(b"a", OPEN)) is None


# --- etcd advisories -- ---------------------------------------------------------------------------


def test_nested_transactions_are_checked_at_any_depth():
    """CVE-2026-33343: operations in nested transactions were not checked."""
    auth = everything()
    for secret in (OUT_OF_REACH, PutRequest(b"b"), DeleteRangeRequest(b"b")):
        request = txn(secret)
        for depth in range(5_000):
            request = txn(otherwise=(request,)) if depth % 2 else txn(READABLE, request)
        assert auth_error(auth, current(auth, "partial"), request) == DENIED.error()


def test_open_ended_watch_requires_the_whole_range():
    """GHSA-xg4h-6gfc-h4m8: only the first key was checked."""
    auth = store(*user("u", (READ, b"p", b"")), *user("v", (READ, b"p", OPEN)), *ENABLE)
    assert auth_error(auth, current(auth, "u"), WatchCreateRequest(b"p")) is None
    assert auth_error(auth, current(auth, "u"), WatchCreateRequest(b"p", OPEN)) == DENIED.error()
    assert auth_error(auth, current(auth, "v"), WatchCreateRequest(b"p", OPEN)) is None


def test_prev_kv_requires_read_permission():
    """Puts in nested transactions once leaked the previous value."""
    auth = store(*user("writer", (WRITE, b"a", b"c")), *ENABLE)
    identity = current(auth, "writer")
    for quiet, revealing in (
        (PutRequest(b"a"), PutRequest(b"a", prev_kv=True)),
        (DeleteRangeRequest(b"a", b"c"), DeleteRangeRequest(b"a", b"c", prev_kv=True)),
    ):
        for wrap in (lambda x: x, txn, lambda x: txn(otherwise=(txn(x),))):
            assert auth_error(auth, identity, wrap(quiet)) is None
            assert auth_error(auth, identity, wrap(revealing)) == DENIED.error()


def test_attaching_a_key_requires_permission_to_revoke_the_lease():
    auth = everything()
    identity = current(auth, "partial")
    for request in (
        PutRequest(b"a", lease=2),
        txn(PutRequest(b"a", lease=2)),
        LeaseRevokeRequest(2),
        LeaseKeepAliveRequest(2),
    ):
        assert auth_error(auth, identity, request) == DENIED.error()


# --- very many keys and leases --------------------------------------------------------------------


def test_large_lease_is_checked_without_copying_its_keys():
    auth = everything()
    lessor = Lessor(2)
    lessor.grant(LeaseId(1), 60, 0.0)
    for n in range(2_000):
        lessor.attach(LeaseId(1), b"a%05d" % n)
    assert lessor.attached(LeaseId(1)) is lessor.attached(LeaseId(1))
    identity = current(auth, "partial")
    assert auth_error(auth, identity, PutRequest(b"a", lease=1), lessor) is None
    lessor.attach(LeaseId(1), b"b")
    assert auth_error(auth, identity, PutRequest(b"a", lease=1), lessor) == DENIED.error()


def test_large_lease_list_is_checked_in_slices():
    auth = everything()
    lessor = Lessor(2)
    for n in range(1, 201):
        lessor.grant(LeaseId(n), 60, 0.0)
        lessor.attach(LeaseId(n), b"a%d" % n)
    budget = CountedBudget(1)
    identity = current(auth, "partial")
    work = authorize_lease_list(auth, identity, lessor, budget)
    assert sum(1 for _ in work) == 12
    work = authorize_lease_list(auth, identity, lessor, budget)
    next(work)
    auth.apply(AuthUserAddRequest("another"))
    with pytest.raises(KvError) as raised:
        finish(work, budget)
    assert raised.value == OLD.error()
    lessor.attach(LeaseId(200), b"z")
    assert (
        auth_error(auth, current(auth, "partial"), LeaseLeasesRequest(), lessor) == DENIED.error()
    )


def _rejection(check: Callable[..., None], *arguments: Any) -> KvError | None:
    try:
        check(*arguments)
    except KvError as error:
        return error
    return None


@pytest.mark.parametrize("name", ["", "gone", *ASKING[1:]])
def test_fast_paths_decide_like_the_general_check(name: str) -> None:
    auth, lessor = everything(), leases()
    for age, key in product((0, 1), (b"A", b"a", b"az", b"b", b"c")):
        identity = Identity(name, auth.revision - age)
        expected = _rejection(authorize, auth, identity, RangeRequest(key), lessor)
        assert _rejection(authorize_get, auth, identity, key) == expected
        puts = [PutRequest(b"a"), PutRequest(key, prev_kv=True)]
        rejections = [_rejection(authorize, auth, identity, put, lessor) for put in puts]
        assert permits_plain_puts(auth, identity, puts) == (rejections == [None, None])


@pytest.mark.parametrize("name", ASKING[1:])
def test_write_coverage_decides_like_the_general_check(name: str) -> None:
    auth, lessor = everything(), leases()
    identity = current(auth, name)
    writable = write_coverage(auth, identity)
    for key, end in product((b"A", b"a", b"az", b"b", b"c"), (b"", b"b", b"z", b"\0")):
        rejection = _rejection(authorize, auth, identity, DeleteRangeRequest(key, end), lessor)
        assert writable.covers(key, end) == (rejection is None)


def test_write_coverage_is_unrestricted_for_the_system_and_without_authentication() -> None:
    assert write_coverage(everything(), SYSTEM).covers(b"", b"\0")
    assert write_coverage(AuthStore(), ANONYMOUS).covers(b"", b"\0")
