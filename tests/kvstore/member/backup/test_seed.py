"""One member restores a backup, and the others join it."""

import asyncio
import itertools
import random
from contextlib import suppress

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import ConfigError, KvError
from kvstore.member.backup import seed
from kvstore.member.backup.file import read_backup
from kvstore.member.backup.quorum_recovery import examine, recover_state
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.startup.join import find_own_at_seed
from kvstore.member.node.storage.archive import former_clusters
from kvstore.types import Member
from tests.kvstore.member.backup.support import (
    BACKUP,
    DATA,
    all_kept,
    backup,
    copy_of,
    crash,
    lose_all,
    put,
)
from tests.kvstore.member.node.sample_state import populate
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.losses import lose_directory
from tests.support.memory_disk import MemoryDisk, PowerCutError
from tests.support.scenario import scenario
from tests.support.service_manager import ServiceManager
from tests.support.virtual_loop import VirtualLoop, run_virtual

ELECTIONS_SECONDS = 10.0
SEED_URL = "http://m0:2380"


def restore(host: Host, blob: bytes) -> None:
    source = MemoryDisk()
    put(source, blob)
    state = read_backup(source, BACKUP)
    seed.restore_seed(host.disk, state, host.config, host.cluster.rng, bump_revision=0)


def join(*hosts: Host) -> None:
    for host in hosts:
        seed.prepare_to_join(host.disk, DATA, SEED_URL)


async def wait_ready(cluster: Cluster) -> None:
    await cluster.wait(lambda: all(it.up and it.node.ready.is_set() for it in cluster.hosts))
    await cluster.wait_equal()


@pytest.mark.parametrize("is_automatic", [False, True])
@pytest.mark.parametrize("order", [(0, 1, 2), (1, 0, 2), (2, 1, 0)], ids=str)
def test_members_start_in_any_order(order: tuple[int, ...], *, is_automatic: bool) -> None:
    async def work(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, order[0], replace_damaged_member=is_automatic)
        await cluster.start()
        await populate(cluster)
        await cluster.wait_equal()
        before, blob = all_kept(cluster[0]), await backup(cluster[0])
        crash(cluster)
        cluster[1].disk.rename(f"{DATA}/member", f"{DATA}/member.damaged-1")
        lose_directory(cluster[2])
        restore(cluster[0], blob)
        join(cluster[1], cluster[2])
        managers = []
        for number in order:
            managers.append(ServiceManager(cluster[number]))
            await asyncio.sleep(3.0)
        await wait_ready(cluster)
        assert [all_kept(host) for host in cluster.hosts] == [before] * 3
        assert [(each.ends, len(each.ids)) for each in managers] == [([], 1)] * 3
        assert cluster[1].disk.list(DATA) == ["before-restore-1", "member"]
        for manager in managers:
            await manager.end()

    run_virtual(work, seconds_max=600.0)


@scenario(1, 2, 3)
async def test_joined_members_elect_no_leader_until_they_have_the_data(cluster: Cluster) -> None:
    await cluster[0].put(b"k", b"v")
    first, *others = cluster.hosts
    restore(first, await lose_all(cluster))
    join(*others)
    await first.start()
    await asyncio.gather(*(host.start() for host in others))
    first.crash()
    await asyncio.sleep(ELECTIONS_SECONDS)
    assert cluster.leader() is None
    with pytest.raises(KvError):
        await others[0].get(b"k", serializable=True)
    await cluster.start()
    await first.put(b"later", b"v")
    crash(cluster)
    for host in others:
        await host.start()
    leader = await cluster.wait_leader()
    assert [await leader.get(key) for key in (b"k", b"later")] == [b"v", b"v"]


@scenario(1)
async def test_seeds_of_the_same_backup_and_old_members_form_no_cluster(cluster: Cluster) -> None:
    blob = await backup(cluster[0])
    crash(cluster)
    restore(cluster[0], blob)
    restore(cluster[1], blob)
    for host in cluster.hosts:
        await host.start()
    await asyncio.sleep(ELECTIONS_SECONDS)
    assert cluster.leader() is None
    assert len({host.node.identity.cluster_id for host in cluster.hosts}) == 3


