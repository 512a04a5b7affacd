"""The Maintenance service and health checks on a cluster."""

import asyncio
import hashlib
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.backup.file import read_backup
from kvstore.member.node.membership.leader_transfer import POLL_SECONDS
from kvstore.member.node.snapshots import snapshot_export
from kvstore.member.node.snapshots.snapshot_export import EXPORTS_MAX
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.maintenance import HASHES_MAX, SNAPSHOT_CHUNK_BYTES
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario
from wal.snapshot_file import SnapshotFile

CHECKS = ("data_corruption", "serializable_read", "linearizable_read", "non_learner")
MIB = 1024 * 1024


async def error_of(
    host: Host, method: str, request: Any, caller: CallContext = ANONYMOUS_CALLER
) -> KvError:
    with pytest.raises(KvError) as raised:
        await host.call(method, request, caller)
    return raised.value


async def write_history(host: Host) -> None:
    """Write revisions 2 to 61, and a delete at 62."""
    for number in range(60):
        await host.put(b"k%02d" % (number % 7), b"%d" % number)
    await host.delete(b"k03")


# --- alarms and status ----------------------------------------------------------------------------


@scenario(1)
async def test_alarms_are_raised_listed_and_cleared_on_any_member(cluster: Cluster) -> None:
    one, two, three = cluster.hosts
    corrupt = t.AlarmMember(7, t.AlarmType.CORRUPT)
    raised = await one.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, 7, t.AlarmType.CORRUPT))
    assert raised.alarms == [corrupt]
    space = t.AlarmMember(8, t.AlarmType.NOSPACE)
    await two.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, 8, t.AlarmType.NOSPACE))
    listed = await three.call("alarm", t.AlarmRequest(t.AlarmAction.GET))
    assert listed.alarms == [corrupt, space]
    assert listed.header.revision == 1
    only = await three.call("alarm", t.AlarmRequest(t.AlarmAction.GET, 99, t.AlarmType.NOSPACE))
    assert only.alarms == [space]
    nothing = await one.call(
        "alarm", t.AlarmRequest(t.AlarmAction.DEACTIVATE, 8, t.AlarmType.CORRUPT)
    )
    assert nothing.alarms == []
    cleared = await one.call(
        "alarm", t.AlarmRequest(t.AlarmAction.DEACTIVATE, 8, t.AlarmType.NOSPACE)
    )
    assert cleared.alarms == [space]
    none = await one.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, 8, t.AlarmType.NONE))
    assert none.alarms == []
    listed = await two.call("alarm", t.AlarmRequest(t.AlarmAction.GET))
    assert listed.alarms == [corrupt]


@scenario(1)
async def test_without_a_majority_alarms_cannot_be_listed_but_status_shows_them(
    cluster: Cluster,
) -> None:
    host = cluster[0]
    await host.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, 0, t.AlarmType.NOSPACE))
    await cluster.wait_equal()
    cluster[1].crash()
    cluster[2].crash()
    await cluster.wait(lambda: host.node.driver.is_leaderless)
    error = await error_of(host, "alarm", t.AlarmRequest(t.AlarmAction.GET))
    assert error == ErrorKind.TIMEOUT.error()
    status = await host.call("status", t.StatusRequest())
    assert status.errors == ["etcdserver: no leader", "alarm:NOSPACE"]


@scenario(1, quota_backend_bytes=MIB)
async def test_status_has_all_etcd_fields(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    await cluster.wait(lambda: follower.machine.cluster_version)
    await follower.put(b"k", bytes(1000))
    await leader.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, 7, t.AlarmType.CORRUPT))
    await cluster.wait_equal()
    status = await follower.call("status", t.StatusRequest())
    raft = follower.node.driver.raft
    assert status.leader == leader.member_id
    assert (status.raftIndex, status.raftTerm) == (raft.commit_index, raft.term)
    assert status.raftAppliedIndex == follower.machine.applied_index
    assert status.dbSize == status.dbSizeInUse == follower.machine.store.size_bytes > 1000
    assert status.dbSizeQuota == MIB
    assert status.storageVersion == "3.7.0"
    assert status.errors == ["memberID:7 alarm:CORRUPT"]
    assert status.downgradeInfo == t.DowngradeInfo()
    assert not status.isLearner


