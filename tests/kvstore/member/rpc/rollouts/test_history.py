"""The history of rollouts, their audit lines, and the reports on those that need attention."""

import json
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.health.rollout_checks import check_rollouts
from kvstore.member.metrics import rollouts as metrics
from kvstore.member.rpc.audit import AuditInterceptor, AuditLog
from kvstore.member.rpc.audit_record import AuditLine
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.records.rollouts import HISTORY, logged_reason
from kvstore.schemas.checker import ViolationError
from kvstore.store.mvcc.keyrange import prefix_end
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.approvals import propose, set_up
from tests.kvstore.member.rpc.rollouts.support import planned, start, status, update, upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

Action, State = t.RolloutAction, t.RolloutState


async def listed(host: Host, *arguments: Any) -> list[t.Rollout]:
    return (await status(host, *arguments, history=True, values=True)).rollouts


async def stored_entries(host: Host) -> list[t.KeyValue]:
    return (await host.range(HISTORY, prefix_end(HISTORY))).kvs


@scenario(1)
async def test_last_fifty_outlive_compaction_and_the_leader(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    for number in range(52):
        await start(host, planned(host, {b"shop/rps": b"%d" % number}))
        await update(host, Action.COMMIT)
    await host.call("compact", t.CompactionRequest(host.machine.store.revision))
    host.kill()
    host = await cluster.wait_leader()
    rollouts = await listed(host, b"shop/rps")
    diffs = [(each.changes[0].old_value, each.changes[0].value) for each in rollouts]
    assert diffs == [(b"%d" % (number - 1), b"%d" % number) for number in range(51, 1, -1)]
    assert all(each.time and each.state is State.COMMITTED for each in rollouts)
    assert len(await stored_entries(host)) == 50
    assert await listed(host, b"shop/other") == []


@scenario(size=1)
async def test_newer_rollouts_of_other_teams_hide_nothing(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    prefixes = [b"team%d/" % number for number in range(t.ROLLOUTS_KEPT + 2)]
    for prefix in prefixes:
        await start(host, planned(host, {prefix + b"rps": b"1"}, prefix))
        await update(host, Action.COMMIT, prefix=prefix)
    assert [each.prefix for each in await listed(host)] == prefixes[:1:-1]
    await add_user(host, "ann", (READ, b"team0/", b"team00"))
    await enable(host)
    assert [each.prefix for each in await listed(host, b"", await log_in(host, "ann"))] == [
        b"team0/"
    ]


@scenario(size=1)
async def test_entries_are_bounded_and_keep_the_difference(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    padding = "€".encode() * 30_000
    await host.put(b"shop/big", padding + b"old" + padding)
    await start(host, planned(host, {b"shop/big": padding + b"new" + padding}))
    await host.put(b"shop/big", b"conflict")
    (change,) = (await listed(host))[0].changes
    assert change.truncated
    assert ("€old€" in change.old_value.decode(), "€new€" in change.value.decode()) == (True, True)
    await start(host, planned(host, {b"shop/%0995d" % n: b"x" * 5000 for n in range(20)}))
    await update(host, Action.ROLL_BACK, rejection=t.InstanceReport(error="x" * 50_000))
    newest = (await listed(host))[0]
    assert (len(newest.changes), newest.omitted_changes) == (8, 12)
    assert max(len(each.value) for each in await stored_entries(host)) < 24 * 1024


@scenario(size=1)
async def test_history_hides_secrets_and_unreadable_keys(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"shop/key", secret=True)))
    await start(host, planned(host, {b"shop/key": b"hunter", b"shop/a": b"1", b"shop/b": b"2"}))
    await update(host, Action.ABORT, reason="about shop/key")
    assert b"aHVudGVy" not in (await stored_entries(host))[0].value
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"shop/b", secret=True)))
    rest = RestClient(host)
    (shown,) = (await rest("GET", "/v1/rollouts/shop/?history")).json["rollouts"]
    assert [each["value"] for each in shown["changes"]] == ["********", "1", "********"]
    assert (await rest("GET", "/v1/rollouts/shop/?history&reveal")).status == 400
    await add_user(host, "partly", (READ, b"shop/a", b""))
    await add_user(host, "other", (READ, b"shop/z", b""))
    await enable(host)
    (seen,) = await listed(host, b"", await log_in(host, "partly"))
    assert ([each.key for each in seen.changes], seen.reason[:7]) == ([b"shop/a"], "(hidden")
    assert await listed(host, b"", await log_in(host, "other")) == []


