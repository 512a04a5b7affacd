"""A sample call for each unary JSON path."""

from kvstore import types as t
from kvstore.member.api.json.unary import unary_calls
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.types import (
    AlarmAction,
    AlarmRequest,
    CompactionRequest,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    MemberListRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    StatusRequest,
    TxnRequest,
)

PATHS = {
    "/kv/range": ("range", {"key": "YQ=="}, RangeRequest(b"a")),
    "/kv/put": ("put", {"key": "YQ==", "value": "Yg=="}, PutRequest(b"a", b"b")),
    "/kv/deleterange": ("delete_range", {"key": "YQ=="}, DeleteRangeRequest(b"a")),
    "/kv/txn": (
        "txn",
        {"success": [{"requestPut": {"key": "YQ=="}}]},
        TxnRequest(success=[RequestOp(request_put=PutRequest(b"a"))]),
    ),
    "/kv/compaction": ("compact", {"revision": "3", "physical": True}, CompactionRequest(3, True)),
    "/kv/children": (
        "children",
        {"prefix": "YQ==", "limit": 5},
        t.ChildrenRequest(b"a", limit=5),
    ),
    "/kv/history": ("history", {"key": "YQ==", "after": "3"}, t.HistoryRequest(b"a", 3)),
    "/kv/prefix-history": ("prefix_history", {"prefix": "YQ=="}, t.PrefixHistoryRequest(b"a")),
    "/kv/recent-changes": ("recent_changes", {"since": "3"}, t.RecentChangesRequest(since=3)),
    "/kv/prefix-state": ("prefix_state", {"revision": "3"}, t.PrefixStateRequest(revision=3)),
    "/kv/batch": (
        "batch",
        {"hints": [{"hint": "json"}]},
        t.BatchRequest(hints=[t.KeyHint(hint="json")]),
    ),
    "/kv/revisions": ("revisions", {"time": "5"}, t.RevisionsRequest(5)),
    "/lease/grant": ("lease_grant", {"TTL": 5, "ID": "7"}, LeaseGrantRequest(5, 7)),
    "/lease/revoke": ("lease_revoke", {"ID": 7}, LeaseRevokeRequest(7)),
    "/kv/lease/revoke": ("lease_revoke", {"ID": 7}, LeaseRevokeRequest(7)),
    "/lease/timetolive": (
        "lease_time_to_live",
        {"ID": 7, "keys": True},
        LeaseTimeToLiveRequest(7, True),
    ),
    "/kv/lease/timetolive": ("lease_time_to_live", {"ID": 7}, LeaseTimeToLiveRequest(7)),
    "/lease/leases": ("lease_leases", {}, LeaseLeasesRequest()),
    "/kv/lease/leases": ("lease_leases", {}, LeaseLeasesRequest()),
    "/cluster/member/list": ("member_list", {"linearizable": True}, MemberListRequest(True)),
    "/cluster/member/add": (
        "member_add",
        {"peerURLs": ["http://a:1"], "isLearner": True},
        t.MemberAddRequest(["http://a:1"], True),
    ),
    "/cluster/member/remove": ("member_remove", {"ID": "7"}, t.MemberRemoveRequest(7)),
    "/cluster/member/update": (
        "member_update",
        {"ID": 7, "peerURLs": ["http://a:1"]},
        t.MemberUpdateRequest(7, ["http://a:1"]),
    ),
    "/cluster/member/promote": ("member_promote", {"ID": "7"}, t.MemberPromoteRequest(7)),
    "/maintenance/defragment": ("defragment", {}, t.DefragmentRequest()),
    "/maintenance/hash": ("hash", {}, t.HashRequest()),
    "/maintenance/hashkv": ("hash_kv", {"revision": "3"}, t.HashKVRequest(3)),
    "/maintenance/transfer-leadership": (
        "move_leader",
        {"targetID": "7"},
        t.MoveLeaderRequest(7),
    ),
    "/maintenance/downgrade": (
        "downgrade",
        {"action": "ENABLE", "version": "3.6"},
        t.DowngradeRequest(t.DowngradeAction.ENABLE, "3.6"),
    ),
    "/auth/enable": ("auth_enable", {}, t.AuthEnableRequest()),
    "/auth/disable": ("auth_disable", {}, t.AuthDisableRequest()),
    "/auth/status": ("auth_status", {}, t.AuthStatusRequest()),
    "/auth/authenticate": (
        "authenticate",
        {"name": "u", "password": "p"},
        t.AuthenticateRequest("u", "p"),
    ),
    "/auth/user/add": (
        "user_add",
        {"name": "u", "options": {"noPassword": True}},
        t.AuthUserAddRequest("u", options=t.UserAddOptions(True)),
    ),
    "/auth/user/get": ("user_get", {"name": "u"}, t.AuthUserGetRequest("u")),
    "/auth/user/list": ("user_list", {}, t.AuthUserListRequest()),
    "/auth/user/delete": ("user_delete", {"name": "u"}, t.AuthUserDeleteRequest("u")),
    "/auth/user/changepw": (
        "user_change_password",
        {"name": "u", "password": "p"},
        t.AuthUserChangePasswordRequest("u", "p"),
    ),
    "/auth/user/grant": (
        "user_grant_role",
        {"user": "u", "role": "r"},
        t.AuthUserGrantRoleRequest("u", "r"),
    ),
    "/auth/user/revoke": (
        "user_revoke_role",
        {"name": "u", "role": "r"},
        t.AuthUserRevokeRoleRequest("u", "r"),
    ),
    "/auth/role/add": ("role_add", {"name": "r"}, t.AuthRoleAddRequest("r")),
    "/auth/role/get": ("role_get", {"role": "r"}, t.AuthRoleGetRequest("r")),
    "/auth/role/list": ("role_list", {}, t.AuthRoleListRequest()),
    "/auth/role/delete": ("role_delete", {"role": "r"}, t.AuthRoleDeleteRequest("r")),
    "/auth/role/grant": (
        "role_grant_permission",
        {"name": "r", "perm": {"permType": "WRITE", "key": "YQ==", "rangeEnd": "AA=="}},
        t.AuthRoleGrantPermissionRequest("r", t.Permission(t.PermissionType.WRITE, b"a", b"\0")),
    ),
    "/auth/role/revoke": (
        "role_revoke_permission",
        {"role": "r", "key": "YQ==", "range_end": "Yg=="},
        t.AuthRoleRevokePermissionRequest("r", b"a", b"b"),
    ),
    "/lock/lock": ("lock", {"name": "YQ==", "lease": "7"}, t.LockRequest(b"a", 7)),
    "/lock/unlock": ("unlock", {"key": "YQ=="}, t.UnlockRequest(b"a")),
    "/election/campaign": (
        "campaign",
        {"name": "YQ==", "lease": 7, "value": "Yg=="},
        t.CampaignRequest(b"a", 7, b"b"),
    ),
    "/election/proclaim": (
        "proclaim",
        {"leader": {"key": "YQ==", "rev": "5"}, "value": "Yg=="},
        t.ProclaimRequest(t.LeaderKey(key=b"a", rev=5), b"b"),
    ),
    "/election/leader": ("leader", {"name": "YQ=="}, t.LeaderRequest(b"a")),
    "/election/resign": (
        "resign",
        {"leader": {"name": "YQ==", "lease": "7"}},
        t.ResignRequest(t.LeaderKey(b"a", lease=7)),
    ),
    "/maintenance/status": ("status", {}, StatusRequest()),
    "/maintenance/alarm": ("alarm", {"action": "ACTIVATE"}, AlarmRequest(AlarmAction.ACTIVATE)),
}


def call(service, path, body, caller=ANONYMOUS_CALLER):
    asked = unary_calls(service)[path]
    return asked.finish(reply_to(asked, body, caller))


def reply_to(asked, body, caller=ANONYMOUS_CALLER):
    replies: list[object] = []
    asked.begin(body, caller, replies.append)
    (outcome,) = replies
    return outcome