@scenario(1, size=1, quota_backend_bytes=-1)
async def test_status_reports_a_disabled_quota_as_configured(cluster: Cluster) -> None:
    assert (await cluster[0].call("status", t.StatusRequest())).dbSizeQuota == -1


@scenario(1, size=1)
async def test_defragment_succeeds_immediately_without_a_header(cluster: Cluster) -> None:
    assert await cluster[0].call("defragment", t.DefragmentRequest()) == t.DefragmentResponse()


# --- hashes ---------------------------------------------------------------------------------------


async def hash_kv(host: Host, revision: int = 0) -> t.HashKVResponse:
    response: t.HashKVResponse = await host.call("hash_kv", t.HashKVRequest(revision))
    return response


@scenario(1)
async def test_hash_kv_agrees_across_members_at_every_revision(cluster: Cluster) -> None:
    await write_history(cluster[0])
    await cluster.wait_equal()
    seen = set()
    for revision in (1, 2, 30, 61, 62):
        responses = [await hash_kv(host, revision) for host in cluster.hosts]
        assert len({response.hash for response in responses}) == 1
        assert {response.hash_revision for response in responses} == {revision}
        assert {response.compact_revision for response in responses} == {-1}
        seen.add(responses[0].hash)
    assert len(seen) == 5, "different histories have the same hash"
    now = await hash_kv(cluster[1])
    assert (now.hash in seen, now.hash_revision) == (True, 62)
    assert now.header is not None
    assert now.header.revision == 62


@scenario(1)
async def test_hash_kv_stays_the_same_when_its_revision_is_compacted(cluster: Cluster) -> None:
    await write_history(cluster[0])
    await cluster.wait_equal()
    before = {revision: (await hash_kv(cluster[0], revision)).hash for revision in (40, 50, 62)}
    held = cluster[1].machine.store
    pin = held.pin()
    await cluster[0].call("compact", t.CompactionRequest(40, physical=True))
    await cluster.wait_equal()
    await asyncio.sleep(1.0)
    assert held.swept_revision == -1, "the pin held nothing back"
    assert cluster[2].machine.store.swept_revision == 40
    for revision, value in before.items():
        # One member has swept, and another has not.
        responses = [await hash_kv(host, revision) for host in cluster.hosts]
        assert {response.hash for response in responses} == {value}
        assert {response.compact_revision for response in responses} == {40}
    held.unpin(pin)
    cluster[2].crash()
    await cluster[2].start()
    await cluster.wait_equal()
    assert (await hash_kv(cluster[2], 62)).hash == before[62]
    await cluster[0].call("compact", t.CompactionRequest(62, physical=True))
    assert (await hash_kv(cluster[0], 62)).hash == before[62]


@scenario(1, size=1)
async def test_hash_kv_rejects_unreadable_revisions(cluster: Cluster) -> None:
    host = cluster[0]
    await write_history(host)
    await host.call("compact", t.CompactionRequest(40))
    assert await error_of(host, "hash_kv", t.HashKVRequest(63)) == ErrorKind.FUTURE_REVISION.error()
    assert await error_of(host, "hash_kv", t.HashKVRequest(39)) == ErrorKind.COMPACTED.error()
    assert (await hash_kv(host, 40)).hash_revision == 40
    assert (await hash_kv(host, -5)).hash_revision == -5


@scenario(1)
async def test_hash_agrees_across_members_and_changes_with_state(cluster: Cluster) -> None:
    await write_history(cluster[0])
    await cluster[0].grant(60, 5)
    await cluster.wait_equal()
    before = {(await host.call("hash", t.HashRequest())).hash for host in cluster.hosts}
    assert len(before) == 1
    await cluster[0].call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, 7, t.AlarmType.NOSPACE))
    await cluster.wait_equal()
    after = {(await host.call("hash", t.HashRequest())).hash for host in cluster.hosts}
    assert len(after) == 1
    assert after != before


@scenario(1, size=1)
async def test_concurrent_hashes_are_bounded(cluster: Cluster) -> None:
    host = cluster[0]
    host.service.handlers.maintenance._hashing = HASHES_MAX
    assert await error_of(host, "hash", t.HashRequest()) == ErrorKind.TOO_MANY_REQUESTS.error()
    host.service.handlers.maintenance._hashing = 0
    await hash_kv(host)
    assert host.service.handlers.maintenance._hashing == 0


