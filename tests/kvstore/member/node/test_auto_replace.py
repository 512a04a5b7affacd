"""Automatic replacement of a member that lost its data, under interruptions."""

import asyncio
import random
from collections.abc import Callable

import pytest

from kvstore.errors import DivergedError, ErrorKind, RemovedError
from kvstore.member import metrics
from kvstore.member.node.membership.reconfig_check import ReconfigCheck
from kvstore.types import Member, PutRequest
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.losses import (
    ALLOWED,
    LOSSES,
    REPLACED_SECONDS_MAX,
    SMALL,
    Loss,
    archived_directories,
    check_replaced,
    damage_tail,
    lose,
    lose_directory,
    wait_recovered,
)
from tests.support.memory_disk import MemoryDisk
from tests.support.operator import HEALTHY_SECONDS, Disturbance
from tests.support.scenario import scenario
from tests.support.service_manager import ServiceManager
from tests.support.writer import writers


async def lose_and_be_replaced(cluster: Cluster, loss: Loss) -> Host:
    await asyncio.sleep(HEALTHY_SECONDS)
    victim = [*await cluster.followers(), await cluster.wait_leader()][cluster.seed % 3]
    old_id = victim.member_id
    async with writers(cluster, 2) as crew:
        await asyncio.sleep(2.0)
        manager = await lose(victim, loss)
        await wait_recovered(cluster)
    assert manager.lives == 1
    assert manager.ids == [old_id, victim.member_id]
    await check_replaced(cluster, victim, old_id, manager, crew)
    return victim


@scenario(1, 2, 3, **ALLOWED, **SMALL)
async def test_member_that_lost_its_directory_is_replaced(cluster: Cluster) -> None:
    victim = await lose_and_be_replaced(cluster, lose_directory)
    assert archived_directories(victim) == []


@scenario(1, 2, 3, **ALLOWED, **SMALL)
async def test_diverged_member_is_replaced(cluster: Cluster) -> None:
    """The node stops and continues under a new ID in the same process."""
    await asyncio.sleep(HEALTHY_SECONDS)
    victim = [*await cluster.followers(), await cluster.wait_leader()][cluster.seed % 3]
    old_id = victim.member_id
    manager = await lose(victim, lambda _: None)
    await cluster.wait(lambda: victim.up and victim.node.ready.is_set())
    victim.machine._put(PutRequest(b"planted", b"unlogged"))
    async with writers(cluster, 2) as crew:
        await cluster.wait(lambda: manager.ends, REPLACED_SECONDS_MAX)
        await wait_recovered(cluster)
    assert manager.lives == 1
    (end,) = manager.ends
    assert isinstance(end, DivergedError)
    assert archived_directories(victim) == ["member.damaged-1"]
    await check_replaced(cluster, victim, old_id, manager, crew)


# --- interruptions --------------------------------------------------------------------------------


class Progress:
    """Observes the stage of a replacement from outside."""

    def __init__(self, cluster: Cluster, victim: Host) -> None:
        self._cluster = cluster
        self._victim = victim

    def stage(self) -> str:
        victim = self._victim
        rosters = [host.machine.roster for host in self._cluster.up if host is not victim]
        if not any(roster.removed for roster in rosters):
            return "waiting" if victim.opens else "lost"
        if not any(roster.successors for roster in rosters):
            return "voting"
        if not victim.up:
            return "replaced"
        return "published" if victim.node.ready.is_set() else "joining"


async def disturb_each_stage(progress: Progress, disturb: Disturbance) -> list[str]:
    """Disturb the cluster once in each stage."""
    seen: list[str] = []
    while "voting" not in seen:
        stage = progress.stage()
        if stage not in seen:
            seen.append(stage)
            await disturb()
        await asyncio.sleep(0.01)
    return seen


async def be_replaced_though(
    cluster: Cluster, loss: Loss, new_disturbance: Callable[[Host, ServiceManager], Disturbance]
) -> list[str]:
    await asyncio.sleep(HEALTHY_SECONDS)
    victim = (await cluster.followers())[cluster.seed % 2]
    old_id = victim.member_id
    async with writers(cluster, 2) as crew:
        await asyncio.sleep(1.0)
        manager = await lose(victim, loss)
        progress = Progress(cluster, victim)
        stages = await disturb_each_stage(progress, new_disturbance(victim, manager))
        await wait_recovered(cluster)
    await check_replaced(cluster, victim, old_id, manager, crew)
    return stages


