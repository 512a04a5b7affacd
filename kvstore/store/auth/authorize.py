"""Permission checks for every request type.

A request is checked before it is served or proposed, and again at apply time, because permissions
may have changed in between. Request types without a rule require the root role.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Any, Final, Protocol

from kvstore.errors import ErrorKind, KvError
from kvstore.store.auth import delegation
from kvstore.store.auth.access import Access
from kvstore.store.auth.identity import ANONYMOUS, SYSTEM, Identity, delegated
from kvstore.store.auth.ranges import Coverage
from kvstore.store.auth.store import ROOT, AuthStore
from kvstore.store.commands import (
    SYSTEM_AUTH_REVISION,
    AuthToken,
    ClusterVersion,
    Downgrade,
    LeaseCheckpoint,
    LeaseExpire,
    MembershipChange,
    PublishMember,
    RewindTime,
    ServiceToken,
    TokenRotation,
)
from kvstore.store.mvcc.keyrange import Area, prefix_area, prefix_end
from kvstore.types import (
    OPEN_END,
    AlarmRequest,
    AuthRoleGetRequest,
    AuthUserGetRequest,
    CampaignRequest,
    CheckRequest,
    ChildrenRequest,
    ConfigExplainRequest,
    ConfigReadersRequest,
    ConfigReportRequest,
    ConfigViewRequest,
    DeleteRangeRequest,
    DrainStatusRequest,
    ExpiriesRequest,
    HealthReportRequest,
    HistoryRequest,
    KeyAccessRequest,
    LeaderKey,
    LeaderRequest,
    LeaseId,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    LockRequest,
    PermissionType,
    PolicyChangeRequest,
    PolicyDeleteRequest,
    PolicySetRequest,
    PolicyValidateRequest,
    PrefixHistoryRequest,
    PrefixStateRequest,
    ProclaimRequest,
    PutRequest,
    RangeRequest,
    RecentChangesRequest,
    Record,
    ResignRequest,
    RolloutServicesRequest,
    RolloutStartRequest,
    RolloutStatusRequest,
    RolloutUpdateRequest,
    SearchRequest,
    ServiceHealthRequest,
    TokenCreateRequest,
    TokenListRequest,
    TokenRevokeRequest,
    TokenRotateRequest,
    TxnRequest,
    UnlockRequest,
    UpgradeRequest,
    WatchCreateRequest,
    WatchRequest,
    rows,
)
from kvstore.types.calls import CALLS
from kvstore.util.time_slicing import Budget, CountedBudget, Sliced, finish

__all__ = [
    "ANONYMOUS",
    "BACKUP_KEY",
    "SYSTEM",
    "Identity",
    "LeaseKeys",
    "authorize",
    "authorize_get",
    "authorize_lease_list",
    "is_unrestricted",
    "permits_plain_puts",
    "read_coverage",
    "readable_below",
    "write_coverage",
]


class LeaseKeys(Protocol):
    """The lease lookups that permission checks need."""

    def attached(self, lease_id: LeaseId) -> Sequence[bytes]:
        """Return a read-only view of a lease's sorted keys, empty if the lease is unknown."""

    def holders(self) -> Collection[LeaseId]:
        """Return a read-only, unordered view of the leases that have keys."""


BACKUP_KEY: Final = b"__kvstore/backup"
"""A read permission on exactly this key allows backups. No such key is stored."""

_STEP: Final = 16
"""Leases checked between budget checks."""


def authorize(auth: AuthStore, identity: Identity, request: Record, leases: LeaseKeys) -> None:
    """Check that a user is allowed to make a request.

    Args:
        auth: Users and roles. Everything is allowed while authentication is disabled.
        identity: The caller. The system identity may do anything.
        request: An API request or command body. Every operation in it is checked.
        leases: Access to a lease requires access to all of its keys.

    Raises:
        KvError: USER_EMPTY, USER_NOT_FOUND, PERMISSION_DENIED, or AUTH_OLD_REVISION if the request
            involves keys and the auth store changed after the caller was identified.
    """
    if not auth.enabled or identity.revision == SYSTEM_AUTH_REVISION:
        return
    if identity.revision < SYSTEM_AUTH_REVISION:
        # A member authorized it at the revision that ``delegated`` encodes.
        _access(auth, delegated(identity))
        return
    _RULES.get(type(request), _only_root)(auth, identity, request, leases)


