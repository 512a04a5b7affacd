"""A member with a failing disk stops or waits, and never acknowledges data that it lacks."""

import asyncio
import errno
from collections.abc import Sequence
from typing import Any

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import ConfigError, ErrorKind, KvError, StateError, UnknownOutcomeError
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.identity import derive
from kvstore.member.node.membership.reconciler import MembershipReconciler
from kvstore.member.node.startup import join
from kvstore.member.node.startup.join import ClusterView
from kvstore.member.node.storage.bootstrap import log_options
from kvstore.member.node.transport.interfaces import Introduction, NetworkReceiver
from kvstore.store.commands import Kind, MembershipAction, MembershipChange
from tests.kvstore.member.node.support import with_config
from tests.support.cluster import Cluster
from tests.support.host import Host, ProcessLostError
from tests.support.losses import start_cut_off
from tests.support.memory_disk import MemoryDisk
from tests.support.memory_network import MemoryNetwork
from tests.support.scenario import scenario
from tests.support.writer import check_kept, writers
from wal.errors import CorruptError

WAL = "/data/member/wal"
SNAPSHOTS = "/data/member/snap"


@scenario(1, 2)
async def test_failed_sync_stops_the_member_and_acknowledges_nothing(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await leader.put(b"before", b"")
    await cluster.wait_equal()
    # No follower can acknowledge the write, so it depends on the leader's disk.
    for follower in await cluster.followers():
        follower.pause(3.0)
    leader.failure_expected = True
    leader.disk.failures["sync"] = OSError(errno.EIO, "the disk broke")
    responded = leader.begin("put", t.PutRequest(b"k", b"v"))
    await cluster.wait(lambda: leader.node.failed.done())
    await asyncio.sleep(8.0)
    assert not responded.done(), "a failed member responded"
    leader.crash()
    with pytest.raises(ProcessLostError):
        await responded
    leader.failure_expected = False
    await cluster.wait_leader()
    await leader.start()
    assert await leader.get(b"before") == b""
    await cluster.wait_equal()


@scenario(1, size=2)
async def test_full_disk_raises_the_alarm_and_allows_deletes(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    follower.disk.capacity_bytes = follower.disk.used_bytes()
    responses: list[asyncio.Future[Any]] = []
    while not leader.machine.alarms:
        responses.append(leader.begin("put", t.PutRequest(b"k%d" % len(responses), bytes(1000))))
        await asyncio.wait(responses[-1:])
        assert len(responses) < 1000, "the disk never fills up"
    with pytest.raises(KvError) as rejection:
        await leader.put(b"k", b"")
    assert rejection.value == ErrorKind.NO_SPACE.error()
    written = sum(responded.exception() is None for responded in responses)
    raised = leader.machine.alarms
    assert [(alarm.memberID, alarm.alarm) for alarm in raised] == [
        (follower.member_id, t.AlarmType.NOSPACE)
    ]
    assert (await follower.delete(b"k", b"l")).deleted == written
    follower.disk.capacity_bytes = None
    await cluster.wait(lambda: not follower.node.wal.disk_full)
    await cluster.wait_equal()


@pytest.mark.long
@scenario(1, snapshot_count=30)
async def test_stalled_log_resumes_when_space_is_freed(
    cluster: Cluster,
) -> None:
    """While a snapshot's mark waits in the log, every space check is for the log."""
    leader = await cluster.wait_leader()
    other = (await cluster.followers())[0]
    wal = leader.node.wal
    leader.disk.capacity_bytes = leader.disk.used_bytes()
    full_since = 0.0
    for number in range(400):
        # Deletes continue until the log has no space left.
        request = t.DeleteRangeRequest(b"k%d" % number + bytes(8000))
        responded = (leader if leader.leads else other).begin("delete_range", request)
        await asyncio.wait([responded], timeout=0.1)
        responded.add_done_callback(lambda done: done.exception())
        await asyncio.sleep(0.05)
        if wal._held is None:
            full_since = cluster.loop.now
        elif cluster.loop.now - full_since > 3.0:
            break
    assert wal.disk_full
    taken = leader.node.storage.snapshots.taken_total
    leader.disk.capacity_bytes = None
    async with writers(cluster, 2):
        await cluster.wait(lambda: not wal.disk_full, 10.0)
    assert leader.node.storage.snapshots.taken_total <= taken + 2
    await cluster.wait_equal()


@scenario(1, size=1, snapshot_count=0)
async def test_snapshot_does_not_keep_the_space_that_a_stalled_log_needs(cluster: Cluster) -> None:
    """A snapshot frees nothing until its mark is in the log, so they would wait for each other."""
    host = cluster[0]
    wal, snapshots = host.node.wal, host.node.storage.snapshots
    for number in range(25):
        await host.put(b"k%d" % number, bytes(4000))
    host.disk.capacity_bytes = host.disk.used_bytes()
    while not wal.is_stalled:
        responded = host.begin("delete_range", t.DeleteRangeRequest(b"absent" + bytes(8000)))
        responded.add_done_callback(lambda done: done.exception())
        await asyncio.wait([responded], timeout=0.1)
    # Space for either a snapshot or a segment.
    host.disk.capacity_bytes += host.machine.size_bytes + 20_000
    await cluster.wait(lambda: not wal.is_stalled, 10.0)
    assert host.disk.list(SNAPSHOTS) == []
    deleted = await host.delete(b"k", b"l")
    assert deleted.header is not None
    await host.call("compact", t.CompactionRequest(deleted.header.revision, physical=True))
    await cluster.wait(lambda: not wal.disk_full and not host.machine.alarms)
    assert snapshots.has_durable()
    await host.put(b"after", b"")
    host.crash()
    await host.start()
    await cluster.wait(host.node.ready.is_set)
    assert [kv.key for kv in (await host.range(b"\0", b"\0")).kvs] == [b"after"]


@scenario(1, size=1, snapshot_count=0)
async def test_delete_does_not_time_out_behind_the_writes_that_filled_the_disk(
    cluster: Cluster,
) -> None:
    host = cluster[0]
    for number in range(50):
        await host.put(b"k%d" % number, bytes(25_000))
    # Space for the backlog below, but not for a snapshot.
    host.disk.capacity_bytes = host.disk.used_bytes() + 1_000_000
    backlog = []
    for number in range(25):
        backlog.append(host.begin("put", t.PutRequest(b"k%d" % number, bytes(25_000))))
        await asyncio.sleep(0.001)
    assert (await host.delete(b"k", b"l")).deleted == 50
    assert host.node.wal.disk_full
    await asyncio.gather(*backlog, return_exceptions=True)


@scenario(1, size=1, snapshot_count=0)
async def test_full_disk_recovers_after_deletes_and_compaction(cluster: Cluster) -> None:
    """Only a snapshot shrinks the log, so it must not wait for the log to grow."""
    host = cluster[0]
    wal = host.node.wal
    # Less than a segment, and less than a snapshot of all the writes.
    host.disk.capacity_bytes = host.disk.used_bytes() + 40 * 1024
    responses: list[asyncio.Future[Any]] = []
    while not responses or responses[-1].exception() is None:
        assert len(responses) < 1000, "the disk never fills up"
        responses.append(host.begin("put", t.PutRequest(b"k%d" % len(responses), bytes(1000))))
        await asyncio.wait(responses[-1:])
    assert responses[-1].exception() == ErrorKind.NO_SPACE.error()
    assert wal.disk_full
    await asyncio.sleep(10.0)
    assert wal.disk_full, "the disk had enough space"
    deleted = await host.delete(b"k", b"l")
    assert deleted.deleted == len(responses) - 1
    assert deleted.header is not None
    await host.call("compact", t.CompactionRequest(deleted.header.revision, physical=True))
    oldest = host.disk.list(WAL)[0]
    await cluster.wait(lambda: not wal.disk_full)
    assert host.node.storage.snapshots.taken_total >= 1
    assert oldest not in host.disk.list(WAL), "the log did not shrink"
    clear = t.AlarmRequest(t.AlarmAction.DEACTIVATE, host.member_id, t.AlarmType.NOSPACE)
    await host.call("alarm", clear)
    await host.put(b"after", b"")
    host.crash()
    await host.start()
    await cluster.wait(host.node.ready.is_set)
    kvs = (await host.range(b"\0", b"\0")).kvs
    assert [kv.key for kv in kvs] == [b"after"]


@scenario(1, 2)
async def test_leader_with_a_stalled_disk_transfers_leadership(cluster: Cluster) -> None:
    """The followers keep committing, so they would never depose it."""
    async with writers(cluster, 3) as crew:
        await asyncio.sleep(0.5)
        old = await cluster.wait_leader()
        resume = old.disk.hang("wal")
        election_seconds = old.config.election_timeout_ms / 1000
        await cluster.wait(lambda: cluster.leader() not in (None, old), 3 * election_seconds)
        assert old.node.maintenance.disk_monitor.slow_disks_total == 1
        await asyncio.sleep(1.0)
        resume()
    assert sum(len(writer.acknowledged) for writer in crew) > 100
    await check_kept(cluster, crew)


@scenario(1)
async def test_corrupt_log_tail_is_rejected_with_file_and_offset(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    for number in range(20):
        await leader.put(b"%d" % number, bytes(500))
    victim = (await cluster.followers())[0]
    await victim.stop()
    first = f"{WAL}/{victim.disk.list(WAL)[0]}"
    place = victim.disk.content(first).index(bytes(500))
    victim.disk.flip(first, place, 1)
    with pytest.raises(CorruptError) as raised:
        await victim.start()
    assert first in str(raised.value)
    await leader.put(b"others", b"continue")


async def _write_through_snapshots(cluster: Cluster, count: int) -> Host:
    """Write until several snapshots are taken, and return a stopped follower."""
    leader = await cluster.wait_leader()
    for number in range(count):
        await leader.put(b"%d" % number, bytes(500))
        if number % 30 == 29:
            await asyncio.sleep(1.0)
    victim = (await cluster.followers())[0]
    await victim.stop()
    return victim


@scenario(1, 2, snapshot_count=30, snapshot_catchup_entries=10)
async def test_corrupt_snapshot_falls_back_to_the_previous_one(cluster: Cluster) -> None:
    victim = await _write_through_snapshots(cluster, 200)
    names = [name for name in victim.disk.list(SNAPSHOTS) if name.endswith(".snap")]
    assert len(names) == 2
    assert victim.disk.list(WAL)[0] != f"{1:016x}.wal", "the log's first entries are deleted"
    victim.disk.flip(f"{SNAPSHOTS}/{names[-1]}", 700, 0xFF)
    await victim.start()
    await cluster.wait_equal()
    assert await victim.get(b"0") == bytes(500)
    await victim.put(b"on", b"it goes")


@scenario(1, size=1, snapshot_count=30, snapshot_catchup_entries=10)
async def test_single_member_without_a_valid_snapshot_fails_with_a_hint(
    cluster: Cluster,
) -> None:
    """There is no peer to rebuild from."""
    victim = cluster[0]
    for number in range(200):
        await victim.put(b"%d" % number, bytes(500))
        if number % 30 == 29:
            await asyncio.sleep(1.0)
    await victim.stop()
    for name in victim.disk.list(SNAPSHOTS):
        victim.disk.flip(f"{SNAPSHOTS}/{name}", 700, 0xFF)
    with pytest.raises(StateError, match=r"no valid copy of.*do not start this member"):
        await victim.start()


@scenario(1)
async def test_another_members_directory_is_rejected(cluster: Cluster) -> None:
    await cluster.wait_leader()
    host = cluster[0]
    own = host.config
    await host.stop()
    with_config(host, name="m1", initial_advertise_peer_urls=("http://m1:2380",))
    raised = r"/data holds member .* \(m0, http://m0:2380\) .* --name is m1 and --initial-adv"
    with pytest.raises(ConfigError, match=raised):
        await host.start()
    host.config = own
    await host.start()
    await cluster.wait_equal()


@scenario(1)
async def test_initial_cluster_flags_are_ignored_once_a_log_exists(
    cluster: Cluster,
) -> None:
    """The membership may have changed, so the flags cannot be expected to match."""
    await cluster.wait_leader()
    host = cluster[0]
    own, identity = host.config, host.node.identity
    for changes in (
        {"initial_cluster_token": "another"},
        {"initial_cluster": {"m0": ("http://m0:2380",)}},
        {"initial_cluster_state": "existing"},
        {"name": "renamed", "initial_cluster": {"renamed": ("http://m0:2380",)}},
        {
            "initial_advertise_peer_urls": ("http://moved:2380",),
            "initial_cluster": {"m0": ("http://moved:2380",)},
        },
        {"initial_advertise_peer_urls": ("http://moved:2380",)},
        {"initial_cluster": {"m1": ("http://m1:2380",)}},
    ):
        await host.stop()
        host.config = own
        with_config(host, **changes)
        await host.start()
        assert host.node.identity == identity
    await cluster.wait_equal()


@scenario(1)
async def test_known_member_with_an_empty_directory_is_rejected(cluster: Cluster) -> None:
    await cluster.wait_equal()
    lost = (await cluster.followers())[0]
    identity = lost.node.identity
    by_url = {host.config.listen_peer_urls[0]: host for host in cluster.hosts}

    async def all_respond(urls: Sequence[str]) -> list[ClusterView]:
        bodies = [by_url[url].node.coordination.peer_handler.cluster_json() for url in urls]
        return [msgspec.json.decode(view, type=ClusterView) for view in bodies]

    async def all_await(urls: Sequence[str]) -> list[ClusterView]:
        return [msgspec.structs.replace(view, started=()) for view in await all_respond(urls)]

    async def none_respond(_urls: Sequence[str]) -> list[ClusterView]:
        return []

    existing = msgspec.structs.replace(lost.config, initial_cluster_state="existing")
    # A member list that differs from the initial one yields different IDs.
    other_ids = derive(lost.config.name, lost.config.initial_cluster, "another founding")
    hint = r"known to its cluster.*kvstore member replace m\d"
    with pytest.raises(ConfigError, match=hint) as rejected:
        await join.check_not_known(lost.config, identity, all_respond)
    assert "Do not start it on a copy or a volume snapshot taken before" in str(rejected.value)
    assert "--user=root" in str(rejected.value)
    with pytest.raises(ConfigError, match=hint):
        await join.check_not_known(lost.config, other_ids, all_respond)
    with pytest.raises(ConfigError, match=hint):
        await join.join(existing, all_respond)
    await join.check_not_known(lost.config, identity, all_await)
    with pytest.raises(ConfigError, match=r"is waiting for member .*cluster-state=existing"):
        await join.check_not_known(lost.config, other_ids, all_await)
    await join.check_not_known(lost.config, identity, none_respond)
    with pytest.raises(ConfigError, match="none of the other members in --initial-cluster"):
        await join.join(existing, none_respond)


@scenario(1, size=1)
async def test_new_member_does_not_create_a_second_cluster(cluster: Cluster) -> None:
    """``--initial-cluster`` grew from one member to two, with the state left at ``new``."""
    host = cluster.new_host()
    with_config(host, initial_cluster_state="new")
    with pytest.raises(ConfigError, match=r"second cluster.*kvstore member add m1"):
        await host.start()
    assert not host.disk.list(WAL)


@scenario(1, 2)
async def test_member_that_lost_its_data_neither_votes_nor_acknowledges(cluster: Cluster) -> None:
    """No peer responded at startup, so it started, but every peer rejects its link."""
    leader = await cluster.wait_leader()
    await cluster.wait_equal()
    lost, other = await cluster.followers()
    await lost.stop()
    lost.disk = MemoryDisk()
    await start_cut_off(lost)
    await leader.put(b"k", b"v")
    await asyncio.sleep(3.0)
    # With its vote or acknowledgment, two members would be a majority again.
    other.crash()
    with pytest.raises(UnknownOutcomeError):
        await leader.put(b"k", b"not by two")
    await cluster.wait(lambda: cluster.leader() is None)
    await asyncio.sleep(10.0)
    assert cluster.leader() is None
    assert lost.node.coordination.peer_handler.is_blank()
    await other.start()
    await cluster.wait_leader()
    await leader.put(b"k", b"v")
    assert lost.node.coordination.peer_handler.is_blank()
    rejections = [host.network._last_errors.get(lost.member_id, "") for host in (leader, other)]
    assert any(rejections)
    for reason in filter(None, rejections):
        assert f"{lost.member_id:x} ({lost.config.name})" in reason
        assert "it lost its data" in reason
        assert f"kvstore member replace {lost.config.name}" in reason


@scenario(1, 2, size=5)
async def test_member_that_lost_its_data_cannot_vote_during_its_removal(
    cluster: Cluster,
) -> None:
    """It has left the member list but is still in the Raft configuration."""
    leader = await cluster.wait_leader()
    await cluster.wait_equal()
    lost = (await cluster.followers())[0]
    old_id = lost.member_id
    lost.crash()
    lost.disk = MemoryDisk()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MembershipReconciler, "_reconcile", lambda _: None)
        version = leader.machine.roster.version
        change = MembershipChange(version, MembershipAction.REMOVE, old_id, [])
        await leader.run(
            leader.node.replication.internal_proposals.propose, Kind.MEMBERSHIP, change
        )
        await start_cut_off(lost)
        await asyncio.sleep(5.0)
        assert old_id in leader.node.driver.raft.configuration.voters
        assert lost.node.coordination.peer_handler.is_blank()
        for host in cluster.up:
            assert not host.node.network.is_up(old_id)
            assert host is lost or "about to be removed" in host.network._last_errors[old_id]
    await cluster.retire(lost)
    await leader.put(b"k", b"v")


@scenario(1)
async def test_member_listens_only_after_replaying_its_log(
    cluster: Cluster,
) -> None:
    """The log shows which members to reject."""
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"v")
    await leader.put(b"k", b"and what is committed is written down")
    await cluster.wait_equal()
    lost, other = await cluster.followers()
    lost_id = lost.member_id
    for host in (lost, other):
        host.crash()
    rejections: list[str] = []
    listen = MemoryNetwork.start

    async def ask_and_listen(network: MemoryNetwork, receiver: NetworkReceiver) -> None:
        rejections.append(receiver.check_link(lost_id, Introduction(blank=True)))
        await listen(network, receiver)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MemoryNetwork, "start", ask_and_listen)
        await other.start()
    (raised,) = rejections
    assert "it lost its data" in raised


