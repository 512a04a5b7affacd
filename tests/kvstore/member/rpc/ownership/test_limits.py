"""Whatever a team stores has a limit, which affects no other team and no user without one."""

from typing import Any

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from kvstore.types.definitions import DEFINITIONS
from kvstore.types.prefixes import prefix_end
from kvstore.types.teams import TeamLimits, admin_permission, limits_key
from tests.kvstore.member.rpc.keyring import READ, READWRITE, add_user, log_in
from tests.kvstore.member.rpc.ownership.support import add_teams, new_token
from tests.kvstore.member.rpc.rollouts.support import planned, report, start, update
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario
from tests.support.upgrades import run_upgraded


async def set_limits(host: Host, root: CallContext, **limits: int) -> None:
    for team in ("shop.", "blog."):
        await host.put(limits_key(team), msgspec.json.encode(TeamLimits(**limits)), caller=root)


async def add_outsider(host: Host, root: CallContext) -> CallContext:
    await add_user(host, "k8s", (READWRITE, b"\0", b"\0"), caller=root)
    return await log_in(host, "k8s")


async def grant(host: Host, caller: CallContext) -> int:
    return (await host.call("lease_grant", t.LeaseGrantRequest(600), caller)).ID


@scenario(1, size=1)
async def test_registrations_are_limited_by_size_and_count_but_not_churn(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, blog = await add_teams(host)
    await set_limits(host, root, instances=2, instance_bytes=20)
    await host.put(b"services/shop.a/1", b"a:1".ljust(19), caller=shop)
    with pytest.raises(KvError, match="--limit instance_bytes=") as raised:
        await host.put(b"services/shop.a/1", b"a:1".ljust(20), caller=shop)
    assert ErrorKind.TEAM_LIMIT_EXCEEDED.matches(raised.value)
    puts = [t.RequestOp(request_put=t.PutRequest(b"services/shop.b/%d" % n)) for n in range(2)]
    with pytest.raises(KvError, match="team shop may have 2 instances"):
        await host.call("txn", t.TxnRequest([], puts), shop)
    for _ in range(10):
        await host.put(b"services/shop.b/1", b"b:1", caller=shop)
        await host.put(b"services/shop.b/1", b"b:22", caller=shop)
        await host.call("delete_range", t.DeleteRangeRequest(b"services/shop.b/1"), shop)
    await host.put(b"services/blog.a/1", b"c:1", caller=blog)
    outsider = await add_outsider(host, root)
    for number in range(3):
        await host.put(b"services/shop.c/%d" % number, b"d:1".ljust(50), caller=outsider)
    await host.put(b"services/shop.c/0", b"d:2".ljust(50), caller=shop)


@scenario(1, size=1, quota_backend_bytes=64_000)
async def test_tokens_of_a_team_share_its_leases(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, blog = await add_teams(host)
    await set_limits(host, root, lease_percent=1)
    reader = await new_token(host, shop, "shop.reader", b"config/shop.a/")
    leases = [await grant(host, reader) for _ in range(10)]
    with pytest.raises(KvError, match=r"10 leases.*--limit lease_percent="):
        await grant(host, shop)
    for other in (blog, root, await add_outsider(host, root)):
        await grant(host, other)
    await host.call("lease_revoke", t.LeaseRevokeRequest(leases[0]), reader)
    await grant(host, shop)
    assert not host.machine.alarms


@scenario(1)
async def test_team_cannot_revoke_a_lease_of_another(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    root, shop, blog = await add_teams(host)
    outsider = await add_outsider(host, root)
    await cluster.wait_equal()
    follower = (await cluster.followers())[0]
    follower.disk_seconds = (0.05, 0.05)
    for allowed in (shop, root, outsider):
        revoke = t.LeaseRevokeRequest(await grant(host, shop))
        for member in (follower, host):
            with pytest.raises(KvError, match="permission denied"):
                await member.call("lease_revoke", revoke, blog)
        await host.call("lease_revoke", revoke, allowed)


@scenario(1, size=1)
async def test_team_cannot_define_a_service_that_cannot_register(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, _ = await add_teams(host)
    grant_own = t.AuthRoleGrantPermissionRequest("shop", admin_permission(DEFINITIONS + b"shop."))
    await host.call("role_grant_permission", grant_own, root)
    key, value = DEFINITIONS + b"shop.a.internal", b'{"layers": ["config/shop.a/"]}'
    with pytest.raises(KvError, match=r"does not end in \.internal"):
        await host.put(key, value, caller=shop)
    await host.put(key, value, caller=root)
    await host.put(key, value, caller=shop)


def test_leases_have_no_team_until_the_upgrade_is_finalized() -> None:
    async def work(cluster: Cluster) -> None:
        host = cluster[0]
        root, shop, _ = await add_teams(host)
        await grant(host, shop)
        assert host.machine.lessor.count_of("shop.") == 0
        await host.call("upgrade", t.UpgradeRequest(finalize=True), root)
        await grant(host, shop)
        assert host.machine.lessor.count_of("shop.") == 1

    run_upgraded(work, 9, size=1)


@scenario(1, size=1)
async def test_tokens_of_a_team_share_its_reports(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, blog = await add_teams(host)
    await set_limits(host, root, reports=1)
    first, second = [await new_token(host, shop, f"shop.{n}", b"config/base/") for n in range(2)]
    reporter = t.Reporter([b"config/base/"], "a", "first")
    await report(host, reporter, first)
    with pytest.raises(KvError, match="--limit reports="):
        await report(host, reporter, second)
    await report(host, reporter, first, revision=1)
    await report(host, reporter, await new_token(host, blog, "blog.a", b"config/base/"))


@scenario(1, size=1)
async def test_rollouts_are_limited_in_progress_and_by_prefix(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, blog = await add_teams(host)
    await set_limits(host, root, rollouts=1, rollout_prefixes=1)

    async def begin(prefix: bytes, caller: CallContext) -> None:
        await start(host, planned(host, {prefix + b"a": b"1"}, prefix), caller)

    await begin(b"config/shop.a/", shop)
    with pytest.raises(KvError, match="--limit rollouts="):
        await begin(b"secrets/shop.b/", shop)
    await begin(b"config/blog.a/", blog)
    await update(host, t.RolloutAction.ABORT, shop, prefix=b"config/shop.a/")
    with pytest.raises(KvError, match="--limit rollout_prefixes="):
        await begin(b"config/shop.b/", shop)
    await begin(b"config/shop.a/", shop)
    await begin(b"config/shop.b/", root)


@scenario(1, size=1)
async def test_schemas_count_toward_the_quota(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, _ = await add_teams(host)
    schema = '{"description": "%s"}' % ("x" * 2000)

    async def set_policy(caller: CallContext, prefix: bytes, **rules: Any) -> None:
        await host.call("policy_set", t.PolicySetRequest(t.Policy(prefix, **rules)), caller)

    await set_policy(root, b"config/shop.", quota_bytes=3000)
    await set_policy(shop, b"config/shop.a/", schema=schema, quota_bytes=500)
    await host.put(b"config/shop.a/a", b"1", caller=shop)
    for prefix in (b"config/shop.b/", b"services/shop.b/"):
        with pytest.raises(KvError, match="prefix quota exceeded"):
            await set_policy(shop, prefix, schema=schema)
    with pytest.raises(KvError, match="prefix quota exceeded"):
        await host.put(b"config/shop.b/a", b"x" * 1000, caller=shop)
    await set_policy(root, b"config/shop.", quota_bytes=2999)
    await host.call("policy_delete", t.PolicyDeleteRequest(b"config/shop.a/"), shop)
    await host.put(b"config/shop.b/a", b"x" * 2000, caller=shop)
    with pytest.raises(KvError, match="only root can keep their history"):
        await set_policy(shop, b"services/shop.a/", keep_versions=1000)


@scenario(1, size=1)
async def test_election_values_count_toward_the_quota(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, _ = await add_teams(host)
    quota = t.Policy(b"config/shop.", quota_bytes=1000)
    await host.call("policy_set", t.PolicySetRequest(quota), root)
    lease = await grant(host, shop)
    with pytest.raises(KvError, match="prefix quota exceeded"):
        await host.call("campaign", t.CampaignRequest(b"config/shop.a/e", lease, b"x" * 1000), shop)
    outsider = await add_outsider(host, root)
    await host.call("campaign", t.CampaignRequest(b"config/shop.a/e", lease, b"x" * 1000), outsider)
    await host.call("lock", t.LockRequest(b"config/shop.a/lock", lease), shop)
    with pytest.raises(KvError, match="prefix quota exceeded"):
        await host.call("lock", t.LockRequest(b"config/shop.a/".ljust(1024, b"x"), lease), shop)


@scenario(1, size=1)
async def test_locks_use_up_no_quota(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, _ = await add_teams(host)
    quota = t.Policy(b"config/shop.", quota_bytes=1000, keep_versions=5)
    await host.call("policy_set", t.PolicySetRequest(quota), root)
    lease = await grant(host, shop)
    for _ in range(30):
        lock = await host.call("lock", t.LockRequest(b"config/shop.a/lock", lease), shop)
        await host.call("unlock", t.UnlockRequest(lock.key), shop)
    await host.call(
        "policy_set", t.PolicySetRequest(t.Policy(b"config/shop.a/", secret=True)), root
    )
    sizes = host.machine.policies.size_of
    assert (sizes(b"config/shop."), sizes(b"config/shop.a/")) == (0, 0)
    await host.call("compact", t.CompactionRequest(host.machine.store.revision, True), root)
    assert (sizes(b"config/shop."), sizes(b"config/shop.a/")) == (0, 0)
    await host.put(b"config/shop.a/a", b"x" * 500, caller=shop)
    with pytest.raises(KvError, match="ask root to raise the quota") as raised:
        await host.put(b"config/shop.a/b", b"x" * 500, caller=shop)
    assert "compact" not in raised.value.message


@scenario(1, size=1)
async def test_live_locks_are_limited_whatever_their_leases(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, blog = await add_teams(host)
    await set_limits(host, root, locks=2)
    for prefix in (b"config/shop.", b"config/blog."):
        await host.call("policy_set", t.PolicySetRequest(t.Policy(prefix, quota_bytes=9000)), root)
    await host.put(b"config/shop.a/setting", b"1", caller=shop)

    async def lock(name: bytes, caller: CallContext, lease: int = 0) -> bytes:
        request = t.LockRequest(b"config/" + name, lease or await grant(host, caller))
        return (await host.call("lock", request, caller)).key

    lease = await grant(host, shop)
    first = await lock(b"shop.a/1", shop, lease)
    second = await lock(b"shop.a/2", shop)
    with pytest.raises(KvError, match=r"team shop may have 2 locks.*--limit locks=") as raised:
        await lock(b"shop.a/3", shop)
    assert ErrorKind.TEAM_LIMIT_EXCEEDED.matches(raised.value)
    with pytest.raises(KvError, match="--limit locks="):
        await host.call("put", t.PutRequest(b"config/shop.a/3/%x" % lease, lease=lease), shop)
    assert await lock(b"shop.a/1", shop, lease) == first
    await host.call("unlock", t.UnlockRequest(second), shop)
    await lock(b"shop.a/3", shop)
    await lock(b"blog.a/1", blog)
    await lock(b"shop.a/4", await add_outsider(host, root))
    await host.put(b"config/shop.a/other", b"1", caller=shop)


@scenario(1, size=1)
async def test_shared_layer_shows_no_instances_of_another_team(cluster: Cluster) -> None:
    host, base = cluster[0], b"config/base/"
    root, shop, blog = await add_teams(host)
    for lead, name in ((shop, "shop.a"), (blog, "blog.a")):
        layers = [base, b"config/%b/" % name.encode()]
        token = await new_token(host, lead, name, *layers, b"services/")
        await report(host, t.Reporter(layers, name, "first"), token, error="invalid", service=name)
    rollout = await start(host, planned(host, {base + b"a": b"1"}, base), root)
    await update(host, t.RolloutAction.DRIVE, root, prefix=base)
    canaries = [t.Canary("1", "blog.a")]
    await update(host, t.RolloutAction.STEP, root, prefix=base, step=1, canaries=canaries)

    async def seen(caller: CallContext) -> list[str]:
        status = await host.call("rollout_status", t.RolloutStatusRequest(base), caller)
        listing = t.ConfigReadersRequest(base, with_instances=True)
        readers = await host.call("config_readers", listing, caller)
        health = await host.call("service_health", t.ServiceHealthRequest(), caller)
        users = sorted(each.user for each in status.instances)
        assert sorted(each.user for each in readers.readers) == users
        assert [each.service for each in health.services if "rejects" in each.reason] == users
        assert [each.id for each in status.rollouts] == [rollout.id]
        assert bool(status.rollouts[0].canaries) == ("blog.a" in users)
        assert bool(status.skipped) == bool(readers.skipped) == ("blog.a" not in users)
        return users

    assert await seen(shop) == ["shop.a"]
    await add_user(host, "monitor", (READ, b"\0", b"\0"), caller=root)
    assert await seen(await log_in(host, "monitor")) == ["blog.a", "shop.a"]
    write = t.Permission(READWRITE, base, prefix_end(base))
    await host.call("role_grant_permission", t.AuthRoleGrantPermissionRequest("shop", write), root)
    assert await seen(shop) == ["blog.a", "shop.a"]