def authorize_get(auth: AuthStore, identity: Identity, key: bytes) -> None:
    """Check a read of one key for an identified client, as ``authorize`` would.

    Raises:
        KvError: As for ``authorize``.
    """
    access = _access(auth, identity)
    if access is not None and not access.read.covers_key(key):
        raise ErrorKind.PERMISSION_DENIED.error()


def permits_plain_puts(auth: AuthStore, identity: Identity, puts: Sequence[PutRequest]) -> bool:
    """Return True only if ``authorize`` would allow each of these puts, which have no lease.

    The user's permissions are looked up once. After False, call ``authorize`` for each put.
    """
    try:
        access = _access(auth, identity)
    except KvError:
        return False
    if access is not None:
        may_write = access.write.covers_key
        for put in puts:
            if not may_write(put.key) or (put.prev_kv and not access.read.covers_key(put.key)):
                return False
    return True


def read_coverage(auth: AuthStore, identity: Identity) -> Coverage:
    """Return the keys that an already authorized user may read."""
    if is_unrestricted(auth, identity):
        return Coverage([(b"", OPEN_END)])
    return auth.access(identity.user).read


def write_coverage(auth: AuthStore, identity: Identity) -> Coverage:
    """Return the keys that an already authorized user may write."""
    if is_unrestricted(auth, identity):
        return Coverage([(b"", OPEN_END)])
    return auth.access(identity.user).write


def readable_below(auth: AuthStore, identity: Identity, prefix: bytes) -> list[Area]:
    """Return the ranges under a prefix that an already authorized user may read."""
    if not auth.enabled or identity.revision == SYSTEM_AUTH_REVISION:
        return [prefix_area(prefix)]
    return _readable(_access(auth, identity), prefix)


def authorize_lease_list(
    auth: AuthStore, identity: Identity, leases: LeaseKeys, budget: Budget
) -> Sliced[None]:
    """Authorize a ``LeaseLeasesRequest`` in slices: the caller must be able to read the keys of
    every lease.

    Raises:
        KvError: Also AUTH_OLD_REVISION if the auth store changes between slices.
    """
    if not auth.enabled or identity.revision == SYSTEM_AUTH_REVISION:
        return
    _user(auth, identity)
    holders = list(leases.holders())
    if auth.is_root(identity.user) or not holders:
        return
    revision = auth.revision
    access = _access(auth, identity)
    assert access is not None, "root was handled above"
    for position, lease_id in enumerate(holders, 1):
        _require(access.read.covers_all(leases.attached(lease_id)))
        if not position % _STEP and budget.spent():
            yield
            if auth.revision != revision:
                raise ErrorKind.AUTH_OLD_REVISION.error()


# --- callers -------------------------------------------------------------------------------------


def is_unrestricted(auth: AuthStore, identity: Identity) -> bool:
    """Return whether an already authorized caller may do everything that root may."""
    return not auth.enabled or identity is SYSTEM or auth.is_root(identity.user)


def _user(auth: AuthStore, identity: Identity) -> None:
    """Require an authenticated user that still exists."""
    if not identity.user:
        raise ErrorKind.USER_EMPTY.error()
    if auth.account(identity.user) is None:
        raise _unknown(auth, identity, ErrorKind.PERMISSION_DENIED)


def _root(auth: AuthStore, identity: Identity) -> None:
    """Require the root role. As in etcd, an old auth revision is accepted."""
    if not identity.user:
        raise ErrorKind.USER_EMPTY.error()
    if auth.account(identity.user) is None:
        raise _unknown(auth, identity, ErrorKind.USER_NOT_FOUND)
    _require(auth.is_root(identity.user))


