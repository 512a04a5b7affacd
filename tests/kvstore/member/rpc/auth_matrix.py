"""Every RPC, with the permissions that it requires."""

import asyncio
import inspect
from collections.abc import Iterable
from typing import Any

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.context import CallContext
from kvstore.util.time_slicing import CountedBudget
from tests.support.host import Host

LEASE = 77
"""The lease of key k1, which root restores before each call."""
CALLERS = ("unnamed", "without", "reader", "writer", "full", "root")
USERS = CALLERS[1:]
READERS = ("reader", "full", "root")
WRITERS = ("writer", "full", "root")
BOTH = ("full", "root")
ROOT = ("root",)
GET = t.RequestOp(request_range=t.RangeRequest(b"k"))
PUT = t.RequestOp(request_put=t.PutRequest(b"k"))
ELSEWHERE = t.RequestOp(request_put=t.PutRequest(b"z"))


def nested(inner: t.RequestOp) -> t.RequestOp:
    return t.RequestOp(request_txn=t.TxnRequest(failure=[inner]))


ROWS: list[tuple[str, Any, Iterable[str]]] = [
    ("range", t.RangeRequest(b"k"), READERS),
    ("range", t.RangeRequest(b"k", serializable=True), READERS),
    ("range", t.RangeRequest(b"k", b"z"), ROOT),
    ("range_stream", t.RangeRequest(b"k", serializable=True), READERS),
    ("put", t.PutRequest(b"k"), WRITERS),
    ("put", t.PutRequest(b"k", prev_kv=True), BOTH),
    ("put", t.PutRequest(b"k", lease=LEASE), WRITERS),
    ("put", t.PutRequest(b"z"), ROOT),
    ("delete_range", t.DeleteRangeRequest(b"kz"), WRITERS),
    ("delete_range", t.DeleteRangeRequest(b"kz", prev_kv=True), BOTH),
    ("delete_range", t.DeleteRangeRequest(b"k", b"\0"), ROOT),
    ("txn", t.TxnRequest(success=[GET]), READERS),
    ("txn", t.TxnRequest(failure=[GET]), READERS),
    ("txn", t.TxnRequest(failure=[PUT]), WRITERS),
    ("txn", t.TxnRequest([t.Compare(key=b"k")], success=[PUT]), BOTH),
    ("txn", t.TxnRequest(success=[nested(nested(GET))]), READERS),
    ("txn", t.TxnRequest(success=[nested(nested(PUT))]), WRITERS),
    ("txn", t.TxnRequest(success=[GET, nested(nested(ELSEWHERE))]), ROOT),
    ("batch", t.BatchRequest(success=[PUT], hints=[t.KeyHint(b"k", "number")]), WRITERS),
    ("batch", t.BatchRequest(success=[PUT, ELSEWHERE]), ROOT),
    ("lookup", t.LookupRequest(b"k"), READERS),
    ("lookup", t.LookupRequest(b"z"), ROOT),
    ("service_health", t.ServiceHealthRequest(b"z"), USERS),
    ("expiries", t.ExpiriesRequest(b"k"), READERS),
    ("expiries", t.ExpiriesRequest(b"z"), ROOT),
    ("health_report", t.HealthReportRequest(b"k"), WRITERS),
    ("health_report", t.HealthReportRequest(b"z"), ROOT),
    ("drain_status", t.DrainStatusRequest(b"k"), READERS),
    ("drain_status", t.DrainStatusRequest(b"z"), ROOT),
    ("children", t.ChildrenRequest(), READERS),
    ("children", t.ChildrenRequest(b"z"), ROOT),
    ("search", t.SearchRequest(b"x"), READERS),
    ("search", t.SearchRequest(b"x", b"z"), ROOT),
    ("history", t.HistoryRequest(b"k"), READERS),
    ("history", t.HistoryRequest(b"z"), ROOT),
    ("prefix_history", t.PrefixHistoryRequest(b"k"), READERS),
    ("prefix_history", t.PrefixHistoryRequest(), ROOT),
    ("recent_changes", t.RecentChangesRequest(), READERS),
    ("recent_changes", t.RecentChangesRequest(b"z"), ROOT),
    ("prefix_state", t.PrefixStateRequest(b"k"), READERS),
    ("prefix_state", t.PrefixStateRequest(), ROOT),
    ("revisions", t.RevisionsRequest(), USERS),
    ("policy_set", t.PolicySetRequest(t.Policy(b"k"), dry_run=True), ROOT),
    ("policy_change", t.PolicyChangeRequest(policy=t.Policy(b"k"), dry_run=True), ROOT),
    ("policy_delete", t.PolicyDeleteRequest(b"k"), ROOT),
    ("token_create", t.TokenCreateRequest("service", ["root"]), ROOT),
    ("token_list", t.TokenListRequest(), USERS),
    ("token_rotate", t.TokenRotateRequest("service"), ROOT),
    ("token_revoke", t.TokenRevokeRequest("service"), ROOT),
    ("issuer_set", t.IssuerSetRequest(), ROOT),
    ("issuer_list", t.IssuerListRequest(), ROOT),
    ("issuer_delete", t.IssuerDeleteRequest("ci"), ROOT),
    ("policy_list", t.PolicyListRequest(), USERS),
    ("policy_validate", t.PolicyValidateRequest([t.PutRequest(b"k")]), {*READERS, *WRITERS}),
    ("policy_validate", t.PolicyValidateRequest(deletes=[t.DeleteRangeRequest(b"z")]), ROOT),
    ("config_view", t.ConfigViewRequest(t.Reporter([b"k"])), READERS),
    ("config_view", t.ConfigViewRequest(t.Reporter([b"k", b"z"])), ROOT),
    ("config_report", t.ConfigReportRequest(t.Reporter([b"k"], "a"), remove=True), READERS),
    ("config_report", t.ConfigReportRequest(t.Reporter([b"k", b""], "a"), remove=True), ROOT),
    ("rollout_status", t.RolloutStatusRequest(), READERS),
    ("rollout_status", t.RolloutStatusRequest(b"z"), ROOT),
    (
        "config_apply",
        t.ConfigApplyRequest(b"k", b"a: 1", "yaml", dry_run=True, keep=True),
        ("full", "root"),
    ),
    ("config_apply", t.ConfigApplyRequest(b"z"), ROOT),
    (
        "change",
        t.ChangeRequest(b"k", t.DocumentSource(b"a: 1", "yaml", keep=True), dry_run=True),
        ("full", "root"),
    ),
    ("forget_readers", t.ForgetReadersRequest(b"k-"), ("full", "root")),
    ("change", t.ChangeRequest(b"z", keys=t.KeysSource()), ROOT),
    ("change", t.ChangeRequest(b"z", revert=t.RevertSource(revision=1)), ROOT),
    ("rollout_start", t.RolloutStartRequest(t.Rollout(b"k")), WRITERS),
    ("rollout_start", t.RolloutStartRequest(), ROOT),
    ("check", t.CheckRequest([t.PutRequest(b"k")]), {*READERS, *WRITERS}),
    ("check", t.CheckRequest(folders=[b"z/"]), ROOT),
    ("config_explain", t.ConfigExplainRequest([b"k"]), READERS),
    ("config_explain", t.ConfigExplainRequest([b"k"], [b"z"]), ROOT),
    ("config_readers", t.ConfigReadersRequest(b"k"), READERS),
    ("config_readers", t.ConfigReadersRequest(b"z"), ROOT),
    ("rollout_services", t.RolloutServicesRequest(b"k"), READERS),
    ("rollout_services", t.RolloutServicesRequest(b"z"), ROOT),
    ("rollout_update", t.RolloutUpdateRequest(b"k", action=t.RolloutAction.ABORT), WRITERS),
    ("rollout_update", t.RolloutUpdateRequest(b"z", action=t.RolloutAction.ABORT), ROOT),
    ("compact", t.CompactionRequest(1 << 40), ROOT),
    ("open_watch", t.WatchCreateRequest(b"k"), READERS),
    ("open_watch", t.WatchCreateRequest(b"k", b"\0"), ROOT),
    ("lease_grant", t.LeaseGrantRequest(60), USERS),
    ("lease_revoke", t.LeaseRevokeRequest(LEASE), WRITERS),
    ("lease_revoke", t.LeaseRevokeRequest(LEASE + 1), USERS),
    ("lease_keep_alive", t.LeaseKeepAliveRequest(LEASE), WRITERS),
    ("lease_time_to_live", t.LeaseTimeToLiveRequest(LEASE), USERS),
    ("lease_time_to_live", t.LeaseTimeToLiveRequest(LEASE, keys=True), READERS),
    ("lease_leases", t.LeaseLeasesRequest(), READERS),
    ("member_add", t.MemberAddRequest(["http://m9:2380"], isLearner=True), ROOT),
    ("member_remove", t.MemberRemoveRequest(5), ROOT),
    ("member_update", t.MemberUpdateRequest(5, ["http://x:1"]), ROOT),
    ("member_promote", t.MemberPromoteRequest(5), ROOT),
    ("member_list", t.MemberListRequest(), USERS),
    ("member_list", t.MemberListRequest(linearizable=True), USERS),
    ("alarm", t.AlarmRequest(), USERS),
    ("alarm", t.AlarmRequest(t.AlarmAction.DEACTIVATE, 5, t.AlarmType.CORRUPT), ROOT),
    ("status", t.StatusRequest(), USERS),
    ("defragment", t.DefragmentRequest(), ROOT),
    ("top", t.TopRequest(sizes=True), ROOT),
    ("log_level", t.LogLevelRequest(), ROOT),
    ("log_level", t.LogLevelRequest("unheard"), ROOT),
    ("hash", t.HashRequest(), ROOT),
    ("hash_kv", t.HashKVRequest(), ROOT),
    ("snapshot", t.SnapshotRequest(), ROOT),
    ("move_leader", t.MoveLeaderRequest(5), ROOT),
    ("downgrade", t.DowngradeRequest(version="1.0"), ROOT),
    ("repair_times", t.RepairTimesRequest(), ROOT),
    ("upgrade", t.UpgradeRequest(), USERS),
    ("upgrade", t.UpgradeRequest(finalize=True), ROOT),
    ("auth_enable", t.AuthEnableRequest(), ROOT),
    ("auth_status", t.AuthStatusRequest(), CALLERS),
    ("authenticate", t.AuthenticateRequest("full", "wrong"), CALLERS),
    ("user_add", t.AuthUserAddRequest("full", "x"), ROOT),
    ("user_get", t.AuthUserGetRequest("reader"), ("reader", "root")),
    ("user_list", t.AuthUserListRequest(), ROOT),
    ("user_delete", t.AuthUserDeleteRequest("absent"), ROOT),
    ("user_change_password", t.AuthUserChangePasswordRequest("absent", "x"), ROOT),
    ("user_change_password", t.AuthUserChangePasswordRequest("absent"), ROOT),
    ("change_own_password", t.OwnPasswordRequest("wrong", "x"), USERS),
    ("whoami", t.WhoamiRequest(), USERS),
    ("key_access", t.KeyAccessRequest(b"k"), ROOT),
    ("user_grant_role", t.AuthUserGrantRoleRequest("absent", "full"), ROOT),
    ("user_revoke_role", t.AuthUserRevokeRoleRequest("absent", "full"), ROOT),
    ("role_add", t.AuthRoleAddRequest("full"), ROOT),
    ("role_get", t.AuthRoleGetRequest("reader"), ("reader", "root")),
    ("role_list", t.AuthRoleListRequest(), ROOT),
    ("role_delete", t.AuthRoleDeleteRequest("absent"), ROOT),
    ("role_grant_permission", t.AuthRoleGrantPermissionRequest("absent"), ROOT),
    ("role_revoke_permission", t.AuthRoleRevokePermissionRequest("absent"), ROOT),
    ("lock", t.LockRequest(b"k", LEASE), BOTH),
    ("lock", t.LockRequest(b"z"), ROOT),
    ("unlock", t.UnlockRequest(b"k/4d"), WRITERS),
    ("campaign", t.CampaignRequest(b"ke", LEASE), BOTH),
    ("proclaim", t.ProclaimRequest(t.LeaderKey(b"ke", b"ke/4d", 1, LEASE)), BOTH),
    ("leader", t.LeaderRequest(b"ke"), READERS),
    ("observe", t.LeaderRequest(b"ke"), READERS),
    ("resign", t.ResignRequest(t.LeaderKey(b"ke", b"ke/4d", 1, LEASE)), BOTH),
    # This must come last, because it disables the checks.
    ("auth_disable", t.AuthDisableRequest(), ROOT),
]
WAITING = "no response yet"


