"""A member that has learned that its cluster exists never founds one."""

import asyncio
import itertools
from collections.abc import Sequence
from contextlib import suppress

import msgspec
import pytest

from kvstore.errors import ConfigError
from kvstore.member.backup.restore import check_unused
from kvstore.member.config.tls import TlsConfig
from kvstore.member.node.startup import join
from kvstore.member.node.startup.known_cluster import KnownCluster
from kvstore.member.node.storage.bootstrap import CLUSTER_EXISTS
from kvstore.tools.authority import PEER_NAME
from kvstore.types import StatusRequest
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.losses import lose_directory
from tests.support.scenario import scenario
from tests.support.service_manager import ServiceManager
from tests.support.virtual_loop import VirtualLoop, run_virtual

ELECTIONS_SECONDS = 30.0


def configure(host: Host, **settings: object) -> None:
    host.config = msgspec.structs.replace(host.config, **settings)


async def lose_majority(cluster: Cluster) -> list[Host]:
    """Wipe all members but the first, and return all."""
    await cluster.wait_equal()
    for host in cluster.hosts[1:]:
        host.crash()
        lose_directory(host)
    return cluster.hosts


@pytest.mark.parametrize(
    ("state", "is_automatic", "informed"),
    [*itertools.product(("new", "existing"), (False, True), (1, 2))],
)
def test_restarting_members_found_no_cluster_after_the_survivor_stops(
    state: str, *, is_automatic: bool, informed: int
) -> None:
    """One informed member is enough, even if the other starts with a blank log."""

    async def work(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, 1, replace_damaged_member=is_automatic)
        await cluster.start()
        survivor, *lost = await lose_majority(cluster)
        configure(lost[0], initial_cluster_state=state)
        managers = [ServiceManager(host) for host in lost[:informed]]
        await asyncio.sleep(5.0)
        await survivor.stop()
        for manager in managers:
            manager.crash()
        managers += [ServiceManager(host) for host in lost[informed:]]
        await asyncio.sleep(ELECTIONS_SECONDS)
        assert cluster.leader() is None
        assert not lost[0].up
        for manager in managers:
            await manager.end()
        check_unused(lost[0].disk, "/data")

    run_virtual(work, 600.0)


def test_member_that_started_before_the_survivor_discards_its_blank_log() -> None:
    async def work(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, 1)
        await cluster.start()
        survivor, early, _ = await lose_majority(cluster)
        await survivor.stop()
        await early.start()
        await survivor.start()
        node, opener = early.node, early._opening
        assert opener is not None
        await early.running.finish(opener.watch_blank(node))
        assert isinstance(node.failed.result(), join.LostMemberError)
        await early.stop()
        opener.on_stopped(node)
        assert early.disk.list("/data") == [CLUSTER_EXISTS]
        await survivor.stop()
        with pytest.raises(join.LostMemberError, match=f"delete /data/{CLUSTER_EXISTS}$"):
            await early.start()
        early.disk.steps_left = None
        early.disk.remove_tree(f"/data/{CLUSTER_EXISTS}")
        await early.start()

    run_virtual(work, 600.0)


def test_late_initial_member_starts_once_its_token_is_corrected() -> None:
    async def work(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, 1)
        first, second, late = cluster.hosts
        await first.start()
        await second.start()
        await cluster.wait(first.node.ready.is_set)
        correct = late.config
        configure(late, initial_cluster_token="mistyped")
        with suppress(ConfigError):
            await late.start()
        late.disk.steps_left = None
        assert late.disk.list("/data") == [CLUSTER_EXISTS]
        late.config = correct
        await cluster.start()
        assert late.disk.list("/data") == ["member"]

    run_virtual(work, 600.0)


@scenario(1)
async def test_stale_peer_cannot_clear_a_lost_id(cluster: Cluster) -> None:
    await cluster.wait_equal()
    peer, lost, _ = cluster.hosts
    views = [join.decode_view(peer.node.coordination.peer_handler.cluster_json())]

    async def query(_: Sequence[str]) -> list[join.ClusterView]:
        return views

    first_start, second_start = (KnownCluster(lost.config, lost.disk, query) for _ in range(2))
    await first_start.query(())
    first_start.save()
    views[0] = msgspec.structs.replace(views[0], started=(peer.member_id,))
    second_start.load()
    with pytest.raises(join.LostMemberError):
        await join.join(lost.config, second_start.query)