MIB = 1024 * 1024


@pytest.mark.parametrize(
    ("free_mib", "segment_mib"), [(20, 4), (100, 4), (300, 16), (1024, 64), (10**6, 64)]
)
def test_segments_fit_the_volume_unless_their_size_is_set(free_mib: int, segment_mib: int) -> None:
    options = log_options(ServerConfig())
    assert options.segment_bytes_for(free_mib * MIB) == segment_mib * MIB
    chosen = log_options(ServerConfig(wal_segment_bytes=32 * MIB))
    assert chosen.segment_bytes_for(free_mib * MIB) == 32 * MIB


def test_segment_always_holds_more_than_one_request() -> None:
    options = log_options(ServerConfig(max_request_bytes=10 * MIB))
    assert options.segment_bytes_for(0) >= 20 * MIB


@scenario(1, size=1, snapshot_count=0)
async def test_small_volume_does_not_fill_with_obsolete_segments(
    cluster: Cluster,
) -> None:
    host = cluster[0]
    host.disk.capacity_bytes = 12 * MIB
    for number in range(200):
        written = await host.put(b"k%d" % (number % 8), bytes(100_000))
        assert written.header is not None
        if number % 8 == 0:
            await host.call("compact", t.CompactionRequest(written.header.revision, physical=True))
        assert not host.node.wal.disk_full
        # Otherwise, the log would fill the volume while one snapshot is taken.
        await asyncio.sleep(0.02)
    assert host.node.storage.snapshots.taken_total >= 2
    assert not host.machine.alarms
    host.crash()
    await host.start()
