"""A member checks a team's routes, consumers and instances, however they are written."""

import asyncio
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.ownership.guard import OwnershipGuard
from kvstore.routes.ownership.writer import NAME_BYTES_MAX
from tests.kvstore.member.rpc.keyring import READWRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.ownership.support import add_teams, requests
from tests.kvstore.member.rpc.rollouts.support import planned, start
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario, scenario

ROUTE, CONSUMER, INSTANCE = (
    b"gateway/routes/shop.a",
    b"gateway/consumers/shop.a",
    b"services/shop.a/1",
)
OWN, BLOGS = b"{service: shop.a, host: a.test}", b"{service: blog.a, host: a.test}"
ADDRESS = b"10.0.0.7:80"
TAKEN = "another team's service has the address 10.0.0.7:80"


@scenario(1, size=1)
async def test_every_call_that_writes_is_checked(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, blog = await add_teams(host)
    await host.put(b"services/blog.a/1", ADDRESS, caller=blog)
    for key, harmless, harmful, problem in (
        (ROUTE, OWN, BLOGS, "permission denied: gateway/routes/shop.a: it leads to service blog.a"),
        (ROUTE, OWN, b"servce: shop.a", "invalid gateway document"),
        (CONSUMER, b"groups: [shop.x]", b"groups: [staff]", "group staff"),
        (CONSUMER, b"groups: [shop.x]", b"subject: [", "invalid gateway document"),
        (INSTANCE, b"10.0.0.7:81", b"10.7:80", TAKEN),
    ):
        revision = host.machine.store.revision
        for method, request in requests(key, harmful):
            with pytest.raises(KvError, match=problem):
                await host.call(method, request, shop)
        assert host.machine.store.revision == revision
        await host.put(key, harmful, caller=root)
        for method, request in requests(key, harmless):
            await host.call(method, request, shop)
    lease = (await host.call("lease_grant", t.LeaseGrantRequest(60), shop)).ID
    with pytest.raises(KvError, match=TAKEN):
        await host.call("campaign", t.CampaignRequest(b"services/shop.b", lease, ADDRESS), shop)


@scenario(1, size=1)
async def test_new_name_is_short_and_names_no_other_service(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, _ = await add_teams(host)
    await host.put(b"gateway/routes/site", b"{service: web, path: /*}", caller=root)
    longest = b"shop.".ljust(NAME_BYTES_MAX, b"a")
    for key, value, problem in (
        (b"services/shop.Internal/1", ADDRESS, "that host for the service shop;"),
        (b"services/shop.a.internal/1", b"{", "that host for the service shop.a;"),
        (ROUTE, b"{service: shop.internal, by_name: true}", "does not end in .internal"),
        (b"services/%ba/1" % longest, ADDRESS, "at most 200 bytes"),
    ):
        for method, request in requests(key, value):
            with pytest.raises(KvError, match=problem):
                await host.call(method, request, shop)
    for service in (b"shop.io", b"shop.example.com", longest):
        await host.put(b"services/%b/1" % service, ADDRESS, caller=shop)


@scenario(1, size=1)
async def test_existing_service_always_registers(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, _ = await add_teams(host)
    await host.put(ROUTE, b"{service: shop.a.internal, by_name: true}", caller=root)
    await host.put(b"services/shop.a.internal/1", ADDRESS, caller=shop)
    await host.put(b"services/shop.internal/1", ADDRESS, caller=root)
    await host.call("delete_range", t.DeleteRangeRequest(b"services/shop.internal/1"), root)
    await host.put(b"services/shop.internal/2", ADDRESS, caller=shop)


@scenario(1, size=1)
async def test_rule_for_another_service_cannot_be_deleted_or_leased(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, _ = await add_teams(host)
    await host.put(ROUTE, b"{service: blog.a, host: a.test, allow: {groups: [a]}}", caller=root)
    lease = (await host.call("lease_grant", t.LeaseGrantRequest(60), shop)).ID
    everything = t.DeleteRangeRequest(b"gateway/routes/shop.", b"gateway/routes/shop/")
    for method, request in (
        ("delete_range", t.DeleteRangeRequest(ROUTE)),
        ("txn", t.TxnRequest([], [t.RequestOp(request_delete_range=everything)])),
        ("put", t.PutRequest(ROUTE, lease=lease, ignore_value=True)),
    ):
        with pytest.raises(KvError, match=r"protects service blog\.a"):
            await host.call(method, request, shop)
    await host.put(ROUTE, OWN, caller=root)
    assert (await host.call("delete_range", everything, shop)).deleted == 1


@scenario(1, size=1)
async def test_rollout_is_checked_at_its_start_and_at_its_commit(cluster: Cluster) -> None:
    host = cluster[0]
    _, shop, blog = await add_teams(host)
    with pytest.raises(KvError, match=r"leads to service blog\.a"):
        await start(host, planned(host, {ROUTE: BLOGS}, prefix=ROUTE), shop)
    rollout = await start(host, planned(host, {ROUTE: OWN}, prefix=ROUTE), shop)
    await host.put(b"gateway/routes/blog.a", BLOGS, caller=blog)
    attach = t.RolloutUpdateRequest(ROUTE, rollout.id, t.RolloutAction.DRIVE, "d" * 8)
    commit = t.RolloutUpdateRequest(ROUTE, rollout.id, t.RolloutAction.COMMIT, "d" * 8)
    await host.call("rollout_update", attach, shop)
    with pytest.raises(KvError, match=r"another team's route uses host a\.test"):
        await host.call("rollout_update", commit, shop)
    await host.call("delete_range", t.DeleteRangeRequest(b"gateway/routes/blog.a"), blog)
    await host.call("rollout_update", commit, shop)
    assert host.machine.store.get(ROUTE)


@scenario(1, size=1)
async def test_address_is_free_once_its_last_instance_is_gone(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, blog = await add_teams(host)
    for is_compacted in (False, True):
        lease = (await host.call("lease_grant", t.LeaseGrantRequest(5), blog)).ID
        await host.put(b"services/blog.a/1", ADDRESS, lease=lease, caller=blog)
        await host.put(b"services/blog.a/2", ADDRESS, caller=blog)
        await host.put(b"services/blog.a/2", b"10.0.0.8:80", caller=blog)
        with pytest.raises(KvError, match=TAKEN):
            await host.put(INSTANCE, ADDRESS, caller=shop)
        await asyncio.sleep(10)
        if is_compacted:
            await host.put(b"other", b"", caller=root)
            revision = host.machine.store.revision
            await host.call("compact", t.CompactionRequest(revision, physical=True), root)
        await host.put(INSTANCE, ADDRESS, caller=shop)
        await host.call("delete_range", t.DeleteRangeRequest(INSTANCE), shop)


@scenario(1)
async def test_member_that_is_behind_catches_up_before_it_checks(cluster: Cluster) -> None:
    leader, (follower, _) = await cluster.wait_leader(), await cluster.followers()
    _, shop, blog = await add_teams(leader)
    await cluster.wait_equal()
    follower.pause(0.3)
    late = follower.send("put", t.PutRequest(ROUTE, OWN), shop)
    await leader.put(b"gateway/routes/blog.a", BLOGS, caller=blog)
    with pytest.raises(KvError, match="another team's route"):
        await late


@scenario(1, size=1)
async def test_write_is_checked_again_if_its_user_loses_a_permission(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, _ = await add_teams(host)
    routes = b"gateway/", b"gateway0"
    grant = t.AuthRoleGrantPermissionRequest("shop", t.Permission(READWRITE, *routes))
    await host.call("role_grant_permission", grant, root)
    await host.put(ROUTE, BLOGS, caller=shop)
    revoke = t.AuthRoleRevokePermissionRequest("shop", *routes)
    revoked = host.begin("role_revoke_permission", revoke, root)
    with pytest.raises(KvError, match="leads to service"):
        await host.put(ROUTE, BLOGS, caller=shop)
    await revoked


@scenario(1, size=1)
async def test_renewals_and_other_writes_need_no_check(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, _ = await add_teams(host)
    await host.put(INSTANCE, ADDRESS, caller=shop)
    with mock.patch.object(OwnershipGuard, "_check", side_effect=AssertionError):
        await host.put(INSTANCE, ADDRESS, caller=shop)
        await host.put(INSTANCE, b'{"address": "%b", "draining": true}' % ADDRESS, caller=shop)
        await host.call("delete_range", t.DeleteRangeRequest(INSTANCE), shop)
        await host.put(b"config/shop.a/b", b"1", caller=shop)
        await host.put(ROUTE, BLOGS, caller=root)


@scenario(1, size=1)
async def test_registrations_need_no_check_in_a_cluster_without_teams(cluster: Cluster) -> None:
    host = cluster[0]
    await add_user(host, "web", (READWRITE, b"services/web/", b"services/web0"))
    await host.put(b"services/cart/1", ADDRESS)
    await enable(host)
    with mock.patch.object(OwnershipGuard, "_check", side_effect=AssertionError):
        await host.put(b"services/web/1", ADDRESS, caller=await log_in(host, "web"))


@scenario(1, 2, 3)
async def test_one_of_two_teams_gets_a_free_host(cluster: Cluster) -> None:
    _, *leads = await add_teams(cluster[0])
    await cluster.wait_equal()
    route = b"host: www.example.com\nservice: %b.web\n"
    puts = [
        host.put(b"gateway/routes/%b.%d" % (team, host.number), route % team, caller=lead)
        for host, team, lead in zip(cluster.up, (b"shop", b"blog"), leads, strict=False)
    ]
    outcomes = await asyncio.gather(*puts, return_exceptions=True)
    (error,) = [each for each in outcomes if isinstance(each, KvError)]
    assert ErrorKind.PERMISSION_DENIED.matches(error)


@scenario(1)
async def test_unrelated_routes_at_the_same_moment_all_succeed(cluster: Cluster) -> None:
    _, shop, _ = await add_teams(cluster[0])
    await cluster.wait_equal()
    route = b"host: h%d.example.com\nservice: shop.web\n"
    await asyncio.gather(
        *(
            cluster[n % 3].put(b"gateway/routes/shop.%d" % n, route % n, caller=shop)
            for n in range(30)
        )
    )


@pytest.mark.parametrize("lease", [0, 7])
def test_second_claim_on_an_address_waits_for_the_outcome_of_the_first(lease: int) -> None:
    async def work(cluster: Cluster) -> None:
        host = cluster[0]
        _, shop, blog = await add_teams(host)
        first = host.put(INSTANCE, ADDRESS, lease=lease, caller=shop)
        second = host.put(b"services/blog.web/1", ADDRESS, caller=blog)
        outcomes = await asyncio.gather(first, second, return_exceptions=True)
        # With a lease that does not exist, the first one fails.
        assert [isinstance(each, KvError) for each in outcomes] == [bool(lease), not lease]

    run_scenario(work, 1)