def _unknown(auth: AuthStore, identity: Identity, kind: ErrorKind) -> KvError:
    """Return the error for a missing account. A service's credential must be verified again."""
    is_outdated = identity.is_service and identity.revision < auth.revision
    return (ErrorKind.AUTH_OLD_REVISION if is_outdated else kind).error()


def _access(auth: AuthStore, identity: Identity) -> Access | None:
    """Return the user's key permissions, or None if unrestricted."""
    if not identity.user:
        raise ErrorKind.USER_EMPTY.error()
    if identity.revision < auth.revision and auth.is_outdated(identity):
        raise ErrorKind.AUTH_OLD_REVISION.error()
    user = auth.account(identity.user)
    if user is None:
        raise ErrorKind.PERMISSION_DENIED.error()
    return None if ROOT in user.roles else auth.access(identity.user)


def _require(permitted: bool) -> None:
    if not permitted:
        raise ErrorKind.PERMISSION_DENIED.error()


# --- keys ----------------------------------------------------------------------------------------


def _range(auth: AuthStore, identity: Identity, request: RangeRequest, _: LeaseKeys) -> None:
    _read(_access(auth, identity), request.key, request.range_end)


def _history(
    auth: AuthStore, identity: Identity, request: HistoryRequest | DrainStatusRequest, _: LeaseKeys
) -> None:
    _read(_access(auth, identity), request.key, b"")


def _whole_prefix(
    auth: AuthStore,
    identity: Identity,
    request: PrefixHistoryRequest | PrefixStateRequest | ExpiriesRequest,
    _: LeaseKeys,
) -> None:
    _read(_access(auth, identity), request.prefix or b"\0", prefix_end(request.prefix))


def _below(
    auth: AuthStore,
    identity: Identity,
    request: ChildrenRequest
    | SearchRequest
    | RecentChangesRequest
    | RolloutStatusRequest
    | RolloutServicesRequest
    | ServiceHealthRequest
    | ConfigReadersRequest,
    _: LeaseKeys,
) -> None:
    # Access to some of the keys is enough, because the response is filtered.
    _require(bool(_readable(_access(auth, identity), request.prefix)))


def _filtered(auth: AuthStore, identity: Identity, _: Record, __: LeaseKeys) -> None:
    # Any user may ask, because the response is filtered.
    _access(auth, identity)


def _policy_validate(
    auth: AuthStore, identity: Identity, request: PolicyValidateRequest | CheckRequest, _: LeaseKeys
) -> None:
    # Nothing is written, so either permission is enough.
    access = _access(auth, identity)
    if access is not None:
        ranges = [(put.key, b"") for put in request.puts]
        if isinstance(request, CheckRequest):
            ranges += [(folder, b"") for folder in request.folders]
        for area in ranges + [(delete.key, delete.range_end) for delete in request.deletes]:
            _require(access.write.covers(*area) or access.read.covers(*area))


def _readable(access: Access | None, prefix: bytes) -> list[Area]:
    area = prefix_area(prefix)
    return [area] if access is None else access.read.within(area)


def _watch(auth: AuthStore, identity: Identity, request: WatchCreateRequest, _: LeaseKeys) -> None:
    # In a watch, an empty key means the lowest key.
    _read(_access(auth, identity), request.key or b"\0", request.range_end)


def _watch_stream(
    auth: AuthStore, identity: Identity, request: WatchRequest, leases: LeaseKeys
) -> None:
    # Other stream messages only concern watches that are already authorized.
    if request.create_request is not None:
        _watch(auth, identity, request.create_request, leases)


def _put(auth: AuthStore, identity: Identity, request: PutRequest, leases: LeaseKeys) -> None:
    _require_put(_access(auth, identity), request, leases)


def _delete_range(
    auth: AuthStore, identity: Identity, request: DeleteRangeRequest, _: LeaseKeys
) -> None:
    _require_delete(_access(auth, identity), request)


