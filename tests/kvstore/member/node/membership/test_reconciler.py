"""Membership changes while the cluster is serving."""

import asyncio
import logging
import random

import pytest

from kvstore.member.node.membership.peer_set import ISOLATED_SECONDS
from kvstore.types import MemberAddRequest, MemberRemoveRequest
from tests.support.cluster import Cluster
from tests.support.operator import HEALTHY_SECONDS, Operator
from tests.support.scenario import scenario


async def replace_founders(cluster: Cluster, operator: Operator) -> None:
    """Grow from three members to five, then remove the three initial ones."""
    originals = list(cluster.hosts)
    for _ in range(2):
        new = cluster.new_host()
        await operator.add(new, learner=True)
        await operator.promote(new)
    assert len(await operator.members()) == 5
    for original in originals[:2]:
        await operator.remove(original)
    new = cluster.new_host()
    await operator.add(new, learner=True)
    await operator.promote(new)
    await operator.remove(originals[2])
    assert len(await operator.members()) == 3


@pytest.mark.long
@scenario(1)
async def test_all_members_are_replaced_despite_leader_crashes(
    cluster: Cluster,
) -> None:
    rng = random.Random(cluster.seed)
    killed = 0

    async def kill_the_leader() -> None:
        nonlocal killed
        await asyncio.sleep(rng.uniform(0.0, 0.4))
        leader = cluster.leader()
        if leader is None:
            leader = await cluster.wait_leader()
        leader.crash()
        killed += 1
        await asyncio.sleep(rng.uniform(0.0, 3.0))
        if leader in cluster.hosts:
            await leader.start()
            # Members that were just partitioned count as unhealthy for a while.
            await asyncio.sleep(HEALTHY_SECONDS)

    await asyncio.sleep(HEALTHY_SECONDS)
    await cluster[0].put(b"k", b"v")
    await replace_founders(cluster, Operator(cluster, kill_the_leader))
    assert killed == 9
    for host in cluster.hosts:
        if not host.up:
            await host.start()
    await cluster.wait_equal()
    assert await cluster[0].get(b"k") == b"v"
    assert cluster[0].node.driver.raft.configuration.voters == tuple(
        sorted(host.member_id for host in cluster.hosts)
    )


@scenario(1)
async def test_all_members_restart_after_membership_changes(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    await replace_founders(cluster, Operator(cluster))
    await cluster[0].put(b"k", b"v")
    for host in cluster.hosts:
        host.crash()
    for host in cluster.hosts:
        await host.start()
    await cluster.wait_leader()
    assert await cluster[1].get(b"k") == b"v"
    await cluster.wait_equal()


@scenario(1, 2)
async def test_member_removed_before_linking_finds_out_without_initial_members(
    cluster: Cluster,
) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    await replace_founders(cluster, Operator(cluster))
    leader = await cluster.wait_leader()
    late = cluster.new_host()
    urls = list(late.config.initial_advertise_peer_urls)
    added = (await leader.call("member_add", MemberAddRequest(urls, isLearner=True))).member.ID
    cluster.wire.isolate(added)
    await late.join()
    await leader.call("member_remove", MemberRemoveRequest(added))
    # Its contacts survive a restart.
    late.crash()
    await late.start()
    await asyncio.sleep(HEALTHY_SECONDS)
    assert late.up
    assert not late.machine.applied_index
    cluster.wire.heal()
    await cluster.retire(late)


@pytest.mark.long
@scenario(1)
async def test_isolated_joining_member_logs_a_warning(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    late = cluster.new_host()
    urls = list(late.config.initial_advertise_peer_urls)
    added = (await leader.call("member_add", MemberAddRequest(urls, isLearner=True))).member.ID
    cluster.wire.isolate(added)
    messages: list[str] = []
    watch = logging.Handler()
    watch.emit = lambda record: messages.append(record.getMessage())  # type: ignore[method-assign]
    log = logging.getLogger("kvstore.members")
    log.addHandler(watch)
    try:
        await late.join()
        await asyncio.sleep(3 * ISOLATED_SECONDS)
    finally:
        log.removeHandler(watch)
    warnings = [message for message in messages if "no member known at join time" in message]
    assert len(warnings) == 2
    assert "http://m0:2380" in warnings[0]
    cluster.wire.heal()
    await cluster.wait(lambda: late.machine.applied_index)