# --- backups --------------------------------------------------------------------------------------


async def _collect(host: Host, caller: CallContext = ANONYMOUS_CALLER) -> list[t.SnapshotResponse]:
    async with aclosing(host.service.snapshot(t.SnapshotRequest(), caller)) as chunks:
        return [chunk async for chunk in chunks]


async def snapshot(host: Host, caller: CallContext = ANONYMOUS_CALLER) -> list[t.SnapshotResponse]:
    assert host.process is not None
    responses: list[t.SnapshotResponse] = await host.process.spawn(_collect(host, caller))
    return responses


@scenario(1, 2, snapshot_count=0)
async def test_snapshot_is_chunked_checksummed_and_loadable(
    cluster: Cluster,
) -> None:
    host = (await cluster.followers())[0]
    await cluster.wait(lambda: host.machine.cluster_version)
    for number in range(20):
        await host.put(b"k%02d" % number, cluster.rng.randbytes(20_000))
    *chunks, last = await snapshot(host)
    blob = b"".join(chunk.blob for chunk in chunks)
    left = len(blob)
    for chunk in chunks:
        assert 0 < len(chunk.blob) <= SNAPSHOT_CHUNK_BYTES
        left -= len(chunk.blob)
        assert chunk.remaining_bytes == left
        assert chunk.version == "3.7.0"
    assert left == 0
    assert {len(chunk.blob) for chunk in chunks[:-1]} == {SNAPSHOT_CHUNK_BYTES}
    assert (last.blob, last.remaining_bytes) == (hashlib.sha256(blob).digest(), 0)
    assert host.node.storage.snapshots.taken_total == 0, "a backup writes nothing to the data disk"
    file = await host.running.spawn(_take(host))
    content = host.disk.content(file.path)
    # etcdctl accepts a snapshot only if it is whole sectors followed by the digest.
    assert len(blob) % 512 == 0
    assert 0 <= len(blob) - len(content) < 512
    assert blob == content + bytes(len(blob) - len(content))
    host.disk.create("/data/backup").write([blob + last.blob], 0)
    loaded = read_backup(host.disk, "/data/backup").machine
    assert loaded.effects_hash == host.machine.effects_hash
    assert loaded.store.revision == 21


async def _take(host: Host) -> SnapshotFile:
    return await host.node.storage.snapshots.take()


async def _start_download(host: Host) -> tuple[AsyncGenerator[t.SnapshotResponse], bytes]:
    """Write more than one chunk, and read the start of a snapshot."""
    for number in range(20):
        await host.put(b"k%02d" % number, bytes([number]) * 40_000)
    stream = host.service.snapshot(t.SnapshotRequest(), ANONYMOUS_CALLER)

    async def first() -> bytes:
        return (await anext(stream)).blob

    return stream, await host.running.spawn(first())


async def _rest(stream: AsyncGenerator[t.SnapshotResponse]) -> bytes:
    return b"".join([chunk.blob async for chunk in stream])


@scenario(1, size=1, snapshot_count=0)
async def test_snapshot_ignores_writes_and_compactions_during_the_download(
    cluster: Cluster,
) -> None:
    host = cluster[0]
    stream, start = await _start_download(host)
    await host.call("delete_range", t.DeleteRangeRequest(b"k", b"l"))
    await host.put(b"late", b"v")
    await host.call("compact", t.CompactionRequest(host.machine.store.revision))
    await asyncio.sleep(1.0)
    host.disk.create("/data/backup").write([start, await host.running.spawn(_rest(stream))], 0)
    store = read_backup(host.disk, "/data/backup").machine.store
    assert (store.revision, store.key_count) == (21, 20)
    await cluster.wait(lambda: host.machine.size_bytes < 1000)


@scenario(1, size=1, snapshot_count=0)
async def test_stalled_download_stops_blocking_compaction(cluster: Cluster) -> None:
    host = cluster[0]
    with mock.patch.object(snapshot_export, "STALL_SECONDS_MAX", 2.0):
        stream, _ = await _start_download(host)
        assert host.machine.store.pins == 1
        await asyncio.sleep(2.5)
        assert host.machine.store.pins == 0
        with pytest.raises(KvError, match="not read for 2 s") as raised:
            await host.running.spawn(_rest(stream))
    assert raised.value.retryable
    assert host.node.storage.exports.open == 0