@scenario(size=1)
async def test_each_start_and_ending_is_audited_once(cluster: Cluster) -> None:
    host, root = await set_up(cluster)
    alice, bob = [await log_in(host, name) for name in ("alice", "bob")]
    with TemporaryDirectory() as directory:
        path = Path(directory, "audit.log")
        log = AuditLog(str(path), lambda: 1.0, batch_seconds=0)
        host.service.handlers.rollouts.control.audit = log.rollout_event
        for _ in range(2):
            await propose(host, alice, id="a" * 8)
        await update(host, Action.ABORT, bob, id="a" * 8, reason="not today")
        declined = await update(host, Action.ABORT, bob, id="a" * 8, reason="not today")
        assert (declined.user, declined.ended_by) == ("alice", "bob")
        for _ in range(2):
            await update(host, Action.ABORT, alice, id="a" * 8, immediate=True)
        assert [each.ended_by for each in await listed(host, b"", root)] == ["bob"]
        await propose(host, alice)
        await host.put(
            b"shop/rps", b"5", caller=CallContext(root.token, message="x", emergency=True)
        )
        await status(host, b"", root)
        log.close(60)
        lines = list(map(json.loads, path.read_text().splitlines()))  # noqa: ASYNC240 - virtual time
    names = ("action", "reason", "immediate")
    assert [(e["call"], e["user"], *map(e["arguments"].get, names)) for e in lines] == [
        ("Rollouts/Start", "alice", None, None, None),
        ("Rollouts/Update", "bob", "ABORT", "not today", None),
        ("Rollouts/Update", "alice", None, None, True),
        ("Rollouts/Start", "alice", None, None, None),
        ("Rollouts/Update", "", "ABORT", "'shop/rps' was changed by another write", None),
    ]
    assert lines[1]["revision"] == declined.revision


@pytest.mark.parametrize(
    "request_",
    [
        t.RolloutStartRequest(t.Rollout()),
        t.RolloutStartRequest(t.Rollout(), dry_run=True),
        t.RolloutUpdateRequest(action=Action.DRIVE),
        t.RolloutUpdateRequest(action=Action.ABORT),
    ],
)
def test_call_itself_is_audited_only_if_rejected(request_: t.Record) -> None:
    lines: list[AuditLine] = []
    audit = AuditInterceptor(lambda _: "ann", lines.append, lambda: "", reads=False)
    for response in (t.RolloutUpdateResponse(), ErrorKind.PERMISSION_DENIED.error()):
        audit.record("Rollouts/Update", request_, CallContext(), response)
    assert [each.outcome for each in lines] == ["refused"]


def test_logged_reason_quotes_no_value() -> None:
    error = ViolationError([t.Violation(b"shop/rps", "", "type", '"private" is not a number')])
    reason = logged_reason(t.Rollout(reason=f"rejected: {error.message}"))
    assert reason == f"rejected: {ErrorKind.POLICY_VIOLATION.message}"


@scenario(size=1)
async def test_request_and_rollback_are_reported_until_resolved(cluster: Cluster) -> None:
    host, root = await set_up(cluster)
    census = metrics.Census(lambda: host.machine.store)

    async def findings(seconds_later: float = 0) -> tuple[list[str], int, int]:
        now = host.machine.store.time / 1000 + seconds_later
        problems = [each.id for each in check_rollouts(await status(host, b"", root), now)]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(metrics, "wall_clock", lambda: now)
            return problems, census.awaiting_approval(), census.rolled_back()

    rollout = await propose(host, root)
    assert await findings() == (["rollout-awaiting-approval"], 1, 0)
    await update(host, Action.ROLL_BACK, root, id=rollout.id)
    assert await findings() == (["rollout-rolled-back"], 0, 1)
    assert [each.severity for each in check_rollouts(await status(host, b"", root))] == ["info"]
    assert await findings(3601) == ([], 0, 0)
    await update(host, Action.ABORT, root, id=(await propose(host, root)).id)
    assert await findings() == ([], 0, 0)