def _txn(auth: AuthStore, identity: Identity, request: TxnRequest, leases: LeaseKeys) -> None:
    """Check both branches, including nested ones: the branch taken reveals the compared values.

    This is iterative because the nesting depth is not validated at apply time.
    """
    access = _access(auth, identity)
    if access is None:
        return
    pending = [request]
    while pending:
        current = pending.pop()
        for compare in current.compare:
            _read(access, compare.key, compare.range_end)
        for branch in (current.success, current.failure):
            for operation in branch:
                if operation.request_range is not None:
                    read = operation.request_range
                    _read(access, read.key, read.range_end)
                if operation.request_put is not None:
                    _require_put(access, operation.request_put, leases)
                if operation.request_delete_range is not None:
                    _require_delete(access, operation.request_delete_range)
                if operation.request_txn is not None:
                    pending.append(operation.request_txn)


def _read(access: Access | None, key: bytes, range_end: bytes) -> None:
    if access is not None:
        _require(access.read.covers(key, range_end))


def _write(access: Access | None, key: bytes, range_end: bytes = b"") -> None:
    if access is not None:
        _require(access.write.covers(key, range_end))


def _require_put(access: Access | None, request: PutRequest, leases: LeaseKeys) -> None:
    if access is None:
        return
    _require(access.write.covers_key(request.key))
    if request.lease:
        # Attaching a key requires the same permission as revoking the lease.
        _require(access.write.covers_all(leases.attached(LeaseId(request.lease))))
    if request.prev_kv:
        _require(access.read.covers_key(request.key))


def _require_delete(access: Access | None, request: DeleteRangeRequest) -> None:
    _write(access, request.key, request.range_end)
    if request.prev_kv:
        _read(access, request.key, request.range_end)


# --- reports and rollouts ------------------------------------------------------------------------
# Members write the reserved keys for the caller, so permissions on the real prefixes decide.


def _instance(
    auth: AuthStore,
    identity: Identity,
    request: ConfigViewRequest | ConfigReportRequest | ConfigExplainRequest,
    _: LeaseKeys,
) -> None:
    access = _access(auth, identity)
    if isinstance(request, ConfigExplainRequest):
        prefixes = request.prefixes + request.against
    else:
        prefixes = request.reporter.prefixes if request.reporter is not None else []
    for prefix in prefixes:
        _read(access, prefix or b"\0", prefix_end(prefix))


def _rollout(
    auth: AuthStore,
    identity: Identity,
    request: RolloutStartRequest | RolloutUpdateRequest,
    _: LeaseKeys,
) -> None:
    access = _access(auth, identity)
    if isinstance(request, RolloutUpdateRequest):
        # Only the stored rollout has the keys, so the handler authorizes the caller for that.
        return
    rollout = request.rollout
    if rollout is None or not rollout.changes:
        prefix = b"" if rollout is None else rollout.prefix
        _write(access, prefix or b"\0", prefix_end(prefix))
    for change in rollout.changes if rollout is not None else ():
        _write(access, change.key, b"")


# --- leases --------------------------------------------------------------------------------------


def _lease_keys(
    auth: AuthStore, identity: Identity, lease_id: int, leases: LeaseKeys
) -> tuple[Sequence[bytes], Access | None]:
    """Return a lease's keys and the user's key permissions.

    As in etcd, the auth revision is checked only if the lease has keys, and never for root.
    """
    _user(auth, identity)
    keys = leases.attached(LeaseId(lease_id))
    if not keys or auth.is_root(identity.user):
        return keys, None
    return keys, _access(auth, identity)


def _revoke_or_renew_lease(
    auth: AuthStore,
    identity: Identity,
    request: LeaseRevokeRequest | LeaseKeepAliveRequest,
    leases: LeaseKeys,
) -> None:
    keys, access = _lease_keys(auth, identity, request.ID, leases)
    _require(access is None or access.write.covers_all(keys))


def _lease_time_to_live(
    auth: AuthStore, identity: Identity, request: LeaseTimeToLiveRequest, leases: LeaseKeys
) -> None:
    _user(auth, identity)
    if request.keys:
        keys, access = _lease_keys(auth, identity, request.ID, leases)
        _require(access is None or access.read.covers_all(keys))


def _lease_list(
    auth: AuthStore, identity: Identity, _: LeaseLeasesRequest, leases: LeaseKeys
) -> None:
    budget = CountedBudget(1)
    finish(authorize_lease_list(auth, identity, leases, budget), budget)


