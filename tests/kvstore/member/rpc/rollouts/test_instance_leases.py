"""The cluster's own delay keeps the leases of instances for a bounded time, and no others."""

import asyncio
from collections.abc import Awaitable, Callable
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.member.rpc.records.rollouts import report_key
from tests.kvstore.member.rpc.rollouts.restarts import gets_turn, send
from tests.kvstore.member.rpc.rollouts.support import ID, upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario

TTL = 10
KEY = b"services/shop/a"

type Disturbance = Callable[[Cluster], Awaitable[None]]


async def leased(host: Host, *keys: bytes) -> int:
    """Return a new lease with some keys, in which ``ID`` stands for that of the lease."""
    lease: int = (await host.grant(TTL)).ID
    for key in keys:
        await host.put(key.replace(b"ID", b"%x" % lease), b"a:1", lease=lease)
    return lease


def report_lease(host: Host, name: str) -> int:
    record = host.machine.store.get(report_key("", t.Reporter([b"shop/"], name, "s")))
    assert record is not None
    return record.lease


async def lifetime(cluster: Cluster, host: Host, lease: int) -> float:
    began = cluster.loop.now
    await cluster.wait(lambda: not host.machine.lessor.exists(t.LeaseId(lease)), 60)
    return cluster.loop.now - began


async def delay(host: Host, seconds: float, by: Callable[[float], float] = lambda _: 1.5) -> None:
    """Make a member's clients wait for some time, by a function of the time that has passed."""
    began = asyncio.get_running_loop().time()
    intake = host.node.replication.overload.intake
    with mock.patch.object(type(intake), "delay_seconds", autospec=True) as delay_seconds:
        delay_seconds.side_effect = lambda own, now: by(now - began) if own is intake else 0.0
        await asyncio.sleep(seconds)


async def idle(_: Cluster) -> None:
    pass


async def mild_delay(cluster: Cluster) -> None:
    await delay((await cluster.followers())[0], 30, lambda _: 0.5)


async def lasting_delay_of_a_follower(cluster: Cluster) -> None:
    await delay((await cluster.followers())[0], 30)


async def brief_delay_of_the_leader(cluster: Cluster) -> None:
    await asyncio.sleep(3)
    await delay(await cluster.wait_leader(), 1)


async def delay_that_grows_once_the_lease_is_spared(cluster: Cluster) -> None:
    await delay((await cluster.followers())[0], 40, lambda seconds: max(1.5, seconds - 18))


async def frozen_follower(cluster: Cluster) -> None:
    await asyncio.sleep(5)
    (await cluster.followers())[0].pause(2)


async def killed_follower(cluster: Cluster) -> None:
    (await cluster.followers())[0].kill()


@pytest.mark.parametrize(
    ("disturb", "registration_seconds", "lock_seconds"),
    [
        (idle, 10, 10),
        (killed_follower, 10, 10),
        (mild_delay, 11.5, 11.5),
        (lasting_delay_of_a_follower, 22, 12.5),
        (delay_that_grows_once_the_lease_is_spared, 22, 12.5),
        (brief_delay_of_the_leader, 16, 10),
        (frozen_follower, 19, 10),
    ],
)
def test_dead_instance_leaves_within_25_seconds(
    disturb: Disturbance, registration_seconds: float, lock_seconds: float
) -> None:
    async def run(cluster: Cluster) -> None:
        leader = await upgraded(cluster)
        leases = [await leased(leader, key) for key in (KEY, b"locks/a/ID")]
        task = asyncio.ensure_future(disturb(cluster))
        seconds = await asyncio.gather(*(lifetime(cluster, leader, each) for each in leases))
        assert seconds == pytest.approx([registration_seconds, lock_seconds], abs=0.5)
        await task

    run_scenario(run, 1)


@scenario(size=1)
async def test_only_registrations_and_plain_reports_are_spared(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await send(host, "runs", ttl=TTL, service="shop")
    await send(host, "canary", ttl=TTL, rollout=ID)
    assert await gets_turn(host, "down", ttl=TTL)
    await send(host, "waits", "wanted", ttl=TTL)
    await send(host, "failing", "failing", ttl=TTL)
    names = ("runs", "canary", "down", "waits", "failing")
    leases = {name: report_lease(host, name) for name in names} | {
        "registration": await leased(host, KEY),
        "two registrations": await leased(host, b"services/shop/b", b"services/cart/b"),
        "with a lock": await leased(host, b"services/shop/c", b"locks/a/ID"),
        "with a key": await leased(host, b"services/shop/d", b"shop/all/x"),
        "lock among services": await leased(host, b"services/shop/ID"),
        "too many": await leased(host, *(b"services/many/%d" % each for each in range(65))),
        "empty": await leased(host),
    }
    await delay(host, 15)
    left = [name for name, lease in leases.items() if host.machine.lessor.exists(t.LeaseId(lease))]
    assert left == ["runs", "waits", "registration", "two registrations"]


@scenario()
async def test_spared_lease_is_renewed_through_any_member(cluster: Cluster) -> None:
    leader = await upgraded(cluster)
    lease = await leased(leader, KEY)
    for host in cluster.hosts:
        await delay(host, 20)
        assert (await host.call("lease_keep_alive", t.LeaseKeepAliveRequest(lease))).TTL == TTL
    assert await lifetime(cluster, leader, lease) == pytest.approx(12, abs=0.5)


@scenario(size=1)
async def test_spared_lease_ends_once_it_holds_a_lock(cluster: Cluster) -> None:
    lease = await leased(host := await upgraded(cluster), KEY)
    await delay(host, 14)
    await host.put(b"locks/a/%x" % lease, b"", lease=lease)
    assert await lifetime(cluster, host, lease) <= 1.2


@pytest.mark.parametrize("seconds_before", [6, 15])
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_instance_has_time_to_return_after_all_members_paused(
    seed: int, seconds_before: int
) -> None:
    async def run(cluster: Cluster) -> None:
        leader = await upgraded(cluster)
        live, dead = await leased(leader, KEY), await leased(leader, b"services/shop/dead")
        await delay(leader, seconds_before)
        for host in cluster.hosts:
            host.pause(12)
        await asyncio.sleep(12)
        # The clients return together.
        task = asyncio.create_task(delay(cluster[0], 30))
        await asyncio.sleep(17)
        assert (await leader.call("lease_keep_alive", t.LeaseKeepAliveRequest(live))).TTL == TTL
        assert 17 + await lifetime(cluster, leader, dead) <= 25
        await task

    run_scenario(run, seed)
