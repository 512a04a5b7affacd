"""The table of all RPCs that a member serves over JSON and gRPC.

To add a unary RPC, define its messages in this package, add a row here (with ``_read`` if it
changes nothing), and implement the handler method that the row names in ``kvstore.rpc``. Routes,
codecs, metrics, OpenAPI and gRPC reflection are derived from the table. An RPC requires the root
role unless ``kvstore/auth/authorize.py`` has a rule for it.
"""

import enum
from functools import partial
from typing import Final, NamedTuple

from kvstore import types as t


class Shape(enum.Enum):
    """The streaming pattern of an RPC."""

    UNARY = "unary"
    """One request, one response."""
    BLOCKING = "patient"
    """Unary, but it may block for a long time, and the client may disconnect first."""
    SERVER_STREAM = "server stream"
    """One request, many responses."""
    BIDI_STREAM = "bidirectional stream"
    """Many requests, many responses."""

    @property
    def is_stream(self) -> bool:
        """Whether the RPC can return several responses."""
        return self in (Shape.SERVER_STREAM, Shape.BIDI_STREAM)


class Row(NamedTuple):
    """The definition of one RPC."""

    path: str
    """The JSON path under each of ``PREFIXES``, or empty if the RPC is gRPC only."""
    rpc: str
    """The gRPC path, such as ``/etcdserverpb.KV/Put``."""
    method: str
    """The name of the handler method."""
    request: type[t.Record]
    response: type[t.Record]
    shape: Shape = Shape.UNARY
    is_read: bool = False
    """Whether the RPC is read-only, in which case the audit log may omit it.

    Backups and logins do not count as reads, because they expose all data or identify a user.
    """

    @property
    def service(self) -> str:
        """The gRPC service name, such as ``etcdserverpb.KV``."""
        return self.rpc[1:].partition("/")[0]


PREFIXES: Final = ("/v3", "/v3beta")
"""The JSON path prefixes. ``/v3beta`` is a legacy alias."""


def _call(
    path: str,
    rpc: str,
    method: str,
    request: type[t.Record],
    response: type[t.Record] | None = None,
    shape: Shape = Shape.UNARY,
    *,
    is_read: bool = False,
) -> Row:
    """Build a row. The package defaults to etcdserverpb, and ``FooRequest`` to ``FooResponse``."""
    if response is None:
        response = getattr(t, request.__name__.removesuffix("Request") + "Response")
    package = "" if "." in rpc else "etcdserverpb."
    return Row(path, f"/{package}{rpc}", method, request, response, shape, is_read)


_read: Final = partial(_call, is_read=True)