@scenario(1, replace_damaged_member=True)
async def test_member_joins_neither_the_old_cluster_nor_an_empty_one(cluster: Cluster) -> None:
    *others, last = cluster.hosts
    await last.stop()
    join(last)
    manager = ServiceManager(last)
    await asyncio.sleep(ELECTIONS_SECONDS)
    crash(cluster)
    for host in others:
        lose_directory(host)
        host.config = msgspec.structs.replace(host.config, initial_cluster_token="empty")
        await host.start()
    await asyncio.sleep(ELECTIONS_SECONDS)
    assert (manager.ids, manager.ends) == ([], [])
    await manager.end()


@scenario(1, replace_damaged_member=True)
async def test_members_that_await_replacement_notice_the_restore(cluster: Cluster) -> None:
    await cluster[0].put(b"k", b"v")
    blob = await backup(cluster[0])
    crash(cluster)
    for host in cluster.hosts:
        host.disk.rename(f"{DATA}/member", f"{DATA}/member.damaged-1")
    managers = [ServiceManager(host) for host in cluster.hosts]
    await asyncio.sleep(1.0)
    restore(cluster[0], blob)
    join(cluster[1], cluster[2])
    await wait_ready(cluster)
    assert await cluster[2].get(b"k") == b"v"
    for manager in managers:
        await manager.end()


@scenario(1, size=1)
async def test_power_cut_keeps_the_old_data_and_founds_no_cluster(cluster: Cluster) -> None:
    (host,) = cluster.hosts
    await host.put(b"k", b"v")
    blob = await backup(host)
    await host.put(b"later", b"v")
    crash(cluster)
    original = host.disk
    for command in (lambda: restore(host, blob), lambda: join(host)):
        for steps in itertools.count(1):
            host.disk = disk = copy_of(original)
            disk.steps_left, is_finished = steps, False
            with suppress(PowerCutError):
                command()
                is_finished = True
            disk.crash(random.Random(steps))
            if "join" not in disk.list(f"{DATA}/cluster-exists"):
                with suppress(ConfigError):
                    await host.start()
                    assert await host.get(b"k") == b"v"
            crash(cluster)
            command()
            old = examine(disk, f"{DATA}/{former_clusters(disk, DATA)[0]}")
            assert recover_state(disk, old).machine.store.key_count == 2
            if is_finished:
                break
        assert steps > 5, "too few steps were tested"


@given(st.lists(st.tuples(st.integers(1, 10**7), st.integers(0, 90_000), st.integers(0))))
def test_revisions_rise_whichever_backup_is_restored(runs: list[tuple[int, int, int]]) -> None:
    now, revision, backups = seed.EPOCH_SECONDS + 86_400, 1, [1]
    for seconds, writes_per_second, choice in runs:
        now += seconds
        backups.append(revision + seconds * writes_per_second)
        revision = seed.next_revision(backups[choice % len(backups)], now)
        assert revision > max(backups)


def test_revision_clock_is_the_same_in_every_release() -> None:
    assert seed.clock_revision(1_800_000_000) == 6_431_040_000_000


def test_voters_come_from_the_backup_unless_the_member_has_moved() -> None:
    config = ServerConfig(name="a", initial_cluster={"a": ("http://a:1",), "b": ("http://b:1",)})
    others = [Member(2, "c", ("http://c:1",)), Member(3, "d", ("http://d:1",), isLearner=True)]
    same = seed.with_former_voters(config, [Member(1, "a", ("http://a:1",)), *others])
    assert sorted(same.initial_cluster) == ["a", "c"]
    assert seed.with_former_voters(config, [Member(1, "a", ("http://old:1",)), *others]) is config


def test_member_that_would_join_itself_names_the_mistake() -> None:
    config = ServerConfig(name="m0", initial_cluster={"m0": (SEED_URL,)})
    with pytest.raises(ConfigError, match="this member's own peer URL"):
        find_own_at_seed(config, SEED_URL, [])