# --- locks and elections -------------------------------------------------------------------------
# The underlying puts, deletes and ranges are checked individually; these rules fail early.


def _candidate(
    auth: AuthStore, identity: Identity, request: LockRequest | CampaignRequest, leases: LeaseKeys
) -> None:
    access = _access(auth, identity)
    _read(access, request.name + b"/", request.name + b"0")
    # Without a lease, the key is unknown until one is granted.
    if access is not None and request.lease:
        key = request.name + b"/%x" % request.lease
        _require_put(access, PutRequest(key, lease=request.lease), leases)


def _write_key(
    auth: AuthStore, identity: Identity, request: UnlockRequest | HealthReportRequest, _: LeaseKeys
) -> None:
    _write(_access(auth, identity), request.key)


def _leader(auth: AuthStore, identity: Identity, request: LeaderRequest, _: LeaseKeys) -> None:
    _read(_access(auth, identity), request.name + b"/", request.name + b"0")


def _as_leader(
    auth: AuthStore, identity: Identity, request: ProclaimRequest | ResignRequest, _: LeaseKeys
) -> None:
    access = _access(auth, identity)
    leader: LeaderKey | None = request.leader
    if leader is not None:
        _read(access, leader.key, b"")
        _write(access, leader.key)


# --- cluster, users and roles --------------------------------------------------------------------


def _anyone(_: AuthStore, __: Identity, ___: Record, ____: LeaseKeys) -> None:
    """Allow everyone, so that users can log in."""


def _any_user(auth: AuthStore, identity: Identity, _: Record, __: LeaseKeys) -> None:
    _user(auth, identity)


def _only_root(auth: AuthStore, identity: Identity, _: Record, __: LeaseKeys) -> None:
    _root(auth, identity)


def _backup(auth: AuthStore, identity: Identity, _: Record, __: LeaseKeys) -> None:
    """Require a grant that names backups, since they also hold the password hashes.

    A range that merely covers the key does not count, and neither does the name of a role.
    """
    user = auth.account(identity.user)
    if user is None or ROOT in user.roles:
        _root(auth, identity)
        return
    access = _access(auth, identity)
    is_granted = any(
        (each.key, each.range_end) == (BACKUP_KEY, b"")
        and each.permType in (PermissionType.READ, PermissionType.READWRITE)
        for role in user.roles
        for each in auth.permissions(role)
    )
    if not (is_granted and access is not None and access.read.covers(b"\0", OPEN_END)):
        denied = ErrorKind.PERMISSION_DENIED.error()
        denied.hint = f"This needs {rows.Access.BACKUP.value}."
        raise denied


def _only_members(_: AuthStore, __: Identity, ___: Record, ____: LeaseKeys) -> None:
    """Deny all users. The system identity never reaches a rule."""
    _require(False)


def _root_to_change(
    auth: AuthStore, identity: Identity, request: AlarmRequest | UpgradeRequest, _: LeaseKeys
) -> None:
    if request.is_read_only:
        _user(auth, identity)
    else:
        _root(auth, identity)


def _user_get(
    auth: AuthStore, identity: Identity, request: AuthUserGetRequest, _: LeaseKeys
) -> None:
    # As in etcd, an anonymous caller may ask for the empty name, which no user has.
    if request.name != identity.user:
        _root(auth, identity)


def _role_get(
    auth: AuthStore, identity: Identity, request: AuthRoleGetRequest, _: LeaseKeys
) -> None:
    if not auth.has_role(identity.user, request.role):
        _root(auth, identity)


# --- policies and tokens -------------------------------------------------------------------------


def _admin(auth: AuthStore, identity: Identity) -> Access | None:
    """Require root or an admin, and return an admin's permissions.

    Any other user gets exactly the error of the formats before 9, which have no admins.
    """
    if not auth.access(identity.user).admin or auth.is_root(identity.user):
        _root(auth, identity)
        return None
    return _access(auth, identity)


