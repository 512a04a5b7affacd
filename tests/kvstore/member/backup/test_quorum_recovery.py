"""Recovery from quorum loss, starting from the most up-to-date survivor."""

import random

import msgspec
import pytest

from kvstore.errors import ConfigError, DivergedError
from kvstore.member.backup.quorum_recovery import (
    examine,
    newest,
)
from kvstore.member.node.storage import quarantine
from tests.kvstore.member.backup.support import DATA, all_kept, copy_of, crash, recover
from tests.kvstore.member.node.sample_state import populate
from tests.support.cluster import Cluster
from tests.support.memory_disk import PowerCutError
from tests.support.operator import Operator
from tests.support.scenario import scenario


@scenario(1, 2)
async def test_survivor_keeps_all_writes_that_it_acknowledged(cluster: Cluster) -> None:
    """It continues alone, and its old directory is archived."""
    await populate(cluster)
    await cluster.wait_equal()
    before, revision = all_kept(cluster[1]), cluster[1].machine.store.revision
    crash(cluster)
    host = cluster[1]
    survivor = examine(host.disk, DATA)
    assert recover(host, survivor) == revision
    assert host.disk.list(DATA) == ["before-restore-1", "member"]
    await host.start()
    await cluster.wait(lambda: host.node.ready.is_set())
    assert all_kept(host) == before
    assert [member.name for member in host.machine.roster.listed()] == [host.config.name]
    assert host.machine.alarms == ()


@scenario(1, 2)
async def test_newest_survivor_is_chosen_and_accepts_new_members(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    late, other = await cluster.followers()
    await leader.put(b"k", b"early")
    late.crash()
    await leader.put(b"k", b"late")
    crash(cluster)
    survivors = {host: examine(host.disk, DATA) for host in (late, other)}
    assert newest(list(survivors.values())) is survivors[other]
    assert recover(other, survivors[other], bump_revision=1_000) == 1_003
    await other.start()
    await cluster.wait(lambda: other.node.ready.is_set())
    assert await other.get(b"k") == b"late"
    cluster.hosts[:] = [other]
    operator = Operator(cluster)
    for _ in range(2):
        new = cluster.new_host()
        await operator.add(new, learner=True)
        await operator.promote(new)
    await cluster.wait_equal()
    assert len(await operator.members()) == 3
    assert [await host.get(b"k") for host in cluster.hosts] == [b"late"] * 3


@scenario(1, size=1)
async def test_interrupted_recovery_can_be_repeated(cluster: Cluster) -> None:
    """The active directory is missing between the two renames."""
    (host,) = cluster.hosts
    await host.put(b"k", b"v")
    crash(cluster)
    host.disk.rename(f"{DATA}/member", f"{DATA}/member.damaged-1")
    host.disk.make_directory(f"{DATA}/member.restoring/wal")
    assert recover(host, examine(host.disk, DATA)) == 2
    await host.start()
    assert await host.get(b"k") == b"v"


@scenario(1, size=1)
async def test_power_cut_at_any_step_of_recovery_loses_nothing(cluster: Cluster) -> None:
    (host,) = cluster.hosts
    await host.put(b"k", b"v")
    crash(cluster)
    left = host.disk
    steps = 0
    is_finished = False
    while not is_finished:
        steps += 1
        host.disk = copy_of(left)
        host.disk.steps_left = steps
        try:
            recover(host, examine(host.disk, DATA))
            is_finished = True
        except PowerCutError:
            pass
        host.disk.crash(random.Random(steps))
        host.disk.steps_left = None
        assert recover(host, examine(host.disk, DATA)) == 2
    assert steps > 10, "too few steps were tested"
    await host.start()
    assert await host.get(b"k") == b"v"


@scenario(1, size=1)
async def test_directory_without_a_valid_member_is_rejected(cluster: Cluster) -> None:
    (host,) = cluster.hosts
    await host.put(b"k", b"v")
    crash(cluster)
    with pytest.raises(ConfigError, match="/nowhere contains no log"):
        examine(host.disk, "/nowhere")
    survivor = examine(host.disk, DATA)
    metadata = msgspec.structs.replace(survivor.recovered.metadata, cluster_id=1)
    recovered = msgspec.structs.replace(survivor.recovered, metadata=metadata)
    stranger = msgspec.structs.replace(survivor, recovered=recovered)
    with pytest.raises(ConfigError, match="belong to different clusters"):
        newest([survivor, stranger])
    quarantine.write_marker(host.disk, f"{DATA}/member", "it differs")
    with pytest.raises(DivergedError, match="it differs"):
        examine(host.disk, DATA)
