"""Listings, conflicts, permissions and turns follow a service and its keys, not a folder."""

import asyncio
from unittest import mock
from zlib import crc32

import msgspec
import pytest

from kvstore import types as t
from kvstore.client.discovery.gateway_status import Gateway
from kvstore.errors import KvError
from kvstore.member.rollout_leader import LeaderRollouts
from kvstore.member.rpc.records.rollouts import report_in
from kvstore.member.rpc.rollouts import status as listing
from tests.kvstore.member.rpc.keyring import READ, READWRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.restarts import gets_turn, send
from tests.kvstore.member.rpc.rollouts.support import (
    ID,
    ended,
    planned,
    report,
    start,
    status,
    target_all,
    update,
    upgraded,
)
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.rollout_fleet import running
from tests.support.scenario import scenario


@scenario(size=1)
async def test_listing_reads_only_the_reports_of_its_service(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await report(host, t.Reporter([b"c/base/", b"c/shop/"], "early"), ttl=2)
    assert [each.name for each in (await status(host, b"c/sh")).instances] == ["early"]
    await asyncio.sleep(6)
    for name in ("shop", *(f"other-{number}" for number in range(30))):
        await report(host, t.Reporter([b"c/base/", f"c/{name}/".encode()], name))
    with mock.patch.object(listing, "report_in", wraps=report_in) as decode:
        for prefix in (b"c/shop", b"c/shop/", b"c/shop/db/host"):
            assert [each.name for each in (await status(host, prefix)).instances] == ["shop"]
    assert decode.call_count == 3
    assert len((await status(host, b"c/base/")).instances) == 31


@scenario(size=1)
async def test_teams_share_a_folder_but_not_keys(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    for name in ("shop", "pay"):
        await add_user(host, name, (READWRITE, f"c/{name}/".encode(), f"c/{name}0".encode()))
    root = await enable(host)
    shop, pay = await log_in(host, "shop"), await log_in(host, "pay")
    await start(host, planned(host, {b"c/shop/a": b"1"}, b"c/"), shop)
    await start(host, planned(host, {b"c/pay/a": b"1"}, b"c/pay/"), pay)
    assert [each.prefix for each in (await status(host, b"c/pay/", root)).rollouts] == [b"c/pay/"]
    with pytest.raises(KvError, match="it also changes 'c/shop/a'"):
        await start(host, planned(host, {b"c/shop/a": b"2"}, b"c/shop/"), shop)
    with pytest.raises(KvError, match="permission denied"):
        await start(host, planned(host, {b"c/shop/b": b"2"}, b"c/shop/"), pay)
    with pytest.raises(KvError, match="permission denied"):
        await update(host, t.RolloutAction.ABORT, pay, prefix=b"c/")
    assert not (await update(host, t.RolloutAction.ABORT, shop, prefix=b"c/")).in_progress


@scenario(size=1)
async def test_many_services_start_rollouts_at_the_same_moment(cluster: Cluster) -> None:
    host, prefixes = await upgraded(cluster), [b"%d/" % number for number in range(20)]
    await asyncio.gather(*(start(host, planned(host, {p + b"a": b"1"}, p)) for p in prefixes))
    assert len((await status(host)).rollouts) == len(prefixes)


@scenario(size=1)
async def test_other_service_holds_no_turn(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    for name in ("mail-1", "mail-2"):
        await send(host, name, "down", (b"base/", b"mail/"))
    await send(host, "shop-2", "", (b"base/", b"shop/"))
    assert await gets_turn(host, "shop-1", prefixes=(b"base/", b"shop/"))
    assert not await gets_turn(host, "shop-2", prefixes=(b"base/", b"shop/"))


@scenario(size=1)
async def test_each_required_key_needs_a_canary(cluster: Cluster) -> None:
    async with running(cluster, 1):
        host, changes = cluster[0], {b"shop/rps": b"2", b"pay/mode": b"bad"}
        await host.call("policy_set", t.PolicySetRequest(t.Policy(b"pay/", require_rollout=True)))
        rollout = planned(host, changes, b"", by_leader=True, bake_ms=1000)
        with pytest.raises(KvError, match="reads 'pay/mode', which requires a rollout"):
            await start(host, rollout)
        await report(host, t.Reporter([b"pay/"], "pay"))
        # The instance of pay is gone before it can be chosen.
        with mock.patch.object(LeaderRollouts, "_start"):
            await start(host, rollout)
            await report(host, t.Reporter([b"pay/"], "pay"), remove=True)
        await host.put(b"other", b"")
        assert "no canary has tried 'pay/mode'" in (await ended(host)).reason


@scenario(size=1)
async def test_health_needs_only_the_instances_own_permission(cluster: Cluster) -> None:
    host, key = await upgraded(cluster), "services/shop/a"
    await host.put(key.encode(), b'{"address":"host:80","health":"/"}')
    record = Gateway(errors={key: (50, 48, 9, 0)}, aside=[key], unhealthy=[key])
    await host.put(
        b"gateway/members/g/1", msgspec.json.encode(record), lease=(await host.grant(60)).ID
    )
    await add_user(host, "app", (READ, b"shop/", b"shop0"), (READ, b"services/", b"services0"))
    await add_user(host, "dev", (READ, b"shop/", b"shop0"))
    await enable(host)
    dev = await log_in(host, "dev")
    await report(host, caller=await log_in(host, "app"), service="shop")
    await report(host, t.Reporter([b"shop/"], "b"), dev, service="shop/a")
    assert [each.health for each in (await status(host, b"shop/", dev)).instances] == [
        t.InstanceHealth("failing", True, 0, 50, 48, 9, 0, source=crc32(b"gateway/members/g/1")),
        None,
    ]


@scenario(1)
async def test_leader_rolls_back_a_paused_rollout_whose_canary_fails(cluster: Cluster) -> None:
    host, key = await upgraded(cluster), "services/shop/a"
    await host.put(key.encode(), b"host:80")
    lease = (await host.grant(300)).ID

    async def fail_requests(member: Host, seconds: int) -> None:
        for second in range(seconds):
            traffic = {key: (t.Traffic(50 * second, 48 * second), t.Traffic(90))}
            record = Gateway(errors={key: (50, 48, 90, 0)}, traffic=traffic, counts_traffic=True)
            await member.put(b"gateway/members/g/1", msgspec.json.encode(record), lease=lease)
            await asyncio.sleep(1)

    await fail_requests(host, 2)
    await report(host, service="shop", revision=1, rollout=f"{ID},0123abcd", ttl=300)
    assert "48 of 50 requests failed" in (await status(host)).instances[0].notes()

    await start(host, planned(host, {b"shop/a": b"1"}, no_health=True))
    await target_all(host)
    await fail_requests(host, 60)
    assert (await update(host, t.RolloutAction.ABORT)).state_name == "aborted"

    await start(host, planned(host, {b"shop/a": b"1"}))
    await update(host, t.RolloutAction.DRIVE)
    (instance,) = (await status(host)).instances
    canary = t.Canary(instance.id, instance.name, registration=key)
    await update(host, t.RolloutAction.STEP, step=1, canaries=[canary])
    await fail_requests(host, 3)
    assert (await status(host)).rollouts[0].state_name == "running"
    host.kill()
    leader = await cluster.wait_leader()
    await fail_requests(leader, 60)
    assert (await status(leader)).rollouts[0].reason == (
        "a (also a canary of another rollout): 48 of 50 requests failed, against 0 of 90 before "
        "the change (if intended, use --ignore errors), while the rollout was paused"
    )