def _admin_key(
    auth: AuthStore, identity: Identity, request: KeyAccessRequest, _: LeaseKeys
) -> None:
    if (access := _admin(auth, identity)) is not None:
        _require(request.key.startswith(access.admin))


def _policy_admin(
    auth: AuthStore,
    identity: Identity,
    request: PolicySetRequest | PolicyDeleteRequest | PolicyChangeRequest,
    _: LeaseKeys,
) -> None:
    # The stored policies also decide, in ``delegation.check_policy_change``.
    if (access := _admin(auth, identity)) is not None:
        subject = request if isinstance(request, PolicyDeleteRequest) else request.policy
        delegation.check_policy_prefix(access, b"" if subject is None else subject.prefix)


def _new_token(
    auth: AuthStore, identity: Identity, request: TokenCreateRequest | ServiceToken, _: LeaseKeys
) -> None:
    if (access := _admin(auth, identity)) is None:
        return
    if isinstance(request, ServiceToken):
        delegation.check_new_token(auth, identity.user, request)
    else:
        delegation.check_token_request(access, request.name, request.roles, request.permissions)


def _own_token(
    auth: AuthStore,
    identity: Identity,
    request: TokenRevokeRequest | TokenRotateRequest | TokenRotation,
    _: LeaseKeys,
) -> None:
    if _admin(auth, identity) is None:
        return
    if isinstance(request, TokenRevokeRequest):
        delegation.check_own_token(auth, identity.user, request.name)
    else:
        delegation.check_rotation(auth, identity.user, request.name)


type _Rule = Callable[[AuthStore, Identity, Any, LeaseKeys], None]

_IMPLEMENTATIONS: Final[dict[rows.Access, _Rule]] = {
    rows.Access.ANYONE: _anyone,
    rows.Access.ANY_USER: _any_user,
    rows.Access.ROOT: _only_root,
    rows.Access.ROOT_TO_CHANGE: _root_to_change,
    rows.Access.BACKUP: _backup,
    rows.Access.OWN_USER: _user_get,
    rows.Access.OWN_ROLE: _role_get,
    rows.Access.FILTERED: _filtered,
    rows.Access.ADMIN_KEY: _admin_key,
    rows.Access.POLICY_ADMIN: _policy_admin,
    rows.Access.NEW_TOKEN: _new_token,
    rows.Access.OWN_TOKEN: _own_token,
    rows.Access.READ_RANGE: _range,
    rows.Access.READ_KEY: _history,
    rows.Access.READ_PREFIX: _whole_prefix,
    rows.Access.READ_UNDER_PREFIX: _below,
    rows.Access.READ_LAYERS: _instance,
    rows.Access.WATCH: _watch_stream,
    rows.Access.PUT: _put,
    rows.Access.DELETE: _delete_range,
    rows.Access.TXN: _txn,
    rows.Access.VALIDATE: _policy_validate,
    rows.Access.ROLLOUT: _rollout,
    rows.Access.READ_LEASE: _lease_time_to_live,
    rows.Access.READ_LEASES: _lease_list,
    rows.Access.WRITE_LEASE: _revoke_or_renew_lease,
    rows.Access.CANDIDATE: _candidate,
    rows.Access.UNLOCK: _write_key,
    rows.Access.WRITE_KEY: _write_key,
    rows.Access.READ_LEADER: _leader,
    rows.Access.AS_LEADER: _as_leader,
}

_RULES: Final[dict[type[Record], _Rule]] = {
    **{row.request: _IMPLEMENTATIONS[row.access] for row in CALLS},
    WatchCreateRequest: _watch,
    AuthToken: _anyone,
    # Like other calls that involve no key, it accepts a login of any auth revision.
    TokenListRequest: _any_user,
    ServiceToken: _new_token,
    TokenRotation: _own_token,
    **dict.fromkeys((MembershipChange, Downgrade), _only_root),
    **dict.fromkeys((LeaseExpire, LeaseCheckpoint, PublishMember), _only_members),
    **dict.fromkeys((ClusterVersion, RewindTime), _only_members),
}
"""The rule for each RPC's request, and for the commands that are not requests."""
