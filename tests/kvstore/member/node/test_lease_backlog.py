"""Keep-alives overtake a long command, but no entry that concerns their lease."""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.node import lease_manager
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.store.auth.identity import Identity
from raft.events import TransferLeader
from raft.types import NodeId
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.node.support import stall
from tests.kvstore.member.rpc.keyring import READWRITE, add_user, enable, log_in
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario

TTL = 2


async def prepare(cluster: Cluster, *, auth: bool) -> tuple[int, CallContext, CallContext]:
    """Return a lease that holds the key ``a``, and the callers for its holder and for root."""
    leader = await cluster.wait_leader()
    holder = root = ANONYMOUS_CALLER
    if auth:
        await add_user(leader, "alice", (READWRITE, b"a", b"b"))
        await add_user(leader, "bob")
        root = await enable(leader)
        holder = await log_in(leader, "alice")
    lease = (await leader.call("lease_grant", t.LeaseGrantRequest(TTL), holder)).ID
    await leader.call("put", t.PutRequest(b"a", b"v", lease), holder)
    await cluster.wait_equal()
    return lease, holder, root


async def renew(host: Host, lease: int, caller: CallContext) -> int:
    seconds: int = (await host.call("lease_keep_alive", t.LeaseKeepAliveRequest(lease), caller)).TTL
    return seconds


@pytest.mark.parametrize(("size", "auth"), [(1, False), (3, False), (3, True)])
def test_keep_alives_succeed_on_every_member_during_a_long_command(size: int, auth: bool) -> None:
    async def work(cluster: Cluster) -> None:
        lease, holder, root = await prepare(cluster, auth=auth)
        resume = await stall(cluster, cluster.hosts, root)
        for _ in range(2 * TTL):
            for host in cluster.hosts:
                assert await renew(host, lease, holder) == TTL
                assert await renew(host, 404, holder) == 0
            await asyncio.sleep(1)
        resume()
        assert (await cluster[0].call("range", t.RangeRequest(b"a"), holder)).count == 1

    run_scenario(work, 1, size=size)


@scenario(1, 2, 3)
async def test_keep_alives_succeed_across_a_leader_change_during_a_long_command(
    cluster: Cluster,
) -> None:
    lease, holder, root = await prepare(cluster, auth=True)
    leader, (successor, _) = await cluster.wait_leader(), await cluster.followers()
    resume = await stall(cluster, cluster.hosts, root)
    leader.run(leader.node.driver.step, TransferLeader(NodeId(successor.member_id)))
    await cluster.wait_leader(other_than=leader)
    assert [await renew(host, lease, holder) for host in cluster.hosts] == [TTL] * 3
    resume()


@scenario(1, 2, 3)
async def test_keep_alive_does_not_overtake_a_committed_revocation(cluster: Cluster) -> None:
    lease, caller, _ = await prepare(cluster, auth=False)
    leader, (follower, _) = await cluster.wait_leader(), await cluster.followers()
    resume = await stall(cluster, [leader], caller)
    await follower.call("lease_revoke", t.LeaseRevokeRequest(lease))
    granted = (await follower.grant(TTL)).ID
    renewals = [
        host.begin("lease_keep_alive", t.LeaseKeepAliveRequest(each))
        for each in (lease, granted)
        for host in (leader, follower)
    ]
    await asyncio.sleep(0.5)
    resume()
    assert [(await renewal).TTL for renewal in renewals] == [0, 0, TTL, TTL]


@scenario(1, 2, 3)
async def test_keep_alive_does_not_overtake_a_revoked_permission(cluster: Cluster) -> None:
    lease, holder, root = await prepare(cluster, auth=True)
    leader, (follower, _) = await cluster.wait_leader(), await cluster.followers()
    resume = await stall(cluster, [leader], root)
    await follower.call("user_revoke_role", t.AuthUserRevokeRoleRequest("alice", "alice"), root)
    renewal = leader.begin("lease_keep_alive", t.LeaseKeepAliveRequest(lease), holder)
    await asyncio.sleep(0.5)
    resume()
    with pytest.raises(KvError) as caught:
        await renewal
    assert caught.value == ErrorKind.PERMISSION_DENIED.error()


@scenario(1, 2, 3)
async def test_lagging_follower_does_not_renew_with_a_revoked_token(cluster: Cluster) -> None:
    _, holder, root = await prepare(cluster, auth=True)
    leader, (follower, _) = await cluster.wait_leader(), await cluster.followers()
    keyless = (await leader.call("lease_grant", t.LeaseGrantRequest(60), holder)).ID
    resume = await stall(cluster, [follower], root)
    await leader.call("user_change_password", t.AuthUserChangePasswordRequest("alice", "new"), root)
    with pytest.raises(KvError) as caught:
        await renew(follower, keyless, holder)
    assert caught.value == ErrorKind.RIGHTS_UNKNOWN.error()
    resume()


@pytest.mark.parametrize(("user", "count"), [("alice", 1), ("bob", 0)])
def test_waiting_keep_alive_holds_its_lease(user: str, count: int) -> None:
    """The leader cannot confirm its leadership until after the deadline. Only alice may renew."""

    async def work(cluster: Cluster) -> None:
        lease, _, root = await prepare(cluster, auth=True)
        leader = await cluster.wait_leader()
        identity = Identity(user, leader.machine.auth.revision)
        results: list[Any] = []
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(leader.node.reads, "take_context", lambda: None)
            leader.run(
                leader.node.coordination.leases.keep_alive, lease, results.append, None, identity
            )
            await asyncio.sleep(2 * TTL)
        await cluster.wait(lambda: bool(results))
        assert results == [TTL * count]
        assert (await leader.call("range", t.RangeRequest(b"a"), root)).count == count
        await cluster.wait(lambda: not leader.machine.lessor.exists(t.LeaseId(lease)))

    run_scenario(work, 1)