# --- members from kvstore init --------------------------------------------------------------------


@pytest.fixture
def from_init(monkeypatch: pytest.MonkeyPatch) -> None:
    """Treat all members as made by ``kvstore init``. The virtual network has no TLS."""
    monkeypatch.setattr(TlsConfig, "is_from_init", True)


@pytest.mark.parametrize(("names", "expected"), [(PEER_NAME, True), ("member", False), ("", False)])
def test_members_from_init_are_known_by_their_peer_name(names: str, *, expected: bool) -> None:
    assert TlsConfig(peer_cert_allowed_cn=names).is_from_init == expected


async def serve(*hosts: Host) -> None:
    """Start members as ``kvstore serve`` does, and give them time for an election."""
    for host in hosts:
        await host.start()
        assert host._opening is not None
        host.running.spawn(host._opening.watch_blank(host.node))
    await asyncio.sleep(ELECTIONS_SECONDS)


@pytest.mark.parametrize("is_from_init", [True, False])
def test_two_of_three_found_a_cluster_only_with_etcds_flags(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, *, is_from_init: bool
) -> None:
    monkeypatch.setattr(TlsConfig, "is_from_init", is_from_init)

    async def work(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, 1)
        first, second, third = cluster.hosts
        await serve(first)
        await serve(second)
        assert (cluster.leader() is None) == is_from_init
        assert (f"waiting for {third.config.name}: a new cluster" in caplog.text) == is_from_init
        await serve(third)
        await third.put(b"k", b"v")

    run_virtual(work, 600.0)


@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.usefixtures("from_init")
def test_emptied_majority_from_init_founds_no_cluster(size: int) -> None:
    async def work(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, 1, size)
        await serve(*cluster.hosts)
        survivor, *lost = await lose_majority(cluster)
        survivor.crash()
        # The second start finds the blank logs of the first.
        for _ in range(2):
            await serve(*lost)
            assert [host.node.view.raft.term for host in lost] == [0] * len(lost)
            for host in lost:
                await host.stop()
        await serve(*lost)
        await serve(survivor)
        assert all(isinstance(host.node.failed.result(), join.LostMemberError) for host in lost)

    run_virtual(work, 600.0)


@pytest.mark.usefixtures("from_init")
def test_member_that_has_responded_may_join_late() -> None:
    async def work(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, 1)
        first, second, late = cluster.hosts
        await serve(first, late)
        await late.stop()
        await serve(second)
        await second.put(b"k", b"v")
        await serve(late)
        assert await late.get(b"k") == b"v"

    run_virtual(work, 600.0)


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.usefixtures("from_init")
def test_majority_from_init_restarts_without_the_others(size: int) -> None:
    async def work(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, 1, size)
        await serve(*cluster.hosts)
        await cluster[0].put(b"k", b"v")
        for host in cluster.hosts:
            host.crash()
        await serve(*cluster.hosts[:2])
        assert await cluster[0].get(b"k") == b"v"

    run_virtual(work, 600.0)


@pytest.mark.usefixtures("from_init")
@pytest.mark.parametrize(
    ("count", "title"),
    [(1, "m1 has no data, and waits for "), (2, " have no data, and wait for m0")],
)
def test_health_of_emptied_members_protects_the_only_copy(count: int, title: str) -> None:
    async def work(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, 1)
        await serve(*cluster.hosts)
        survivor, *lost = await lose_majority(cluster)
        await survivor.stop()
        await serve(*lost[:count])
        health = await lost[0].call("cluster_health", StatusRequest())
        cause, *others = [each for each in health.problems if not each.is_symptom]
        assert cause.id == "members-blank"
        assert title in cause.title
        assert "'kvstore recover'" in cause.advice
        assert [each.id for each in others] == ["member-down"] * (3 - count)
        assert "replace" not in str(health.problems)

    run_virtual(work, 600.0)