async def stream_error(host: Host, method: str, request: Any, caller: CallContext) -> str:
    """Return a stream's first error, "" if it responds, or ``WAITING``."""
    stream = host.run(getattr(host.service, method), request, caller)
    assert inspect.isasyncgen(stream)
    assert host.process is not None
    first = host.process.spawn(anext(stream))
    done, _ = await asyncio.wait([first], timeout=0.5)
    try:
        if not done:
            first.cancel()
            await asyncio.wait([first])
            return WAITING
        error = first.exception()
        assert error is None or isinstance(error, KvError), error
        return "" if error is None else error.message
    finally:
        await host.process.spawn(stream.aclose())


async def watch_error(host: Host, request: t.WatchCreateRequest, caller: CallContext) -> str:
    feed = host.run(host.service.open_watch, caller, lambda: None)
    host.run(feed.request, t.WatchRequest(create_request=request))
    responses: list[t.WatchResponse] = []

    def responded() -> bool:
        responses.extend(host.run(feed.take, CountedBudget(10), 1 << 20))
        return bool(responses)

    await host.cluster.wait(responded)
    host.run(feed.close)
    return responses[0].cancel_reason.partition("desc = ")[2]


async def message(host: Host, method: str, request: Any, caller: CallContext) -> str:
    """Return a call's error message, or "" if it succeeds."""
    if method in ("observe", "snapshot", "search", "range_stream"):
        return await stream_error(host, method, request, caller)
    try:
        if method == "open_watch":
            return await watch_error(host, request, caller)
        await host.call(method, request, caller)
    except KvError as error:
        return error.message
    return ""
