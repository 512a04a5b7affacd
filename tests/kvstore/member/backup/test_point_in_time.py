"""Point-in-time recovery from a backup and a member's log."""

import asyncio
import random
import re
from typing import Any

import pytest

from kvstore.errors import ConfigError, StateError
from kvstore.member.backup.destinations import summarize_path_or_url
from kvstore.member.backup.point_in_time import PointInTimeReader
from kvstore.member.backup.replay import ReplayBound, check_replay, replay
from kvstore.member.backup.restore import restore
from kvstore.shared.runtime.json_log import timestamp
from kvstore.store.apply import StateMachine
from kvstore.store.commands import LeaseExpire, encode_run
from kvstore.types import DeleteRangeRequest, LeaseGrantRequest, LeaseId, PutRequest
from raft.codec import encode_entry
from raft.types import Entry, EntryKind, Index, Term
from tests.kvstore.member.backup.support import BACKUP, backup, put
from tests.kvstore.store.apply.support import KINDS, Rig, command
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.memory_disk import MemoryDisk
from tests.support.scenario import scenario

DATA = "/data"


def keys(machine: StateMachine) -> dict[bytes, bytes]:
    return {
        record.key: record.value
        for record in machine.store.log_slice(0, 1 << 20)[0]
        if record.version
    }


def lose(cluster: Cluster, host: Host, blob: bytes) -> MemoryDisk:
    """Stop all members, and return one surviving disk with the backup on it."""
    for each in cluster.hosts:
        each.crash()
    host.disk.steps_left = None
    put(host.disk, blob)
    return host.disk


def past(disk: MemoryDisk, log_of: str = DATA, **until: int) -> tuple[StateMachine, str]:
    """Restore a state, and assert that the check predicts the outcome."""
    read = PointInTimeReader(log_of, ReplayBound(**until))
    summary = summarize_path_or_url(disk, BACKUP)
    try:
        machine = read(disk, BACKUP).machine
    except ConfigError as error:
        with pytest.raises(ConfigError, match=re.escape(str(error))):
            read.check(disk, BACKUP, summary)
        raise
    read.check(disk, BACKUP, summary)
    return machine, "; ".join(read.notes)


@scenario(1, 2)
async def test_restores_each_revision_after_the_backup_exactly(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"2")
    blob = await backup(leader)
    for revision in range(3, 9):
        await leader.put(b"k", b"%d" % revision)
    disk = lose(cluster, leader, blob)
    before = disk.list(f"{DATA}/member/wal")
    for revision in range(2, 9):
        machine, notes = past(disk, revision=revision)
        assert machine.store.revision == revision
        assert keys(machine) == {b"k": b"%d" % revision}
        assert f"restored to revision {revision}, written at " in notes
    machine, notes = past(disk, revision=100)
    assert machine.store.revision == 8
    assert "the log of /data ends at revision 8, written at " in notes
    assert past(disk)[0].store.revision == 8
    assert disk.list(f"{DATA}/member/wal") == before


@scenario(1)
async def test_log_reaches_back_past_the_members_own_snapshots(cluster: Cluster) -> None:
    """Segments are deleted only when a later snapshot also covers them."""
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"2")
    blob = await backup(leader)
    for revision in range(3, 6):
        await leader.put(b"k", b"%d" % revision)
        await backup(leader)
    leader.crash()
    await leader.start()
    await (await cluster.wait_leader()).put(b"k", b"6")
    await cluster.wait_equal()
    disk = lose(cluster, leader, blob)
    assert keys(past(disk, revision=4)[0]) == {b"k": b"4"}
    assert keys(past(disk)[0]) == {b"k": b"6"}


@scenario(1)
async def test_restores_to_a_time(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"early")
    blob = await backup(leader)
    times = []
    for value in (b"first", b"second"):
        await asyncio.sleep(10.0)
        await leader.put(b"k", value)
        times.append(leader.machine.store.time)
    disk = lose(cluster, leader, blob)
    assert keys(past(disk, time=times[0])[0]) == {b"k": b"first"}
    assert keys(past(disk, time=times[1] + 1)[0]) == {b"k": b"second"}
    with pytest.raises(ConfigError, match="after --time: use an earlier backup"):
        past(disk, time=1)

    def plan(**until: int) -> str:
        read = PointInTimeReader(DATA, ReplayBound(**until))
        return read.check(disk, BACKUP, summarize_path_or_url(disk, BACKUP))

    assert plan() == "The log of /data will be replayed to its end."
    assert "up to revision 3 at most" in plan(revision=3)
    assert f"up to {timestamp(times[0])}" in plan(time=times[0])
    assert "to its end, because it has no writes after" in plan(time=times[1] + 3_600_000)


