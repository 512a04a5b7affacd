"""The table of all RPCs that a member serves. CONTRIBUTING.md explains how to add one.

Routes, codecs, permissions, scheduling, auditing, metrics, OpenAPI, gRPC reflection and the
client's retries derive from it. Services in the package ``kvstorepb`` extend etcd's API.
"""

from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.types.rows import Access, Effect, Lane, Learners, Rest, Retry, Row, Rpc, Shape

PREFIXES: Final = ("/v3", "/v3beta")
"""The JSON path prefixes. ``/v3beta`` is a legacy alias."""

# fmt: off

# --- etcdserverpb.KV ------------------------------------------------------------------------------

RANGE: Final = Rpc(
    "range", lambda: (t.RangeRequest, t.RangeResponse), Shape.UNARY,
    rpc="/etcdserverpb.KV/Range", path="/kv/range", rest=(),
    access=Access.READ_RANGE, lane=Lane.BY_REQUEST, effect=Effect.READ,
    learners=Learners.IF_SERIALIZABLE, retry=Retry.SAFE,
)
PUT: Final = Rpc(
    "put", lambda: (t.PutRequest, t.PutResponse), Shape.UNARY,
    rpc="/etcdserverpb.KV/Put", path="/kv/put", rest=(),
    access=Access.PUT, lane=Lane.BY_REQUEST, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
DELETE_RANGE: Final = Rpc(
    "delete_range", lambda: (t.DeleteRangeRequest, t.DeleteRangeResponse), Shape.UNARY,
    rpc="/etcdserverpb.KV/DeleteRange", path="/kv/deleterange", rest=(),
    access=Access.DELETE, lane=Lane.WRITES, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
TXN: Final = Rpc(
    "txn", lambda: (t.TxnRequest, t.TxnResponse), Shape.UNARY,
    rpc="/etcdserverpb.KV/Txn", path="/kv/txn",
    rest=(Rest("POST", "/v1/txn"),),
    access=Access.TXN, lane=Lane.BY_REQUEST, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
COMPACT: Final = Rpc(
    "compact", lambda: (t.CompactionRequest, t.CompactionResponse), Shape.UNARY,
    rpc="/etcdserverpb.KV/Compact", path="/kv/compaction", rest=(),
    access=Access.ROOT, lane=Lane.WRITES, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
RANGE_STREAM: Final = Rpc(
    "range_stream", lambda: (t.RangeRequest, t.RangeStreamResponse), Shape.SERVER_STREAM,
    rpc="/etcdserverpb.KV/RangeStream", path="", rest=(),
    access=Access.READ_RANGE, lane=Lane.BY_REQUEST, effect=Effect.READ,
    learners=Learners.IF_SERIALIZABLE, retry=Retry.SAFE,
)

# --- kvstorepb.Keys -------------------------------------------------------------------------------

BATCH: Final = Rpc(
    "batch", lambda: (t.BatchRequest, t.TxnResponse), Shape.UNARY,
    rpc="/kvstorepb.Keys/Batch", path="/kv/batch", rest=(),
    access=Access.TXN, lane=Lane.BY_REQUEST, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
CHILDREN: Final = Rpc(
    "children", lambda: (t.ChildrenRequest, t.ChildrenResponse), Shape.UNARY,
    rpc="/kvstorepb.Keys/Children", path="/kv/children", rest=(),
    access=Access.READ_UNDER_PREFIX, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.IF_SERIALIZABLE, retry=Retry.SAFE,
)
SEARCH: Final = Rpc(
    "search", lambda: (t.SearchRequest, t.SearchResponse), Shape.SERVER_STREAM,
    rpc="/kvstorepb.Keys/Search", path="/kv/search", rest=(),
    access=Access.READ_UNDER_PREFIX, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.IF_SERIALIZABLE, retry=Retry.SAFE,
)
HISTORY: Final = Rpc(
    "history", lambda: (t.HistoryRequest, t.HistoryResponse), Shape.UNARY,
    rpc="/kvstorepb.Keys/History", path="/kv/history", rest=(),
    access=Access.READ_KEY, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.IF_SERIALIZABLE, retry=Retry.SAFE,
)
REVISIONS: Final = Rpc(
    "revisions", lambda: (t.RevisionsRequest, t.RevisionsResponse), Shape.UNARY,
    rpc="/kvstorepb.Keys/Revisions", path="/kv/revisions",
    rest=(Rest("GET", "/v1/revisions"),),
    access=Access.ANY_USER, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.IF_SERIALIZABLE, retry=Retry.SAFE,
)
PREFIX_HISTORY: Final = Rpc(
    "prefix_history", lambda: (t.PrefixHistoryRequest, t.PrefixHistoryResponse), Shape.UNARY,
    rpc="/kvstorepb.Keys/PrefixHistory", path="/kv/prefix-history",
    rest=(Rest("GET", "/v1/history/{prefix}"),),
    access=Access.READ_PREFIX, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.IF_SERIALIZABLE, retry=Retry.SAFE,
)
PREFIX_STATE: Final = Rpc(
    "prefix_state", lambda: (t.PrefixStateRequest, t.PrefixStateResponse), Shape.UNARY,
    rpc="/kvstorepb.Keys/PrefixState", path="/kv/prefix-state",
    rest=(Rest("GET", "/v1/state/{prefix}"),),
    access=Access.READ_PREFIX, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.IF_SERIALIZABLE, retry=Retry.SAFE,
)
RECENT_CHANGES: Final = Rpc(
    "recent_changes", lambda: (t.RecentChangesRequest, t.RecentChangesResponse), Shape.UNARY,
    rpc="/kvstorepb.Keys/RecentChanges", path="/kv/recent-changes", rest=(),
    access=Access.READ_UNDER_PREFIX, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.IF_SERIALIZABLE, retry=Retry.SAFE,
)

# --- kvstorepb.Policies ---------------------------------------------------------------------------

POLICY_SET: Final = Rpc(
    "policy_set", lambda: (t.PolicySetRequest, t.PolicySetResponse), Shape.UNARY,
    rpc="/kvstorepb.Policies/Set", path="/policy/set", rest=(),
    access=Access.POLICY_ADMIN, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.IF_READ_ONLY,
)
POLICY_DELETE: Final = Rpc(
    "policy_delete", lambda: (t.PolicyDeleteRequest, t.PolicyDeleteResponse), Shape.UNARY,
    rpc="/kvstorepb.Policies/Delete", path="/policy/delete", rest=(),
    access=Access.POLICY_ADMIN, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
POLICY_CHANGE: Final = Rpc(
    "policy_change", lambda: (t.PolicyChangeRequest, t.PolicySetResponse), Shape.UNARY,
    rpc="/kvstorepb.Policies/Change", path="/policy/change",
    rest=tuple(Rest(method, "/v1/policies/{prefix}") for method in ("PUT", "PATCH", "DELETE")),
    access=Access.POLICY_ADMIN, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.IF_READ_ONLY,
)
POLICY_LIST: Final = Rpc(
    "policy_list", lambda: (t.PolicyListRequest, t.PolicyListResponse), Shape.UNARY,
    rpc="/kvstorepb.Policies/List", path="/policy/list",
    rest=(Rest("GET", "/v1/policies"), Rest("GET", "/v1/policies/{prefix}")),
    access=Access.FILTERED, lane=Lane.READS, effect=Effect.READ,
    learners=Learners.IF_SERIALIZABLE, retry=Retry.SAFE,
)
POLICY_VALIDATE: Final = Rpc(
    "policy_validate", lambda: (t.PolicyValidateRequest, t.PolicyValidateResponse), Shape.UNARY,
    rpc="/kvstorepb.Policies/Validate", path="/policy/validate",
    rest=(Rest("POST", "/v1/validate"),),
    access=Access.VALIDATE, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)

# --- kvstorepb.Rollouts ---------------------------------------------------------------------------

CONFIG_VIEW: Final = Rpc(
    "config_view", lambda: (t.ConfigViewRequest, t.ConfigViewResponse), Shape.BLOCKING,
    rpc="/kvstorepb.Rollouts/View", path="/config/view",
    rest=(Rest("GET", "/v1/config"),),
    access=Access.READ_LAYERS, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
CONFIG_REPORT: Final = Rpc(
    "config_report", lambda: (t.ConfigReportRequest, t.ConfigReportResponse), Shape.UNARY,
    rpc="/kvstorepb.Rollouts/Report", path="/config/report",
    rest=(Rest("PUT", "/v1/instances/{instance}"), Rest("DELETE", "/v1/instances/{instance}")),
    access=Access.READ_LAYERS, lane=Lane.EXEMPT, effect=Effect.RENEWAL,
    learners=Learners.NO, retry=Retry.SAFE,
)
ROLLOUT_STATUS: Final = Rpc(
    "rollout_status", lambda: (t.RolloutStatusRequest, t.RolloutStatusResponse), Shape.UNARY,
    rpc="/kvstorepb.Rollouts/Status", path="/rollout/status",
    rest=(Rest("GET", "/v1/rollouts/{prefix}"),),
    access=Access.READ_UNDER_PREFIX, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
ROLLOUT_SERVICES: Final = Rpc(
    "rollout_services", lambda: (t.RolloutServicesRequest, t.RolloutServicesResponse), Shape.UNARY,
    rpc="/kvstorepb.Rollouts/Services", path="/rollout/services",
    rest=(),
    access=Access.READ_UNDER_PREFIX, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
ROLLOUT_START: Final = Rpc(
    "rollout_start", lambda: (t.RolloutStartRequest, t.RolloutStartResponse), Shape.UNARY,
    rpc="/kvstorepb.Rollouts/Start", path="/rollout/start",
    rest=(Rest("POST", "/v1/rollouts/{prefix}"),),
    access=Access.ROLLOUT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
ROLLOUT_UPDATE: Final = Rpc(
    "rollout_update", lambda: (t.RolloutUpdateRequest, t.RolloutUpdateResponse), Shape.UNARY,
    rpc="/kvstorepb.Rollouts/Update", path="/rollout/update",
    rest=(Rest("PATCH", "/v1/rollouts/{prefix}"),),
    access=Access.ROLLOUT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.SAFE,
)

# --- kvstorepb.Documents --------------------------------------------------------------------------

CONFIG_APPLY: Final = Rpc(
    "config_apply", lambda: (t.ConfigApplyRequest, t.ConfigApplyResponse), Shape.UNARY,
    rpc="/kvstorepb.Documents/Apply", path="/config/apply",
    rest=(Rest("PUT", "/v1/config"), Rest("PATCH", "/v1/config")),
    access=Access.READ_PREFIX, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.IF_READ_ONLY,
)
CHANGE: Final = Rpc(
    "change", lambda: (t.ChangeRequest, t.ChangeResponse), Shape.UNARY,
    rpc="/kvstorepb.Documents/Change", path="/config/change", rest=(),
    access=Access.ANY_USER, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.IF_READ_ONLY,
)
CHECK: Final = Rpc(
    "check", lambda: (t.CheckRequest, t.CheckResponse), Shape.UNARY,
    rpc="/kvstorepb.Documents/Check", path="/config/check", rest=(),
    access=Access.VALIDATE, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
CONFIG_EXPLAIN: Final = Rpc(
    "config_explain", lambda: (t.ConfigExplainRequest, t.ConfigExplainResponse), Shape.UNARY,
    rpc="/kvstorepb.Documents/Explain", path="/config/explain", rest=(),
    access=Access.READ_LAYERS, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
CONFIG_READERS: Final = Rpc(
    "config_readers", lambda: (t.ConfigReadersRequest, t.ConfigReadersResponse), Shape.UNARY,
    rpc="/kvstorepb.Documents/Readers", path="/config/readers",
    rest=(Rest("GET", "/v1/readers/{prefix}"),),
    access=Access.READ_UNDER_PREFIX, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
FORGET_READERS: Final = Rpc(
    "forget_readers", lambda: (t.ForgetReadersRequest, t.ForgetReadersResponse), Shape.UNARY,
    rpc="/kvstorepb.Documents/ForgetReaders", path="/config/readers/forget",
    rest=(Rest("DELETE", "/v1/readers/{prefix}"),),
    access=Access.READ_UNDER_PREFIX, lane=Lane.LISTS, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.SAFE,
)

# --- etcdserverpb.Watch ---------------------------------------------------------------------------

WATCH: Final = Rpc(
    "open_watch", lambda: (t.WatchRequest, t.WatchResponse), Shape.BIDI_STREAM,
    rpc="/etcdserverpb.Watch/Watch", path="/watch", rest=(),
    access=Access.WATCH, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)

# --- etcdserverpb.Lease ---------------------------------------------------------------------------

LEASE_GRANT: Final = Rpc(
    "lease_grant", lambda: (t.LeaseGrantRequest, t.LeaseGrantResponse), Shape.UNARY,
    rpc="/etcdserverpb.Lease/LeaseGrant", path="/lease/grant", rest=(),
    access=Access.ANY_USER, lane=Lane.WRITES, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
LEASE_REVOKE: Final = Rpc(
    "lease_revoke", lambda: (t.LeaseRevokeRequest, t.LeaseRevokeResponse), Shape.UNARY,
    rpc="/etcdserverpb.Lease/LeaseRevoke", path="/lease/revoke", rest=(),
    access=Access.WRITE_LEASE, lane=Lane.WRITES, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
LEASE_TIME_TO_LIVE: Final = Rpc(
    "lease_time_to_live", lambda: (t.LeaseTimeToLiveRequest, t.LeaseTimeToLiveResponse),
    Shape.UNARY,
    rpc="/etcdserverpb.Lease/LeaseTimeToLive", path="/lease/timetolive",
    rest=(Rest("GET", "/v1/leases/{lease}"),),
    access=Access.READ_LEASE, lane=Lane.READS, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
LEASE_LEASES: Final = Rpc(
    "lease_leases", lambda: (t.LeaseLeasesRequest, t.LeaseLeasesResponse), Shape.UNARY,
    rpc="/etcdserverpb.Lease/LeaseLeases", path="/lease/leases", rest=(),
    access=Access.READ_LEASES, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
LEASE_KEEP_ALIVE: Final = Rpc(
    "lease_keep_alive", lambda: (t.LeaseKeepAliveRequest, t.LeaseKeepAliveResponse),
    Shape.BIDI_STREAM,
    rpc="/etcdserverpb.Lease/LeaseKeepAlive", path="/lease/keepalive", rest=(),
    access=Access.WRITE_LEASE, lane=Lane.EXEMPT, effect=Effect.RENEWAL,
    learners=Learners.NO, retry=Retry.SAFE,
)

# --- etcdserverpb.Cluster -------------------------------------------------------------------------

MEMBER_ADD: Final = Rpc(
    "member_add", lambda: (t.MemberAddRequest, t.MemberAddResponse), Shape.UNARY,
    rpc="/etcdserverpb.Cluster/MemberAdd", path="/cluster/member/add", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
MEMBER_REMOVE: Final = Rpc(
    "member_remove", lambda: (t.MemberRemoveRequest, t.MemberRemoveResponse), Shape.UNARY,
    rpc="/etcdserverpb.Cluster/MemberRemove", path="/cluster/member/remove", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
MEMBER_UPDATE: Final = Rpc(
    "member_update", lambda: (t.MemberUpdateRequest, t.MemberUpdateResponse), Shape.UNARY,
    rpc="/etcdserverpb.Cluster/MemberUpdate", path="/cluster/member/update", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
MEMBER_LIST: Final = Rpc(
    "member_list", lambda: (t.MemberListRequest, t.MemberListResponse), Shape.UNARY,
    rpc="/etcdserverpb.Cluster/MemberList", path="/cluster/member/list", rest=(),
    access=Access.ANY_USER, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
MEMBER_PROMOTE: Final = Rpc(
    "member_promote", lambda: (t.MemberPromoteRequest, t.MemberPromoteResponse), Shape.UNARY,
    rpc="/etcdserverpb.Cluster/MemberPromote", path="/cluster/member/promote", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)

# --- etcdserverpb.Maintenance ---------------------------------------------------------------------

ALARM: Final = Rpc(
    "alarm", lambda: (t.AlarmRequest, t.AlarmResponse), Shape.UNARY,
    rpc="/etcdserverpb.Maintenance/Alarm", path="/maintenance/alarm", rest=(),
    access=Access.ROOT_TO_CHANGE, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.IF_READ_ONLY,
)
STATUS: Final = Rpc(
    "status", lambda: (t.StatusRequest, t.StatusResponse), Shape.UNARY,
    rpc="/etcdserverpb.Maintenance/Status", path="/maintenance/status", rest=(),
    access=Access.ANY_USER, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.YES, retry=Retry.SAFE,
)
DEFRAGMENT: Final = Rpc(
    "defragment", lambda: (t.DefragmentRequest, t.DefragmentResponse), Shape.UNARY,
    rpc="/etcdserverpb.Maintenance/Defragment", path="/maintenance/defragment", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
HASH: Final = Rpc(
    "hash", lambda: (t.HashRequest, t.HashResponse), Shape.UNARY,
    rpc="/etcdserverpb.Maintenance/Hash", path="/maintenance/hash", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
HASH_KV: Final = Rpc(
    "hash_kv", lambda: (t.HashKVRequest, t.HashKVResponse), Shape.UNARY,
    rpc="/etcdserverpb.Maintenance/HashKV", path="/maintenance/hashkv", rest=(),
    access=Access.BACKUP, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
MOVE_LEADER: Final = Rpc(
    "move_leader", lambda: (t.MoveLeaderRequest, t.MoveLeaderResponse), Shape.UNARY,
    rpc="/etcdserverpb.Maintenance/MoveLeader", path="/maintenance/transfer-leadership", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
DOWNGRADE: Final = Rpc(
    "downgrade", lambda: (t.DowngradeRequest, t.DowngradeResponse), Shape.UNARY,
    rpc="/etcdserverpb.Maintenance/Downgrade", path="/maintenance/downgrade", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.IF_READ_ONLY,
)
SNAPSHOT: Final = Rpc(
    "snapshot", lambda: (t.SnapshotRequest, t.SnapshotResponse), Shape.SERVER_STREAM,
    rpc="/etcdserverpb.Maintenance/Snapshot", path="/maintenance/snapshot", rest=(),
    access=Access.BACKUP, lane=Lane.EXEMPT, effect=Effect.SENSITIVE_READ,
    learners=Learners.YES, retry=Retry.SAFE,
)

# --- kvstorepb.Log --------------------------------------------------------------------------------

LOG_LEVEL: Final = Rpc(
    "log_level", lambda: (t.LogLevelRequest, t.LogLevelResponse), Shape.UNARY,
    rpc="/kvstorepb.Log/Level", path="/maintenance/log-level", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.YES, retry=Retry.SAFE,
)

# --- kvstorepb.Discovery --------------------------------------------------------------------------

LOOKUP: Final = Rpc(
    "lookup", lambda: (t.LookupRequest, t.LookupResponse), Shape.UNARY,
    rpc="/kvstorepb.Discovery/Lookup", path="/discovery/lookup", rest=(),
    access=Access.READ_RANGE, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
HEALTH_REPORT: Final = Rpc(
    "health_report", lambda: (t.HealthReportRequest, t.HealthReportResponse), Shape.UNARY,
    rpc="/kvstorepb.Discovery/ReportHealth", path="/discovery/health", rest=(),
    access=Access.WRITE_KEY, lane=Lane.WRITES, effect=Effect.RENEWAL,
    learners=Learners.NO, retry=Retry.SAFE,
)
EXPIRIES: Final = Rpc(
    "expiries", lambda: (t.ExpiriesRequest, t.ExpiriesResponse), Shape.UNARY,
    rpc="/kvstorepb.Discovery/Expiries", path="/discovery/expiries", rest=(),
    access=Access.READ_PREFIX, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
DRAIN_STATUS: Final = Rpc(
    "drain_status", lambda: (t.DrainStatusRequest, t.DrainStatusResponse), Shape.UNARY,
    rpc="/kvstorepb.Discovery/DrainStatus", path="/discovery/drain", rest=(),
    access=Access.READ_KEY, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
SERVICE_HEALTH: Final = Rpc(
    "service_health", lambda: (t.ServiceHealthRequest, t.ServiceHealthResponse), Shape.UNARY,
    rpc="/kvstorepb.Discovery/ServiceHealth", path="/discovery/services", rest=(),
    access=Access.FILTERED, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)

# --- kvstorepb.Usage ------------------------------------------------------------------------------

TOP: Final = Rpc(
    "top", lambda: (t.TopRequest, t.TopResponse), Shape.UNARY,
    rpc="/kvstorepb.Usage/Top", path="/maintenance/top",
    rest=(Rest("GET", "/v1/top"),),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.YES, retry=Retry.SAFE,
)

# --- kvstorepb.Upgrades ---------------------------------------------------------------------------

UPGRADE: Final = Rpc(
    "upgrade", lambda: (t.UpgradeRequest, t.UpgradeResponse), Shape.UNARY,
    rpc="/kvstorepb.Upgrades/Upgrade", path="/maintenance/upgrade", rest=(),
    access=Access.ROOT_TO_CHANGE, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.SAFE,
)

# --- kvstorepb.Times ------------------------------------------------------------------------------

REPAIR_TIMES: Final = Rpc(
    "repair_times", lambda: (t.RepairTimesRequest, t.RepairTimesResponse), Shape.UNARY,
    rpc="/kvstorepb.Times/RepairTimes", path="/maintenance/repair-times", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.SAFE,
)

# --- etcdserverpb.Auth ----------------------------------------------------------------------------

AUTH_ENABLE: Final = Rpc(
    "auth_enable", lambda: (t.AuthEnableRequest, t.AuthEnableResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/AuthEnable", path="/auth/enable", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
AUTH_DISABLE: Final = Rpc(
    "auth_disable", lambda: (t.AuthDisableRequest, t.AuthDisableResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/AuthDisable", path="/auth/disable", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
AUTH_STATUS: Final = Rpc(
    "auth_status", lambda: (t.AuthStatusRequest, t.AuthStatusResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/AuthStatus", path="/auth/status", rest=(),
    access=Access.ANYONE, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
AUTHENTICATE: Final = Rpc(
    "authenticate", lambda: (t.AuthenticateRequest, t.AuthenticateResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/Authenticate", path="/auth/authenticate", rest=(),
    access=Access.ANYONE, lane=Lane.EXEMPT, effect=Effect.SENSITIVE_READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
USER_ADD: Final = Rpc(
    "user_add", lambda: (t.AuthUserAddRequest, t.AuthUserAddResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/UserAdd", path="/auth/user/add", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
USER_GET: Final = Rpc(
    "user_get", lambda: (t.AuthUserGetRequest, t.AuthUserGetResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/UserGet", path="/auth/user/get", rest=(),
    access=Access.OWN_USER, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
USER_LIST: Final = Rpc(
    "user_list", lambda: (t.AuthUserListRequest, t.AuthUserListResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/UserList", path="/auth/user/list", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
USER_DELETE: Final = Rpc(
    "user_delete", lambda: (t.AuthUserDeleteRequest, t.AuthUserDeleteResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/UserDelete", path="/auth/user/delete", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
USER_CHANGE_PASSWORD: Final = Rpc(
    "user_change_password",
    lambda: (t.AuthUserChangePasswordRequest, t.AuthUserChangePasswordResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/UserChangePassword", path="/auth/user/changepw", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
USER_GRANT_ROLE: Final = Rpc(
    "user_grant_role", lambda: (t.AuthUserGrantRoleRequest, t.AuthUserGrantRoleResponse),
    Shape.UNARY,
    rpc="/etcdserverpb.Auth/UserGrantRole", path="/auth/user/grant", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
USER_REVOKE_ROLE: Final = Rpc(
    "user_revoke_role", lambda: (t.AuthUserRevokeRoleRequest, t.AuthUserRevokeRoleResponse),
    Shape.UNARY,
    rpc="/etcdserverpb.Auth/UserRevokeRole", path="/auth/user/revoke", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
ROLE_ADD: Final = Rpc(
    "role_add", lambda: (t.AuthRoleAddRequest, t.AuthRoleAddResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/RoleAdd", path="/auth/role/add", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
ROLE_GET: Final = Rpc(
    "role_get", lambda: (t.AuthRoleGetRequest, t.AuthRoleGetResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/RoleGet", path="/auth/role/get", rest=(),
    access=Access.OWN_ROLE, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
ROLE_LIST: Final = Rpc(
    "role_list", lambda: (t.AuthRoleListRequest, t.AuthRoleListResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/RoleList", path="/auth/role/list", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
ROLE_DELETE: Final = Rpc(
    "role_delete", lambda: (t.AuthRoleDeleteRequest, t.AuthRoleDeleteResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/RoleDelete", path="/auth/role/delete", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
ROLE_GRANT_PERMISSION: Final = Rpc(
    "role_grant_permission",
    lambda: (t.AuthRoleGrantPermissionRequest, t.AuthRoleGrantPermissionResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/RoleGrantPermission", path="/auth/role/grant", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
ROLE_REVOKE_PERMISSION: Final = Rpc(
    "role_revoke_permission",
    lambda: (t.AuthRoleRevokePermissionRequest, t.AuthRoleRevokePermissionResponse), Shape.UNARY,
    rpc="/etcdserverpb.Auth/RoleRevokePermission", path="/auth/role/revoke", rest=(),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)

# --- kvstorepb.Account ----------------------------------------------------------------------------

CHANGE_OWN_PASSWORD: Final = Rpc(
    "change_own_password", lambda: (t.OwnPasswordRequest, t.OwnPasswordResponse), Shape.UNARY,
    rpc="/kvstorepb.Account/ChangePassword", path="/auth/password",
    rest=(Rest("POST", "/v1/password"),),
    access=Access.ANY_USER, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
WHOAMI: Final = Rpc(
    "whoami", lambda: (t.WhoamiRequest, t.WhoamiResponse), Shape.UNARY,
    rpc="/kvstorepb.Account/Whoami", path="/auth/whoami", rest=(Rest("GET", "/v1/whoami"),),
    access=Access.ANY_USER, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
KEY_ACCESS: Final = Rpc(
    "key_access", lambda: (t.KeyAccessRequest, t.KeyAccessResponse), Shape.UNARY,
    rpc="/kvstorepb.Account/KeyAccess", path="/auth/access",
    rest=(Rest("GET", "/v1/access/{key}"),),
    access=Access.ADMIN_KEY, lane=Lane.LISTS, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)

# --- kvstorepb.Tokens -----------------------------------------------------------------------------

TOKEN_CREATE: Final = Rpc(
    "token_create", lambda: (t.TokenCreateRequest, t.TokenCreateResponse), Shape.UNARY,
    rpc="/kvstorepb.Tokens/Create", path="/auth/token/create",
    rest=(Rest("POST", "/v1/tokens"),),
    access=Access.NEW_TOKEN, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
TOKEN_LIST: Final = Rpc(
    "token_list", lambda: (t.TokenListRequest, t.TokenListResponse), Shape.UNARY,
    rpc="/kvstorepb.Tokens/List", path="/auth/token/list",
    rest=(Rest("GET", "/v1/tokens"),),
    access=Access.FILTERED, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
TOKEN_ROTATE: Final = Rpc(
    "token_rotate", lambda: (t.TokenRotateRequest, t.TokenRotateResponse), Shape.UNARY,
    rpc="/kvstorepb.Tokens/Rotate", path="/auth/token/rotate",
    rest=(Rest("PATCH", "/v1/tokens/{name}"),),
    access=Access.OWN_TOKEN, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
TOKEN_REVOKE: Final = Rpc(
    "token_revoke", lambda: (t.TokenRevokeRequest, t.TokenRevokeResponse), Shape.UNARY,
    rpc="/kvstorepb.Tokens/Revoke", path="/auth/token/revoke",
    rest=(Rest("DELETE", "/v1/tokens/{name}"),),
    access=Access.OWN_TOKEN, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)

# --- kvstorepb.Issuers ----------------------------------------------------------------------------

ISSUER_SET: Final = Rpc(
    "issuer_set", lambda: (t.IssuerSetRequest, t.IssuerSetResponse), Shape.UNARY,
    rpc="/kvstorepb.Issuers/Set", path="/auth/issuer/set",
    rest=(Rest("PUT", "/v1/issuers/{name}"),),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
ISSUER_LIST: Final = Rpc(
    "issuer_list", lambda: (t.IssuerListRequest, t.IssuerListResponse), Shape.UNARY,
    rpc="/kvstorepb.Issuers/List", path="/auth/issuer/list",
    rest=(Rest("GET", "/v1/issuers"), Rest("GET", "/v1/issuers/{name}")),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
ISSUER_DELETE: Final = Rpc(
    "issuer_delete", lambda: (t.IssuerDeleteRequest, t.IssuerDeleteResponse), Shape.UNARY,
    rpc="/kvstorepb.Issuers/Delete", path="/auth/issuer/delete",
    rest=(Rest("DELETE", "/v1/issuers/{name}"),),
    access=Access.ROOT, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)

# --- v3lockpb.Lock --------------------------------------------------------------------------------

LOCK: Final = Rpc(
    "lock", lambda: (t.LockRequest, t.LockResponse), Shape.BLOCKING,
    rpc="/v3lockpb.Lock/Lock", path="/lock/lock", rest=(),
    access=Access.CANDIDATE, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
UNLOCK: Final = Rpc(
    "unlock", lambda: (t.UnlockRequest, t.UnlockResponse), Shape.UNARY,
    rpc="/v3lockpb.Lock/Unlock", path="/lock/unlock", rest=(),
    access=Access.UNLOCK, lane=Lane.WRITES, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)

# --- v3electionpb.Election ------------------------------------------------------------------------

CAMPAIGN: Final = Rpc(
    "campaign", lambda: (t.CampaignRequest, t.CampaignResponse), Shape.BLOCKING,
    rpc="/v3electionpb.Election/Campaign", path="/election/campaign", rest=(),
    access=Access.CANDIDATE, lane=Lane.EXEMPT, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
PROCLAIM: Final = Rpc(
    "proclaim", lambda: (t.ProclaimRequest, t.ProclaimResponse), Shape.UNARY,
    rpc="/v3electionpb.Election/Proclaim", path="/election/proclaim", rest=(),
    access=Access.AS_LEADER, lane=Lane.WRITES, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
LEADER: Final = Rpc(
    "leader", lambda: (t.LeaderRequest, t.LeaderResponse), Shape.UNARY,
    rpc="/v3electionpb.Election/Leader", path="/election/leader", rest=(),
    access=Access.READ_LEADER, lane=Lane.READS, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)
RESIGN: Final = Rpc(
    "resign", lambda: (t.ResignRequest, t.ResignResponse), Shape.UNARY,
    rpc="/v3electionpb.Election/Resign", path="/election/resign", rest=(),
    access=Access.AS_LEADER, lane=Lane.WRITES, effect=Effect.WRITE,
    learners=Learners.NO, retry=Retry.UNSAFE,
)
OBSERVE: Final = Rpc(
    "observe", lambda: (t.LeaderRequest, t.LeaderResponse), Shape.SERVER_STREAM,
    rpc="/v3electionpb.Election/Observe", path="/election/observe", rest=(),
    access=Access.READ_LEADER, lane=Lane.EXEMPT, effect=Effect.READ,
    learners=Learners.NO, retry=Retry.SAFE,
)

# fmt: on

CALLS: Final[tuple[Row, ...]] = (
    *[row for row in globals().values() if isinstance(row, Rpc)],
    *[
        replace(row, path="/kv" + row.path)
        for row in (LEASE_REVOKE, LEASE_TIME_TO_LIVE, LEASE_LEASES)
    ],
)
"""The rows above, and the second JSON path that etcd has for some lease RPCs."""