@pytest.mark.long
@scenario(1, 2, 3, 4, **ALLOWED, **SMALL)
async def test_replacement_survives_a_leader_crash_at_every_step(cluster: Cluster) -> None:
    rng = random.Random(cluster.seed)
    killed = 0

    def new_disturbance(victim: Host, _: ServiceManager) -> Disturbance:
        async def kill_the_leader() -> None:
            nonlocal killed
            await asyncio.sleep(rng.uniform(0.0, 0.5))
            leader = await cluster.wait_leader()
            if leader is victim:
                return
            leader.crash()
            killed += 1
            await asyncio.sleep(rng.uniform(0.0, 3.0))
            await leader.start()

        return kill_the_leader

    loss = list(LOSSES.values())[cluster.seed % 3]
    stages = await be_replaced_though(cluster, loss, new_disturbance)
    assert len(stages) >= 3
    assert killed >= 3


@pytest.mark.long
@scenario(2, 1, 3, 4, **ALLOWED, **SMALL)
async def test_replacement_survives_its_own_crash_at_every_step(cluster: Cluster) -> None:
    rng = random.Random(cluster.seed)

    def new_disturbance(_: Host, manager: ServiceManager) -> Disturbance:
        async def kill_the_process() -> None:
            await asyncio.sleep(rng.uniform(0.0, 0.2))
            manager.crash()

        return kill_the_process

    loss = list(LOSSES.values())[cluster.seed % 3]
    stages = await be_replaced_though(cluster, loss, new_disturbance)
    assert len(stages) >= 4


# --- repeated losses ------------------------------------------------------------------------------


@scenario(1, 2, **ALLOWED, **SMALL)
async def test_repeated_replacement_deletes_the_oldest_archive(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    victim = (await cluster.followers())[0]
    for times in range(1, 5):
        old_id = victim.member_id
        manager = await lose(victim, damage_tail)
        await wait_recovered(cluster)
        assert victim.member_id != old_id
        await manager.end()
        await victim.start()
        await wait_recovered(cluster)
        newest = [f"member.damaged-{n}" for n in range(max(1, times - 1), times + 1)]
        assert archived_directories(victim) == newest
    assert len(cluster[0].machine.roster.removed) == 4


@scenario(1, 2, 3, **ALLOWED, **SMALL)
async def test_member_lost_again_before_promotion_is_replaced_again(
    cluster: Cluster,
) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    victim = (await cluster.followers())[0]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ReconfigCheck, "_admit_promotion", _never_in_sync)
        manager = await lose(victim, damage_tail)
        await cluster.wait(lambda: victim.up and victim.node.ready.is_set(), 60.0)
        second = victim.member_id
        await manager.end()
        victim.disk = MemoryDisk()
        manager = ServiceManager(victim)
        await cluster.wait(lambda: victim.up and victim.node.ready.is_set(), 60.0)
        assert victim.member_id != second
        leader = await cluster.wait_leader()
        assert list(leader.machine.roster.successors) == [victim.member_id]
        assert [replacing(host) for host in cluster.hosts] == [1, 1, 1]
    await wait_recovered(cluster)
    assert [replacing(host) for host in cluster.hosts] == [0, 0, 0]
    await manager.end()
    await victim.start()


def replacing(host: Host) -> float:
    """Return the value of the replacement gauge."""
    page = metrics.of_node(host.node).render()
    return float(page.partition(b"\nkvstore_members_replacing ")[2].split()[0])


def _never_in_sync(_reconfig_check: ReconfigCheck, _member: Member) -> None:
    raise ErrorKind.LEARNER_NOT_READY.error()


@scenario(1, 2, 3, **ALLOWED)
async def test_member_that_started_empty_and_alone_is_replaced(
    cluster: Cluster,
) -> None:
    """It tries to create its cluster again, but no peer links with it."""
    await asyncio.sleep(HEALTHY_SECONDS)
    victim, other = await cluster.followers()
    leader = await cluster.wait_leader()
    old_id = victim.member_id
    for host in (other, leader):
        host.crash()
    manager = await lose(victim, lose_directory)
    await cluster.wait(lambda: victim.up)
    assert victim.member_id == old_id
    assert victim.node.coordination.peer_handler.is_blank()
    for host in (other, leader):
        await host.start()
    await wait_recovered(cluster)
    assert victim.member_id != old_id
    assert any(isinstance(end, RemovedError) for end in manager.ends)
    await manager.end()
    await victim.start()
