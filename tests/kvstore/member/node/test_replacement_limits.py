"""Members that must not be replaced, or not yet: healthy ones and those that the quorum needs."""

import asyncio
import random
from collections.abc import Sequence
from typing import Any

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import ConfigError, ErrorKind, KvError, RemovedError
from kvstore.member.node.auto_replace import NodeOpener
from kvstore.member.node.formatting import named
from kvstore.member.node.membership.data_loss import REQUEST_SECONDS_MAX
from kvstore.member.node.membership.reconfig_check import ChangeRequest, ReconfigCheck
from kvstore.member.node.membership.replacements import Replacements
from kvstore.member.node.node import Environment
from kvstore.member.node.startup.join import ClusterView
from kvstore.member.node.transport.interfaces import Introduction
from kvstore.store.commands import MembershipAction
from tests.support.cluster import Cluster
from tests.support.losses import (
    ALLOWED,
    REPLACED_SECONDS_MAX,
    SMALL,
    archived_directories,
    check_replaced,
    damage_tail,
    is_recovered,
    lose,
    lose_directory,
    lose_log,
    voters,
    wait_recovered,
)
from tests.support.operator import HEALTHY_SECONDS
from tests.support.scenario import scenario
from tests.support.service_manager import ServiceManager
from tests.support.writer import check_kept, writers

# --- one at a time, and never below the quorum ----------------------------------------------------


@pytest.mark.long
@scenario(1, 2, 3, size=5, **ALLOWED, **SMALL)
async def test_two_lost_members_are_replaced_one_at_a_time(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    victims = (await cluster.followers())[:2]
    old_ids = [victim.member_id for victim in victims]
    most = 0
    async with writers(cluster, 2) as crew:
        await asyncio.sleep(1.0)
        managers = [await lose(victims[0], lose_directory), await lose(victims[1], damage_tail)]

        def replaced() -> bool:
            nonlocal most
            for host in cluster.up:
                listed = host.machine.roster.listed()
                most = max(most, sum(row.isLearner for row in listed))
                assert len(listed) == 5
                assert len(voters(host)) >= 4
            return is_recovered(cluster, 5)

        await cluster.wait(replaced, REPLACED_SECONDS_MAX)
    assert most == 1
    for victim, old_id, manager in zip(victims, old_ids, managers, strict=True):
        await check_replaced(cluster, victim, old_id, manager, crew)


@scenario(1, size=5, **ALLOWED, **SMALL)
async def test_second_replacement_waits_for_the_first_promotion(
    cluster: Cluster,
) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    one, other = (await cluster.followers())[:2]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ReconfigCheck, "_admit_promotion", _never_in_sync)
        first = await lose(one, lose_directory)
        await cluster.wait(lambda: one.up and one.node.ready.is_set())
        second = await lose(other, lose_directory)
        await cluster.wait(
            lambda: leader.node.coordination.lost_members.has_requested(other.known_id)
        )
        reconfig_check = leader.node.coordination.reconfig_check
        with pytest.raises(KvError, match=f"until member {one.member_id:x} .* is promoted"):
            reconfig_check.admit(ChangeRequest(MembershipAction.REPLACE, other.known_id, []))
    await wait_recovered(cluster, 5)
    for manager, host in ((first, one), (second, other)):
        await manager.end()
        await host.start()


def _never_in_sync(_reconfig_check: ReconfigCheck, _member: t.Member) -> None:
    raise ErrorKind.LEARNER_NOT_READY.error()


@scenario(1, 2, **ALLOWED)
async def test_member_with_an_archive_never_creates_a_cluster(
    cluster: Cluster,
) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    victim, other = await cluster.followers()
    leader = await cluster.wait_leader()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Replacements, "_next_request", lambda _: None)
        manager = await lose(victim, damage_tail)
        await cluster.wait(lambda: manager.ids)
        for host in (leader, other):
            host.crash()
        manager.crash()
        await cluster.wait(lambda: manager.lives == 2)
        await asyncio.sleep(10.0)
        assert victim.opens
        assert not victim.up
        for host in (leader, other):
            await host.start()
    await wait_recovered(cluster)
    assert archived_directories(victim) == ["member.damaged-1"]
    await manager.end()
    await victim.start()