@scenario(1, size=1)
async def test_renewal_that_reads_first_survives_a_long_command(cluster: Cluster) -> None:
    lease, caller, _ = await prepare(cluster, auth=False)
    resume = await stall(cluster, cluster.hosts, caller)
    read = cluster[0].begin("range", t.RangeRequest(b"a"))
    await asyncio.sleep(2 * TTL)
    resume()
    assert await renew(cluster[0], (await read).kvs[0].lease, caller) == TTL
    await cluster.wait(lambda: not cluster[0].machine.lessor.exists(t.LeaseId(lease)))


@pytest.mark.long
@pytest.mark.parametrize("slow", ["all", "leader", "follower"])
@pytest.mark.parametrize("path", ["/v1/services/web/1", "/v1/kv/services/web/1"])
def test_rest_registration_survives_a_command_longer_than_the_timeout(slow: str, path: str) -> None:
    async def work(cluster: Cluster) -> None:
        leader, (follower, _) = await cluster.wait_leader(), await cluster.followers()
        hosts = {"all": cluster.hosts, "leader": [leader], "follower": [follower]}[slow]
        client = RestClient(hosts[-1])
        register = partial(client, "PUT", f"{path}?ttl={TTL}s", b"10.0.0.7:80")
        created = await register()
        await cluster.wait_equal()
        cluster.loop.call_later(30, await stall(cluster, hosts, ANONYMOUS_CALLER))
        while (renewed := await register()).status != 200:
            assert renewed.status == 503
            await asyncio.sleep(TTL / 3)
        assert (renewed.status, renewed.headers["ETag"]) == (200, created.headers["ETag"])
        await asyncio.sleep(30 + 2 * TTL)
        assert (await client("GET", path)).status == 404

    run_scenario(work, 1)


@pytest.mark.parametrize(("user", "headers"), [("alice", {"If_None_Match": "*"}), ("bob", {})])
def test_waiting_put_that_will_be_rejected_renews_nothing(
    user: str, headers: dict[str, str]
) -> None:
    async def work(cluster: Cluster) -> None:
        _, holder, root = await prepare(cluster, auth=True)
        leader, (follower, _) = await cluster.wait_leader(), await cluster.followers()
        other = RestClient(follower, await log_in(leader, user))
        await RestClient(leader, holder)("PUT", f"/v1/kv/a?ttl={TTL}s", b"v")
        await cluster.wait_equal()
        resume = await stall(cluster, [follower], root)
        await other("PUT", f"/v1/kv/a?ttl={TTL}s", b"v", **headers)
        assert leader.machine.store.get(b"a") is None
        resume()

    run_scenario(work, 1)


@pytest.mark.long
@pytest.mark.parametrize("seconds", [3, 7.5, 30])
def test_client_that_renews_with_new_leases_survives_a_long_command(seconds: float) -> None:
    async def work(cluster: Cluster) -> None:
        _, caller, _ = await prepare(cluster, auth=False)
        host = cluster[0]
        cluster.loop.call_later(seconds, await stall(cluster, cluster.hosts, caller))
        until = cluster.loop.now + 2 * seconds + 2 * TTL
        while cluster.loop.now < until:
            await asyncio.sleep(TTL / 3)
            with suppress(KvError):
                await host.call("put", t.PutRequest(b"a", b"v", (await host.grant(TTL)).ID))
        assert (await host.call("range", t.RangeRequest(b"a"))).kvs[0].create_revision == 2

    run_scenario(work, 1)


def test_mass_expiry_needs_no_ticks_and_lets_writes_through(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(lease_manager, "EXPIRED_MAX", 2)

    async def work(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        for grant in [leader.begin("lease_grant", t.LeaseGrantRequest(TTL)) for _ in range(100)]:
            await grant
        lessor = leader.machine.lessor
        await cluster.wait(lambda: len(lessor) < 100)
        began, before = cluster.loop.now, len(lessor)
        await leader.put(b"k", b"v")
        assert before - len(lessor) <= 2 * 2 * lease_manager.EXPIRIES_PER_TICK
        await cluster.wait(lambda: not lessor)
        # With commands only at ticks, this would take 1.7 virtual seconds.
        assert cluster.loop.now - began < 1

    run_scenario(work, 1)


def test_slow_commits_put_more_expiries_in_flight(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease_manager, "EXPIRED_MAX", 1)

    async def work(cluster: Cluster) -> None:
        host = cluster[0]
        for grant in [host.begin("lease_grant", t.LeaseGrantRequest(TTL)) for _ in range(20)]:
            await grant
        host.disk_seconds = (2.0, 2.0)
        await cluster.wait(lambda: host.node.coordination.leases.expired_total > 0)
        await asyncio.sleep(1)
        assert host.node.coordination.leases.expired_total == lease_manager.EXPIRIES_IN_FLIGHT_MAX
        host.disk_seconds = (0.001, 0.001)
        await cluster.wait(lambda: not host.machine.lessor)

    run_scenario(work, 1, size=1)