@scenario(1)
async def test_without_a_log_restore_reports_the_backup_revision(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"v")
    blob = await backup(leader)
    await leader.put(b"k", b"later")
    disk = lose(cluster, leader, blob)
    machine, notes = past(disk, log_of="", revision=3)
    assert keys(machine) == {b"k": b"v"}
    assert "/backup ends at revision 2" in notes
    assert "to recover later writes, pass a member's data directory to --log" in notes
    with pytest.raises(ConfigError, match="is at revision 2, after --revision 1: use an earlier"):
        past(disk, revision=1)


@scenario(1, size=1)
async def test_log_that_does_not_continue_the_backup_is_rejected(cluster: Cluster) -> None:
    (host,) = cluster.hosts
    await host.put(b"k", b"v")
    blob = await backup(host)
    disk = lose(cluster, host, blob)
    with pytest.raises(ConfigError, match="/nowhere contains no log"):
        past(disk, log_of="/nowhere")
    # The same member, recreated with the same flags.
    other = MemoryDisk()
    put(other, blob)
    restore(other, BACKUP, host.config, random.Random(2))
    with pytest.raises(ConfigError, match="belong to different clusters"):
        past(other)
    # A log that starts after a later snapshot.
    await host.start()
    await host.put(b"k", b"later")
    later = MemoryDisk()
    put(later, await backup(host))
    restore(later, BACKUP, host.config, random.Random(2))
    later.remove(BACKUP)
    put(later, blob)
    with pytest.raises(ConfigError, match=r"begins at index .*: use a later backup"):
        past(later)


# --- entries that make several revisions ----------------------------------------------------------


def run_of(index: int, bodies: list[Any], time: int = 5) -> Entry:
    data = encode_run(7, 1, index * 100, 0, KINDS[type(bodies[0])], bodies, time=time)
    return encode_entry(Index(index), Term(1), EntryKind.COMMAND, data)


@pytest.mark.parametrize("revision", range(2, 8))
def test_run_is_applied_up_to_the_revision(revision: int) -> None:
    puts = [PutRequest(b"%d" % number, b"v") for number in range(3)]
    deletes = [DeleteRangeRequest(key) for key in (b"none", b"0", b"none", b"1")]
    machine = Rig().machine
    entries = [run_of(1, puts), run_of(2, deletes), run_of(3, puts)]
    assert replay(machine, entries, ReplayBound(revision=revision))
    assert machine.store.revision == revision
    plain = Rig().machine
    replay(plain, entries, ReplayBound())
    assert machine.store.log_slice(0, 100)[0] == plain.store.log_slice(0, revision - 1)[0]


def test_batched_lease_expiry_is_applied_up_to_the_revision() -> None:
    rig = Rig()
    for number in (1, 2, 3):
        rig.run(LeaseGrantRequest(60, number))
    for number in (1, 3):
        rig.run(PutRequest(b"%d" % number, b"v", lease=number))
    entry = command(rig.next_index, LeaseExpire(1, [1, 2, 3]))
    assert replay(rig.machine, [entry], ReplayBound(revision=4))
    assert rig.machine.store.revision == 4
    assert rig.machine.lessor.exists(LeaseId(3))


def test_time_bound_rejects_entries_without_a_timestamp() -> None:
    entry = command(1, PutRequest(b"k", b"v"))
    with pytest.raises(StateError, match="log entry 1 has no timestamp"):
        replay(Rig().machine, [entry], ReplayBound(time=1))
    assert not replay(Rig().machine, [entry], ReplayBound())


def test_times_are_formatted_in_utc() -> None:
    assert timestamp(1_797_894_000_123) == "2026-12-21T23:00:00.123Z"


def test_check_needs_timestamps_only_up_to_the_target() -> None:
    puts = [PutRequest(b"k", b"v")]
    entries = [run_of(1, puts, time=5), run_of(2, puts, time=0)]
    check_replay(Rig().machine, entries, ReplayBound(time=4))
    with pytest.raises(StateError, match="entry 2 has no timestamp"):
        check_replay(Rig().machine, entries, ReplayBound(time=5))