@scenario(1, size=1, snapshot_count=0)
async def test_concurrent_snapshots_are_bounded_and_end_on_disconnect(
    cluster: Cluster,
) -> None:
    host = cluster[0]
    for number in range(20):
        await host.put(b"k%02d" % number, bytes(40_000))

    async def fill() -> None:
        streams = [
            host.service.snapshot(t.SnapshotRequest(), ANONYMOUS_CALLER) for _ in range(EXPORTS_MAX)
        ]
        for stream in streams:
            await anext(stream)
        assert host.node.storage.exports.open == EXPORTS_MAX
        with pytest.raises(KvError) as raised:
            await anext(host.service.snapshot(t.SnapshotRequest(), ANONYMOUS_CALLER))
        assert raised.value == ErrorKind.TOO_MANY_REQUESTS.error()
        for stream in streams:
            await stream.aclose()

    assert host.process is not None
    await host.process.spawn(fill())
    exports = host.node.storage.exports
    assert (exports.open, exports.rejected_total, exports.exported_total) == (0, 1, 0)
    assert not host.machine.store.is_pinned
    await snapshot(host)
    assert exports.exported_total == 1
    leftovers = [name for name in host.disk.list("/data/snapshots") if not name.endswith(".snap")]
    assert leftovers == []


@scenario(1)
async def test_a_snapshot_needs_no_leader_unless_the_caller_asks_for_one(cluster: Cluster) -> None:
    host = cluster[0]
    cluster[1].crash()
    cluster[2].crash()
    await cluster.wait(lambda: host.node.driver.is_leaderless)
    assert len(await snapshot(host)) >= 2
    with pytest.raises(KvError) as raised:
        await snapshot(host, CallContext(has_leader=True))
    assert raised.value == ErrorKind.NO_LEADER.error()


# --- the leader -----------------------------------------------------------------------------------


