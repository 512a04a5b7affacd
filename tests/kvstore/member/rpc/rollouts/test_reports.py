"""Views and instance reports: long polls, leases, permissions, limits and REST."""

import asyncio
import json
from unittest import mock

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.document_reads import views
from kvstore.member.rpc.records import rollouts as records
from kvstore.member.rpc.rollouts import reports
from kvstore.member.rpc.visibility import HIDDEN
from kvstore.types.redaction import without_details
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, READWRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import (
    ID,
    SHOP,
    planned,
    report,
    start,
    status,
    target_all,
    update,
    upgraded,
    values_of,
    view,
)
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


def test_records_keep_their_format() -> None:
    key = records.report_key("a/b", t.Reporter([b"shop/"], "é 1"))
    assert key == b"__kvstore/reports/a%2Fb/%C3%A9%201/d09a8ff5da6058a5"
    stored = t.InstanceReport("i", "n", "u", [b"p/"], 3, 2, "r", "e")
    from_0_11 = (
        b'["i","n","u",["cC8="],3,2,"r","e",false,"","","",[],false,false,"","","",null,"","",[]]'
    )
    from_0_12 = from_0_11[:-1] + b",null]"
    from_0_14 = from_0_12[:-1] + b",[]]"
    owned = msgspec.structs.replace(stored, owner=t.InstanceOwner("shop.cart", "shop."))
    assert records.encode(owned) == from_0_14[:-1] + b',["shop.cart","shop."]]'
    assert msgspec.json.decode(from_0_14, type=t.InstanceReport) == stored
    assert msgspec.json.decode(from_0_12, type=t.InstanceReport) == stored
    assert msgspec.json.decode(from_0_11, type=t.InstanceReport) == stored
    from_0_10 = (
        b'["i","n","u",["cC8="],3,2,"r","e",false,"","","",[],false,false,"","","",null,"",""]'
    )
    assert msgspec.json.decode(from_0_10, type=t.InstanceReport) == stored
    from_0_8 = b'["i","n","u",["cC8="],3,2,"r","e",false,"","","",[],false,false,"","","",null]'
    assert msgspec.json.decode(from_0_8, type=t.InstanceReport) == stored
    rollout = t.Rollout(
        b"p/",
        "r",
        [t.RolloutChange(b"p/k", 4)],
        ["1"],
        5,
        6,
        True,
        "u",
        "m",
        "c",
        1,
        [t.Canary("i", "n")],
    )
    assert records.encode(rollout) == (
        b'["cC8=","r",[["cC9r",4,false,"",false,"",false,"",false,""]],["1"],5,6,true,"u","m","c",'
        b'1,[["i","n",false,"",null,null,"",false]],0,"",null,0,0,[],false,0,false,null,false,"",'
        b'false,"",0,false,"",false,"",0,[],false,"","",[],[]]'
    )
    from_0_4 = (
        b'["cC8=","r",[["cC9r",4,false,"",false,"",false]],["1"],5,6,true,"u","m","c",1,'
        b'[["i","n",false,"",null,null]],0,"",null,0,0,[],false,0,false,null,false,"",false,"",0,'
        b'false,"",false,"",0]'
    )
    assert msgspec.json.decode(from_0_4, type=t.Rollout) == rollout


@scenario()
async def test_poll_wakes_only_for_its_own_keys(cluster: Cluster) -> None:
    leader = await upgraded(cluster)
    host = (await cluster.followers())[0]
    await leader.put(b"shop/a", b"1")
    everything = t.Reporter([b""])
    first, whole = await view(host), await view(host, everything)
    poll = host.begin("config_view", t.ConfigViewRequest(SHOP, first.revision, first.digest, 9000))
    wide = host.begin("config_view", t.ConfigViewRequest(everything, whole.revision, "", 9000))
    await report(leader, revision=first.revision)
    await asyncio.sleep(0.3)
    assert not wide.done()
    await leader.put(b"shops", b"")
    assert values_of(await wide) == {b"shop/a": b"1", b"shops": b""}
    await start(leader, planned(leader, {b"other/a": b"1"}, b"other/"))
    await asyncio.sleep(0.3)
    assert not poll.done()

    await leader.delete(b"shop/a")
    deleted = leader.machine.store.revision
    assert ((await poll).revision, values_of(await poll)) == (deleted, {})
    request = t.ConfigViewRequest(SHOP, (await poll).revision, (await poll).digest, 100)
    timed_out = await leader.call("config_view", request)
    assert (timed_out.revision, timed_out.unchanged) == (request.revision, True)
    # After a restore, the instance's revision may not exist yet.
    request.revision += 100
    assert (await host.call("config_view", request)).revision == deleted