CALLS: Final = (
    # KV
    _read("/kv/range", "KV/Range", "range", t.RangeRequest),
    _call("/kv/put", "KV/Put", "put", t.PutRequest),
    _call("/kv/deleterange", "KV/DeleteRange", "delete_range", t.DeleteRangeRequest),
    _call("/kv/txn", "KV/Txn", "txn", t.TxnRequest),
    _call("/kv/compaction", "KV/Compact", "compact", t.CompactionRequest),
    _read(
        "",
        "KV/RangeStream",
        "range_stream",
        t.RangeRequest,
        t.RangeStreamResponse,
        Shape.SERVER_STREAM,
    ),
    # Extensions to etcd's API have their own package.
    _read("/kv/children", "kvstorepb.Keys/Children", "children", t.ChildrenRequest),
    _read(
        "/kv/search",
        "kvstorepb.Keys/Search",
        "search",
        t.SearchRequest,
        shape=Shape.SERVER_STREAM,
    ),
    _read("/kv/history", "kvstorepb.Keys/History", "history", t.HistoryRequest),
    _read("/kv/revisions", "kvstorepb.Keys/Revisions", "revisions", t.RevisionsRequest),
    _call("/policy/set", "kvstorepb.Policies/Set", "policy_set", t.PolicySetRequest),
    _call("/policy/delete", "kvstorepb.Policies/Delete", "policy_delete", t.PolicyDeleteRequest),
    _call(
        "/policy/change",
        "kvstorepb.Policies/Change",
        "policy_change",
        t.PolicyChangeRequest,
        t.PolicySetResponse,
    ),
    _read("/policy/list", "kvstorepb.Policies/List", "policy_list", t.PolicyListRequest),
    _read(
        "/policy/validate",
        "kvstorepb.Policies/Validate",
        "policy_validate",
        t.PolicyValidateRequest,
    ),
    _read(
        "/config/view",
        "kvstorepb.Rollouts/View",
        "config_view",
        t.ConfigViewRequest,
        shape=Shape.BLOCKING,
    ),
    # Like a lease renewal, a report is repeated every few seconds and changes no user's keys.
    _read("/config/report", "kvstorepb.Rollouts/Report", "config_report", t.ConfigReportRequest),
    _read("/rollout/status", "kvstorepb.Rollouts/Status", "rollout_status", t.RolloutStatusRequest),
    _call("/rollout/start", "kvstorepb.Rollouts/Start", "rollout_start", t.RolloutStartRequest),
    _call("/rollout/update", "kvstorepb.Rollouts/Update", "rollout_update", t.RolloutUpdateRequest),
    # Watch
    _read("/watch", "Watch/Watch", "open_watch", t.WatchRequest, shape=Shape.BIDI_STREAM),
    # Lease
    _call("/lease/grant", "Lease/LeaseGrant", "lease_grant", t.LeaseGrantRequest),
    _call("/lease/revoke", "Lease/LeaseRevoke", "lease_revoke", t.LeaseRevokeRequest),
    _read(
        "/lease/timetolive", "Lease/LeaseTimeToLive", "lease_time_to_live", t.LeaseTimeToLiveRequest
    ),
    _read("/lease/leases", "Lease/LeaseLeases", "lease_leases", t.LeaseLeasesRequest),
    _call("/kv/lease/revoke", "Lease/LeaseRevoke", "lease_revoke", t.LeaseRevokeRequest),
    _read(
        "/kv/lease/timetolive",
        "Lease/LeaseTimeToLive",
        "lease_time_to_live",
        t.LeaseTimeToLiveRequest,
    ),
    _read("/kv/lease/leases", "Lease/LeaseLeases", "lease_leases", t.LeaseLeasesRequest),
    _read(
        "/lease/keepalive",
        "Lease/LeaseKeepAlive",
        "lease_keep_alive",
        t.LeaseKeepAliveRequest,
        shape=Shape.BIDI_STREAM,
    ),
    # Cluster
    _call("/cluster/member/add", "Cluster/MemberAdd", "member_add", t.MemberAddRequest),
    _call("/cluster/member/remove", "Cluster/MemberRemove", "member_remove", t.MemberRemoveRequest),
    _call("/cluster/member/update", "Cluster/MemberUpdate", "member_update", t.MemberUpdateRequest),
    _read("/cluster/member/list", "Cluster/MemberList", "member_list", t.MemberListRequest),
    _call(
        "/cluster/member/promote", "Cluster/MemberPromote", "member_promote", t.MemberPromoteRequest
    ),
    # Maintenance
    _call("/maintenance/alarm", "Maintenance/Alarm", "alarm", t.AlarmRequest),
    _read("/maintenance/status", "Maintenance/Status", "status", t.StatusRequest),
    _call("/maintenance/defragment", "Maintenance/Defragment", "defragment", t.DefragmentRequest),
    _read("/maintenance/hash", "Maintenance/Hash", "hash", t.HashRequest),
    _read("/maintenance/hashkv", "Maintenance/HashKV", "hash_kv", t.HashKVRequest),
    _call(
        "/maintenance/transfer-leadership",
        "Maintenance/MoveLeader",
        "move_leader",
        t.MoveLeaderRequest,
    ),
    _call("/maintenance/downgrade", "Maintenance/Downgrade", "downgrade", t.DowngradeRequest),
    _call(
        "/maintenance/snapshot",
        "Maintenance/Snapshot",
        "snapshot",
        t.SnapshotRequest,
        shape=Shape.SERVER_STREAM,
    ),
    # Extensions to etcd's API.
    _call("/maintenance/log-level", "kvstorepb.Log/Level", "log_level", t.LogLevelRequest),
    _read("/maintenance/top", "kvstorepb.Usage/Top", "top", t.TopRequest),
    _call("/maintenance/upgrade", "kvstorepb.Upgrades/Upgrade", "upgrade", t.UpgradeRequest),
    # Auth
    _call("/auth/enable", "Auth/AuthEnable", "auth_enable", t.AuthEnableRequest),
    _call("/auth/disable", "Auth/AuthDisable", "auth_disable", t.AuthDisableRequest),
    _read("/auth/status", "Auth/AuthStatus", "auth_status", t.AuthStatusRequest),
    _call("/auth/authenticate", "Auth/Authenticate", "authenticate", t.AuthenticateRequest),
    _call("/auth/user/add", "Auth/UserAdd", "user_add", t.AuthUserAddRequest),
    _read("/auth/user/get", "Auth/UserGet", "user_get", t.AuthUserGetRequest),
    _read("/auth/user/list", "Auth/UserList", "user_list", t.AuthUserListRequest),
    _call("/auth/user/delete", "Auth/UserDelete", "user_delete", t.AuthUserDeleteRequest),
    _call(
        "/auth/user/changepw",
        "Auth/UserChangePassword",
        "user_change_password",
        t.AuthUserChangePasswordRequest,
    ),
    _call("/auth/user/grant", "Auth/UserGrantRole", "user_grant_role", t.AuthUserGrantRoleRequest),
    _call(
        "/auth/user/revoke", "Auth/UserRevokeRole", "user_revoke_role", t.AuthUserRevokeRoleRequest
    ),
    _call("/auth/role/add", "Auth/RoleAdd", "role_add", t.AuthRoleAddRequest),
    _read("/auth/role/get", "Auth/RoleGet", "role_get", t.AuthRoleGetRequest),
    _read("/auth/role/list", "Auth/RoleList", "role_list", t.AuthRoleListRequest),
    _call("/auth/role/delete", "Auth/RoleDelete", "role_delete", t.AuthRoleDeleteRequest),
    _call(
        "/auth/role/grant",
        "Auth/RoleGrantPermission",
        "role_grant_permission",
        t.AuthRoleGrantPermissionRequest,
    ),
    _call(
        "/auth/role/revoke",
        "Auth/RoleRevokePermission",
        "role_revoke_permission",
        t.AuthRoleRevokePermissionRequest,
    ),
    # Extensions to etcd's API.
    _call("/auth/token/create", "kvstorepb.Tokens/Create", "token_create", t.TokenCreateRequest),
    _read("/auth/token/list", "kvstorepb.Tokens/List", "token_list", t.TokenListRequest),
    _call("/auth/token/revoke", "kvstorepb.Tokens/Revoke", "token_revoke", t.TokenRevokeRequest),
    _call("/auth/issuer/set", "kvstorepb.Issuers/Set", "issuer_set", t.IssuerSetRequest),
    _read("/auth/issuer/list", "kvstorepb.Issuers/List", "issuer_list", t.IssuerListRequest),
    _call(
        "/auth/issuer/delete", "kvstorepb.Issuers/Delete", "issuer_delete", t.IssuerDeleteRequest
    ),
    # Lock
    _call("/lock/lock", "v3lockpb.Lock/Lock", "lock", t.LockRequest, shape=Shape.BLOCKING),
    _call("/lock/unlock", "v3lockpb.Lock/Unlock", "unlock", t.UnlockRequest),
    # Election
    _call(
        "/election/campaign",
        "v3electionpb.Election/Campaign",
        "campaign",
        t.CampaignRequest,
        shape=Shape.BLOCKING,
    ),
    _call("/election/proclaim", "v3electionpb.Election/Proclaim", "proclaim", t.ProclaimRequest),
    _read("/election/leader", "v3electionpb.Election/Leader", "leader", t.LeaderRequest),
    _call("/election/resign", "v3electionpb.Election/Resign", "resign", t.ResignRequest),
    _read(
        "/election/observe",
        "v3electionpb.Election/Observe",
        "observe",
        t.LeaderRequest,
        shape=Shape.SERVER_STREAM,
    ),
)
"""All RPCs. Some lease RPCs have two JSON paths, and therefore two rows."""