@scenario(1, 2)
async def test_move_leader_transfers_to_the_target(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    target = (await cluster.followers())[1]
    response = await leader.call("move_leader", t.MoveLeaderRequest(target.member_id))
    assert response == t.MoveLeaderResponse()
    assert await cluster.wait_leader() is target
    itself = await target.call("move_leader", t.MoveLeaderRequest(target.member_id))
    assert itself == t.MoveLeaderResponse()
    await target.put(b"k", b"v")


@scenario(1)
async def test_move_leader_succeeds_if_timers_overtake_raft(cluster: Cluster) -> None:
    """On a busy uvloop, a timer that is due runs before the callbacks that were queued earlier."""
    leader = await cluster.wait_leader()
    target = (await cluster.followers())[0]
    call_later = cluster.loop.call_later

    def overtaking(seconds: float, callback: Any, *args: Any) -> Any:
        return callback(*args) if seconds == POLL_SECONDS else call_later(seconds, callback, *args)

    with mock.patch.object(cluster.loop, "call_later", overtaking):
        moved = leader.begin("move_leader", t.MoveLeaderRequest(target.member_id))
    assert await moved == t.MoveLeaderResponse()
    assert target.leads


@scenario(1, 2)
async def test_only_a_lasting_lack_of_a_leader_is_reported(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    target, other = await cluster.followers()
    moved = leader.begin("move_leader", t.MoveLeaderRequest(target.member_id))
    while not moved.done():
        assert all(host.service.has_leader for host in cluster.up)
        await asyncio.sleep(0.0002)
    leader.crash()
    target.crash()
    await asyncio.sleep(2.5)
    assert not other.service.has_leader


@scenario(1)
async def test_move_leader_needs_the_leader_and_a_voter_target(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    error = await error_of(follower, "move_leader", t.MoveLeaderRequest(follower.member_id))
    assert error == ErrorKind.NOT_LEADER.error()
    error = await error_of(leader, "move_leader", t.MoveLeaderRequest(12345))
    assert error == ErrorKind.BAD_LEADER_TRANSFEREE.error()
    assert await cluster.wait_leader() is leader


@scenario(1)
async def test_move_leader_to_a_down_member_fails_harmlessly(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    target = (await cluster.followers())[0]
    member = target.member_id
    target.crash()
    error = await error_of(leader, "move_leader", t.MoveLeaderRequest(member))
    assert error == ErrorKind.TIMEOUT_LEADER_TRANSFER.error()
    await leader.put(b"k", b"v")


# --- downgrade ------------------------------------------------------------------------------------


async def speaking(cluster: Cluster, version: str) -> None:
    """Wait until all members have this cluster version."""
    await cluster.wait(
        lambda: all(host.machine.cluster_version == version for host in cluster.hosts)
    )


@scenario(1)
async def test_downgrade_is_validated_enabled_and_canceled(cluster: Cluster) -> None:
    host = cluster[0]
    await cluster.wait(lambda: host.machine.cluster_version == "3.7.0")

    async def ask(action: int, version: str = "") -> str:
        response = await host.call(
            "downgrade", t.DowngradeRequest(t.DowngradeAction(action), version)
        )
        assert response.header.member_id == host.member_id
        text: str = response.version
        return text

    for version in ("3.6", "3.6.0", "3.6.9", "3.6.0-rc.1"):
        assert await ask(t.DowngradeAction.VALIDATE, version) == "3.7"
    assert await ask(t.DowngradeAction.CANCEL) == "3.7"
    assert await ask(t.DowngradeAction.ENABLE, "3.6") == "3.7"
    await speaking(cluster, "3.6.0")
    for other in cluster.hosts:
        status = await other.call("status", t.StatusRequest())
        assert status.downgradeInfo == t.DowngradeInfo(True, "3.6.0")
        assert (status.storageVersion, status.version) == ("3.6.0", "3.7.1")
    request = t.DowngradeRequest(t.DowngradeAction.ENABLE, "3.5")
    assert await error_of(host, "downgrade", request) == ErrorKind.DOWNGRADE_IN_PROCESS.error()
    assert await ask(t.DowngradeAction.CANCEL) == "3.6"
    await speaking(cluster, "3.7.0")
    status = await host.call("status", t.StatusRequest())
    assert status.downgradeInfo == t.DowngradeInfo()


@pytest.mark.parametrize(
    ("action", "version", "kind"),
    [
        (0, "", ErrorKind.WRONG_DOWNGRADE_VERSION_FORMAT),
        (1, "3", ErrorKind.WRONG_DOWNGRADE_VERSION_FORMAT),
        (0, "v3.6", ErrorKind.WRONG_DOWNGRADE_VERSION_FORMAT),
        (0, "3.6.x", ErrorKind.WRONG_DOWNGRADE_VERSION_FORMAT),
        (0, "3.7", ErrorKind.INVALID_DOWNGRADE_TARGET_VERSION),
        (1, "3.5.0", ErrorKind.INVALID_DOWNGRADE_TARGET_VERSION),
        (1, "2.6", ErrorKind.INVALID_DOWNGRADE_TARGET_VERSION),
        (9, "3.6", ErrorKind.UNKNOWN_METHOD),
    ],
)
def test_invalid_downgrade_is_rejected(action: int, version: str, kind: ErrorKind) -> None:
    async def work(cluster: Cluster) -> None:
        host = cluster[0]
        await cluster.wait(lambda: host.machine.cluster_version == "3.7.0")
        error = await error_of(host, "downgrade", t.DowngradeRequest(action, version))
        assert error == kind.error()

    run_scenario(work, 1, size=1)


# --- health ---------------------------------------------------------------------------------------


async def checks(host: Host, *names: str) -> dict[str, str]:
    responses: list[dict[str, str]] = []
    host.run(host.service.checks, names, responses.append)
    await host.cluster.wait(lambda: responses, seconds_max=10.0)
    assert len(responses) == 1
    assert tuple(responses[0]) == names
    return responses[0]


@scenario(1)
async def test_checks_report_only_actual_failures(cluster: Cluster) -> None:
    host = cluster[0]
    assert await checks(host, *CHECKS) == dict.fromkeys(CHECKS, "")
    await host.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, 7, t.AlarmType.CORRUPT))
    corrupt = await checks(host, "data_corruption", "serializable_read")
    assert corrupt == {"data_corruption": "alarm activated: CORRUPT", "serializable_read": ""}
    cluster[1].crash()
    cluster[2].crash()
    await cluster.wait(lambda: host.node.driver.is_leaderless)
    assert await checks(host, "serializable_read") == {"serializable_read": ""}
    late = await checks(host, "linearizable_read", "non_learner")
    assert late == {"linearizable_read": "etcdserver: request timed out", "non_learner": ""}