@scenario(size=1)
async def test_report_lives_as_long_as_it_is_repeated(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await report(host, revision=5, ttl=2)
    revision = host.machine.store.revision
    for _ in range(3):
        await asyncio.sleep(1)
        await report(host, revision=5, ttl=2)
    assert host.machine.store.revision == revision
    await report(host, revision=6, error="too many", ttl=2)
    [listed] = (await status(host, b"shop/db/")).instances
    assert (listed.revision, listed.applied_revision, listed.error) == (6, 5, "too many")
    assert (await status(host, b"other/")).instances == []
    assert (await host.range(b"shop/", b"shop0")).kvs == []

    restarted = t.Reporter([b"shop/"], "a", "second")
    await report(host, restarted, ttl=2)
    await report(host, remove=True)
    assert [each.id != listed.id for each in (await status(host)).instances] == [True]
    await asyncio.sleep(3)
    assert (await status(host)).instances == []
    await report(host, restarted)
    await report(host, restarted, remove=True)
    assert (await status(host)).instances == []


@scenario(size=1)
async def test_readers_reach_only_their_own_reports(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await add_user(host, "ann", (READ, b"base/", b"base0"), (READ, b"shop/", b"shop0"))
    await add_user(host, "bob", (READ, b"shop/", b"shop0"))
    root = await enable(host)
    ann, bob = await log_in(host, "ann"), await log_in(host, "bob")
    await report(host, caller=ann, revision=1)
    await report(host, t.Reporter([b"base/", b"shop/"], "b"), ann, revision=1, error="base/x is 7")
    await report(host, t.Reporter([b"base/"], "c"), ann)
    await report(host, caller=bob, revision=2)
    await report(host, caller=bob, remove=True)
    listed = (await status(host, caller=bob)).instances
    assert [(each.name, each.user, each.revision, each.error) for each in listed] == [
        ("a", "ann", 1, ""),
        ("b", "ann", 1, HIDDEN),
    ]
    assert (await status(host, caller=ann)).instances[1].error == "base/x is 7"

    record = host.machine.store.get(records.report_key("ann", SHOP))
    assert record is not None
    for method, request in (
        ("put", t.PutRequest(record.key, b"")),
        ("delete_range", t.DeleteRangeRequest(record.key)),
        ("lease_revoke", t.LeaseRevokeRequest(record.lease)),
    ):
        with pytest.raises(KvError, match="permission denied"):
            await host.call(method, request, bob)

    current = await view(host, caller=bob)
    poll = host.begin("config_view", t.ConfigViewRequest(SHOP, current.revision, "", 9000), bob)
    await host.call("user_revoke_role", t.AuthUserRevokeRoleRequest("bob", "bob"), root)
    await host.put(b"shop/a", b"not for bob", caller=root)
    with pytest.raises(KvError, match="permission denied"):
        await poll


@scenario(size=1, quota_backend_bytes=100_000)
async def test_reports_are_bounded(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    for reporter, fields in (
        (t.Reporter([], "a"), {}),
        (t.Reporter([b"p"] * 65, "a"), {}),
        (t.Reporter([b"p" * 257], "a"), {}),
        (t.Reporter([b"\xff"], "a"), {}),
        (t.Reporter([b"p"], "a" * 129), {}),
        (t.Reporter([b"p"], "a\n"), {}),
        (t.Reporter([b"p"]), {}),
        (SHOP, {"ttl": 301}),
        (SHOP, {"rollout": "a" * 1025}),
        (SHOP, {"rollout": "text"}),
    ):
        with pytest.raises(KvError) as raised:
            await report(host, reporter, **fields)
        assert raised.value.code.name == "INVALID_ARGUMENT"
    await report(host, error="x" * 5000)
    assert len((await status(host)).instances[0].error) == 1024
    with mock.patch.object(reports, "REPORTS_PER_USER_MAX", 1):
        await report(host, revision=1)
        with pytest.raises(KvError, match="already has 1 reporting instances"):
            await report(host, t.Reporter([b"p"], "b"))
    with mock.patch.object(reports, "BURST_BYTES", 0):
        await report(host, revision=1)
        with pytest.raises(KvError, match="bytes per second"):
            await report(host, revision=2)
    with mock.patch.object(views, "SNAPSHOTS_MAX", 1):
        await view(host, t.Reporter([b"idle/"]))
        current = await view(host)
        poll = host.begin("config_view", t.ConfigViewRequest(SHOP, current.revision, "", 500))
        await asyncio.sleep(0.1)
        with pytest.raises(KvError, match="too many requests"):
            await view(host, t.Reporter([b"other/"]))
        await poll
    await host.put(b"large", bytes(90_000))
    with pytest.raises(KvError, match="over 90% of its quota"):
        await report(host, revision=2)
    assert not host.machine.alarms


@scenario(size=1)
async def test_reports_ignore_policies_and_mask_secrets(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.put(b"shop/db/password", b"hunter2-correct-horse")
    schema = json.dumps({"properties": {"shop": {"required": ["port"]}}})
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"shop/db/", secret=True)))
    policy = t.Policy(b"", schema, require_message=True)
    await host.call("policy_set", t.PolicySetRequest(policy, force=True))
    await report(host, revision=3, error="cannot log in with 'hunter2-corr...orse'")
    assert (await status(host)).instances[0].error == "cannot log in with '********...orse'"
    current = await view(host)
    assert [(item.key, item.secret) for item in current.layers[0].items] == [(b"db/password", True)]
    assert [(each.key, each.rule) for each in current.violations] == [(b"shop/port", "required")]
    assert (await view(host, t.Reporter([b"shop/db/"]))).violations == []


@scenario(size=1)
async def test_rest_protocol(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    rest, who = RestClient(host), "prefix=base/&prefix=shop/&session=s"
    await host.put(b"shop/a", b"\xff")
    first = (await rest("GET", f"/v1/config?{who}&instance=%C3%A9")).json
    assert first["layers"] == [
        {"prefix": "base/", "items": []},
        {"prefix": "shop/", "items": [{"key": "a", "value_base64": "/w==", "secret": False}]},
    ]
    body = json.dumps({"revision": first["revision"]}).encode()
    assert (await rest("PUT", f"/v1/instances/%C3%A9?{who}&ttl=1m", body)).status == 200
    poll = f"/v1/config?{who}&instance=%C3%A9&revision={first['revision']}&digest={first['digest']}"
    assert (await rest("GET", f"{poll}&wait=100ms")).status == 304

    await start(host, planned(host, {b"shop/a": None, b"shop/b": b"2"}))
    stable = (await rest("GET", f"{poll}&wait=1s")).json
    assert (stable["unchanged"], stable["layers"], stable["rollout"]) == (True, [], "")
    await target_all(host)
    canary = (await rest("GET", f"{poll}&wait=1s")).json
    assert canary["layers"][1]["items"] == [{"key": "b", "value": "2", "secret": False}]
    listing = (await rest("GET", "/v1/rollouts/shop/")).json
    [instance], [rollout] = listing["instances"], listing["rollouts"]
    assert (instance["name"], instance["state"]) == ("é", "applied")
    assert (rollout["id"], rollout["state"]) == (canary["rollout"], "paused")
    assert rollout["canaries"] == [{"id": instance["id"], "name": "é"}]
    assert rollout["changes"] == [
        {"key": "shop/a", "deleted": True, "masked": False, "old_value_base64": "/w=="},
        {"key": "shop/b", "deleted": False, "masked": False, "value": "2"},
    ]

    for method, target, content in (
        ("GET", "/v1/config", b""),
        ("GET", f"/v1/config?{who}&instance=%FF", b""),
        ("PUT", f"/v1/instances/a?{who}", b'{"revison": 1}'),
        ("PUT", f"/v1/instances/a?{who}", b'{"revision": %d}' % 2**63),
        ("PUT", f"/v1/instances/?{who}", body),
    ):
        assert (await rest(method, target, content)).status == 400
    await rest("DELETE", f"/v1/instances/%C3%A9?{who}")
    assert (await rest("GET", "/v1/rollouts/")).json["instances"] == []


@pytest.mark.parametrize(
    ("failure", "visible"),
    [
        ("./shop exited with code 137", "the program exited with code 137"),
        (
            "sh exited with code 4 before it was ready",
            "the program exited with code 4 before it was ready",
        ),
        ("a process exited with status -9", "a process exited with status -9"),
        (
            "the check command exited with code 1: bad password hunter2",
            f"the check command exited with code 1 {HIDDEN}",
        ),
        (
            "sh was not ready within 2s (--ready-timeout): status 503",
            f"the program was not ready within 2s (--ready-timeout) {HIDDEN}",
        ),
        ("the pin is wrong: it exited with code 123", HIDDEN),
        ("", ""),
    ],
)
def test_only_the_outcome_of_a_failure_is_public(failure: str, visible: str) -> None:
    assert without_details(failure, HIDDEN) == visible
    assert without_details(visible, HIDDEN) == visible


@scenario(size=1)
async def test_rollback_keeps_the_reason_that_its_driver_may_not_read(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await add_user(host, "bob", (READWRITE, b"shop/", b"shop0"))
    root = await enable(host)
    bob, reporter = await log_in(host, "bob"), t.Reporter([b"shop/", b"vault/"], "a")
    failure = "sh exited with code 42: vault/password is short"
    await start(host, planned(host, {b"shop/a": b"1"}), bob)
    await report(host, reporter, root, revision=1, rollout=ID, error=failure)
    [seen] = (await status(host, b"shop/", bob)).instances
    ended = await update(host, t.RolloutAction.ROLL_BACK, bob, rejection=seen)
    assert ended.rejection is not None
    assert ended.rejection.error == seen.error == f"the program exited with code 42 {HIDDEN}"
    stored = (await status(host, b"shop/", root)).rollouts[0].rejection
    assert stored is not None
    assert (stored.error, stored.prefixes) == (failure, reporter.prefixes)