@scenario(1, 2, **ALLOWED)
async def test_unstarted_learner_does_not_delay_a_replacement(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    victim = (await cluster.followers())[0]
    old_id = victim.member_id
    added = await leader.call(
        "member_add", t.MemberAddRequest(["http://never:2380"], isLearner=True)
    )
    manager = await lose(victim, lose_directory)
    await cluster.wait(lambda: is_recovered(cluster, 3), REPLACED_SECONDS_MAX)
    assert victim.member_id != old_id
    assert [row.ID for row in leader.machine.roster.listed() if row.isLearner] == [added.member.ID]
    await manager.end()
    await victim.start()


@pytest.mark.long
@scenario(1, 2, **ALLOWED)
async def test_lost_member_waits_for_a_quorum(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    victim, other = await cluster.followers()
    async with writers(cluster, 2) as crew:
        await asyncio.sleep(1.0)
        other.crash()
        manager = await lose(victim, lose_directory)
        await asyncio.sleep(30.0)
        (left,) = cluster.up
        assert victim.opens
        assert len(voters(left)) == 3
        assert not left.machine.roster.removed
        await other.start()
        await wait_recovered(cluster)
    await check_kept(cluster, crew)
    await manager.end()
    await victim.start()


@scenario(1, size=5, **ALLOWED)
async def test_replacement_waits_for_new_links_to_age(cluster: Cluster) -> None:
    """The remaining three of five must have been linked for five seconds."""
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    victim, one, other, _ = await cluster.followers()
    one.crash()
    other.crash()
    manager = await lose(victim, lose_directory)
    await asyncio.sleep(20.0)
    assert victim.opens
    await one.start()
    began = cluster.loop.now
    await cluster.wait(lambda: any(host.machine.roster.removed for host in cluster.up))
    assert cluster.loop.now - began >= 5.0
    await other.start()
    await wait_recovered(cluster, 5)
    assert leader.machine.roster.listed() == one.machine.roster.listed()
    await manager.end()
    await victim.start()


@scenario(1, 2, size=2, **ALLOWED)
async def test_two_member_cluster_cannot_replace_a_member(cluster: Cluster) -> None:
    victim = (await cluster.followers())[0]
    leader = await cluster.wait_leader()
    manager = await lose(victim, damage_tail if cluster.seed % 2 else lose_directory)
    await cluster.wait(lambda: manager.ends)
    error = manager.ends[0]
    assert isinstance(error, ConfigError)
    assert "cannot recover a cluster of 2: the remaining members are not a majority" in str(error)
    assert archived_directories(victim) == [], "nothing was changed"
    assert not leader.machine.roster.removed
    await manager.end()
    cluster.hosts.remove(victim)


@scenario(1, size=1, **ALLOWED)
async def test_single_member_cluster_cannot_replace_its_member(cluster: Cluster) -> None:
    (only,) = cluster.hosts
    manager = await lose(only, damage_tail)
    await cluster.wait(lambda: manager.ends)
    assert "cannot recover a single-member cluster" in str(manager.ends[0])
    assert archived_directories(only) == [], "nothing was changed"
    await manager.end()


# --- rejected replacements ------------------------------------------------------------------------


@scenario(1, 2, **SMALL)
async def test_member_with_snapshots_but_no_log_never_creates_a_cluster(
    cluster: Cluster,
) -> None:
    """It would start a new log under its old ID."""
    await asyncio.sleep(HEALTHY_SECONDS)
    victim, *_ = await cluster.followers()
    async with writers(cluster, 2):
        await cluster.wait(lambda: victim.node.storage.snapshots.taken_total > 0)
    others = [host for host in cluster.hosts if host is not victim]
    for host in others:
        host.crash()
    manager = await lose(victim, lose_log)
    await cluster.wait(lambda: len(manager.ends) == 2)
    for error in manager.ends:
        assert "kvstore member replace" in str(error)
    assert manager.ids == [], "it never contacted its peers"
    await manager.end()
    cluster.hosts.remove(victim)
    for host in others:
        await host.start()


@scenario(1, 2)
async def test_without_the_flag_startup_fails_and_names_the_command(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    victim = (await cluster.followers())[0]
    manager = await lose(victim, damage_tail if cluster.seed % 2 else lose_directory)
    await cluster.wait(lambda: len(manager.ends) == 3)
    for error in manager.ends:
        assert "kvstore member replace" in str(error)
    assert manager.ids == [], "it never contacted its peers"
    assert archived_directories(victim) == []
    leader = await cluster.wait_leader()
    assert not leader.machine.roster.removed
    await manager.end()
    cluster.hosts.remove(victim)


@scenario(1, 2)
async def test_member_waits_for_an_operator_if_peers_lack_the_flag(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    victim = (await cluster.followers())[0]
    old_id = victim.member_id
    victim.config = msgspec.structs.replace(victim.config, replace_damaged_member=True)
    manager = await lose(victim, damage_tail)
    await asyncio.sleep(30.0)
    assert victim.opens
    leader = await cluster.wait_leader()
    assert not leader.machine.roster.removed
    # These are the steps of kvstore member replace.
    await leader.call("member_remove", t.MemberRemoveRequest(old_id))
    await asyncio.sleep(5.0)
    urls = list(victim.config.initial_advertise_peer_urls)
    await leader.call("member_add", t.MemberAddRequest(urls, isLearner=True))
    await cluster.wait(lambda: victim.up and victim.node.ready.is_set())
    await asyncio.sleep(30.0)
    assert victim.node.view.is_learner, "an operator's learner is promoted by the operator"
    await leader.call("member_promote", t.MemberPromoteRequest(victim.member_id))
    await wait_recovered(cluster)
    await manager.end()
    await victim.start()


@scenario(1, 2, **ALLOWED)
async def test_member_linked_with_any_peer_is_not_replaced(cluster: Cluster) -> None:
    """This holds even if the leader receives a replacement request for it."""
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    victim, other = await cluster.followers()
    lost = Introduction(log_id=victim.node.coordination.peer_handler.log_id, replace_me=True)

    def request_replacement() -> None:
        leader.run(leader.node.coordination.peer_handler.on_lost, victim.member_id, lost)

    for _ in range(10):
        request_replacement()
        await asyncio.sleep(1.0)
    assert "it is alive" in leader.node.coordination.lost_members._last_logged
    cluster.wire.cut(leader.member_id, victim.member_id)
    cluster.wire.cut(victim.member_id, leader.member_id)
    await cluster.wait(lambda: not leader.node.network.is_up(victim.member_id))
    for _ in range(20):
        if leader.leads:
            request_replacement()
        await asyncio.sleep(0.5)
    peer = named(leader.machine.roster, other.member_id)
    assert f"{peer} is connected to it" in leader.node.coordination.lost_members._last_logged
    cluster.wire.heal()
    await cluster.wait_equal()
    assert not leader.machine.roster.removed


@scenario(1, **ALLOWED)
async def test_member_that_lost_another_members_log_is_not_replaced(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    victim = (await cluster.followers())[0]
    victim.crash()
    await cluster.wait(lambda: not leader.node.network.is_up(victim.known_id))
    stranger = Introduction(log_id=12345, replace_me=True)
    leader.run(leader.node.coordination.peer_handler.on_lost, victim.known_id, stranger)
    assert not leader.node.coordination.lost_members.has_requested(victim.known_id)
    assert "the lost log was not its own" in leader.node.coordination.lost_members._last_logged
    await victim.start()
    await cluster.wait_equal()


@scenario(1, **ALLOWED)
async def test_returning_member_cancels_its_replacement(cluster: Cluster) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Replacements, "_next_request", lambda _: None)
        leader = await cluster.wait_leader()
        victim = (await cluster.followers())[0]
        lost = Introduction(replace_me=True)
        victim.crash()
        await cluster.wait(lambda: not leader.node.network.is_up(victim.known_id))
        leader.run(leader.node.coordination.peer_handler.on_lost, victim.known_id, lost)
        assert leader.node.coordination.lost_members.has_requested(victim.known_id)
        await victim.start()
        await cluster.wait(lambda: leader.node.network.is_up(victim.member_id))
        assert not leader.node.coordination.lost_members.has_requested(victim.known_id)
        victim.crash()
        await cluster.wait(lambda: not leader.node.network.is_up(victim.known_id))
        leader.run(leader.node.coordination.peer_handler.on_lost, victim.known_id, lost)
        await asyncio.sleep(REQUEST_SECONDS_MAX + 1.0)
        assert not leader.node.coordination.lost_members.has_requested(victim.known_id)
    await victim.start()
    await cluster.wait_equal()


@scenario(1, **ALLOWED)
async def test_lost_member_that_was_removed_exits(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    victim = (await cluster.followers())[0]
    leader = await cluster.wait_leader()
    manager = await lose(victim, damage_tail)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Replacements, "_next_request", lambda _: None)
        await cluster.wait(lambda: manager.ids)
        await leader.call("member_remove", t.MemberRemoveRequest(victim.known_id))
        await cluster.wait(lambda: manager.ends)
    assert "kvstore member add" in str(manager.ends[0])
    await manager.end()
    cluster.hosts.remove(victim)


@scenario(1, **ALLOWED)
async def test_member_does_not_take_an_entry_added_for_another_machine(
    cluster: Cluster,
) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    victim = (await cluster.followers())[0]
    manager = await lose(victim, lambda _: None)
    await cluster.wait(lambda: victim.up and victim.node.ready.is_set())
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    await leader.call("member_remove", t.MemberRemoveRequest(victim.member_id))
    urls = list(victim.config.initial_advertise_peer_urls)
    added = await leader.call("member_add", t.MemberAddRequest(urls, isLearner=True))
    await cluster.wait(lambda: len(manager.ends) >= 2)
    assert all(isinstance(end, RemovedError) for end in manager.ends)
    assert added.member.ID not in manager.ids
    await manager.end()
    cluster.hosts.remove(victim)


@scenario(1, **ALLOWED)
async def test_replaced_member_queries_the_current_members(
    cluster: Cluster,
) -> None:
    """All members in its flags have moved since it started."""
    await asyncio.sleep(HEALTHY_SECONDS)
    victim = (await cluster.followers())[0]
    own = victim.config.initial_advertise_peer_urls
    here, moved = t.Member(77, victim.config.name, own, (), True), ("http://elsewhere:2380",)
    now = ClusterView(
        cluster_id=victim.node.cluster_id,
        version=99,
        founders=(),
        members=(t.Member(99, "new", moved, ("http://elsewhere:2379",)), here),
        started=(99,),
        removed=(victim.member_id,),
        successors=((77, victim.member_id),),
    )

    async def ask(urls: Sequence[str]) -> list[ClusterView]:
        return [now] if moved[0] in urls else []

    async def skip_archive() -> None:
        """Skip archiving, because the old node still uses the directory in this test."""

    environment = Environment(victim.disk, lambda _: victim.node.network, random.Random(1))
    opening = NodeOpener(victim.config, environment, ask)
    members = victim.machine.roster.members
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(opening, "_new_node", lambda identity: identity)
        patch.setattr(opening, "_archive", skip_archive)
        opening._node, opening._member_id = victim.node, victim.member_id
        with pytest.raises(RemovedError):
            await opening.open(RemovedError("planted"))
        members[t.MemberId(99)] = now.members[0]
        opening._node = victim.node
        result: Any = await opening.open(RemovedError("planted"))
    del members[t.MemberId(99)]
    assert result.member_id == 77


@scenario(1, **ALLOWED)
async def test_another_members_corrupt_directory_is_left_unchanged(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    victim, other = await cluster.followers()
    await other.stop()
    damage_tail(other)
    await victim.stop()
    victim.disk, other.disk = other.disk, victim.disk
    manager = ServiceManager(victim)
    await cluster.wait(lambda: manager.ends)
    assert f"belongs to member {other.known_id:x} of cluster" in str(manager.ends[0])
    assert archived_directories(victim) == [], "nothing was changed"
    await manager.end()
    victim.disk, other.disk = other.disk, victim.disk
    await victim.start()
    manager = ServiceManager(other)
    await wait_recovered(cluster)
    await manager.end()
    await other.start()
