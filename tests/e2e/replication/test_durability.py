"""System call traces that show no put is acknowledged before a majority has synced it.

SIGKILL leaves the page cache intact, so killing a node proves nothing about ``fdatasync``.
"""

from collections import Counter
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker, Record
from tests.e2e.processes import Member
from tests.e2e.replication import strace
from tests.e2e.replication.strace import Call
from tests.support import kernel_sync

PUTS_PER_MEMBER = 4
MAJORITY = 2
LEADER = "node1"
SYNC_DELAY_US = 20_000
SOCKET_CALLS = {"write", "writev", "sendto", "sendmsg"}
FILE_CALLS = {"pwrite64", "pwritev", "pwritev2"}
SYNCS = {"fdatasync", "fsync", strace.KERNEL_SYNC}


def durable_at(calls: list[Call], value: str, wal_directory: str) -> float | None:
    """Return when the log was first synced after ``value`` was written, or None if never."""
    for write in calls:
        if value not in write.arguments or not write.what.startswith(wal_directory):
            continue
        if write.name == strace.KERNEL_SYNC:
            return write.end
        if write.name in FILE_CALLS:
            for sync in calls:
                if sync.name in SYNCS and sync.what == write.what and sync.begin >= write.end:
                    return sync.end
    return None


def responded_at(calls: list[Call], member: Member, revision: int) -> float:
    """Return when the member started writing the put response with this revision."""
    needle = f'\\"revision\\":\\"{revision}\\"'
    here = f"TCP:[127.0.0.1:{member.node.client_port}->"
    times = [
        call.begin
        for call in calls
        if call.name in SOCKET_CALLS and call.what.startswith(here) and needle in call.arguments
    ]
    assert times, f"{member.name} sent no response for revision {revision}"
    return times[0]


def _transfer_leadership(cluster: Cluster, name: str) -> None:
    """Transfer leadership to the named member."""
    member = next(member for member in cluster.members if member.name == name)
    leader = cluster.leader()
    if leader is not member:
        header = member.status().header
        assert header is not None
        with leader.client() as client:
            client.move_leader(header.member_id)
    assert cluster.leader() is member


# With two slow disks, the response must wait for one of them. If it waited for only a single disk,
# the leader's or a follower's, it would arrive 20 ms too early.
@pytest.mark.parametrize(
    ("way", "slow"),
    [
        ("kernel", ("node2", "node3")),
        ("thread", ("node1", "node3")),
        ("kernel", ("node1", "node3")),
        ("thread", ("node2", "node3")),
    ],
)
@pytest.mark.long
def test_put_is_acknowledged_only_after_majority_sync(
    slow: tuple[str, str],
    way: str,
    new_cluster: ClusterMaker,
    tmp_path: Path,
    record_property: Record,
) -> None:
    reason = strace.unavailable_reason(tmp_path / "attempt")
    if not reason and way == "kernel":
        reason = kernel_sync.unavailable_reason()
    if reason:
        pytest.skip(reason)
    cluster = new_cluster(
        trace=lambda name: strace.command(
            tmp_path / name, SYNC_DELAY_US if name in slow else 0, by_thread=way == "thread"
        ),
    )
    _transfer_leadership(cluster, LEADER)
    puts: list[tuple[Member, str, int]] = []
    for number in range(PUTS_PER_MEMBER):
        for member in cluster.members:
            value = f"a-value-of-{member.name}-number-{number}-seen-nowhere-else"
            with member.client() as client:
                header = client.put(b"traced/%d" % number, value.encode()).header
            assert header is not None
            puts.append((member, value, header.revision))
    for member in cluster.members:
        assert member.stop() == 0

    calls = {member.name: strace.collected(tmp_path / member.name) for member in cluster.members}
    for target, value, revision in puts:
        responded = responded_at(calls[target.name], target, revision)
        times = {
            member.name: durable_at(
                calls[member.name], value, f"{member.data_dir.resolve()}/member/wal/"
            )
            for member in cluster.members
        }
        before = [at for at in times.values() if at is not None and at <= responded]
        assert len(before) >= MAJORITY, f"{value} acknowledged at {responded}, durable at {times}"
    sync = strace.KERNEL_SYNC if way == "kernel" else "fdatasync"
    for member in cluster.members:
        ways = [
            call.name for call in calls[member.name] if call.name in SYNCS and "/wal/" in call.what
        ]
        assert ways.count(sync) >= len(puts) / 2, f"{member.name} synced by {Counter(ways)}"
    record_property(
        "strace",
        f"{len(puts)} puts, none acknowledged before a majority synced it "
        f"(syncs by: {way}; slow disks: {' and '.join(slow)}; leader: {LEADER})",
    )


_WRITE = (
    r'1000.000100 pwritev(9</d/member/wal/1.wal>, [{iov_base="..v1..", iov_len=6}], 1, 512)'
    " = 6 <0.000050>"
)
_SYNC = "1000.%06d fdatasync(9</d/member/wal/%s>) = 0 <0.000100>"


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (_SYNC % (200, "1.wal"), 1000.0003),
        # This sync started before the write, so it may not include it.
        (_SYNC % (120, "1.wal"), None),
        (_SYNC % (200, "2.wal"), None),
        ((_SYNC % (200, "1.wal")).replace("= 0", "= -1 EIO (Input/output error)"), None),
    ],
)
def test_sync_counts_only_for_same_file_after_write(line: str, expected: float | None) -> None:
    durable = durable_at(strace.parse([_WRITE, line]), "v1", "/d/member/wal/")
    assert durable == (None if expected is None else pytest.approx(expected, abs=1e-6))


_SUBMIT = (
    "1000.%06d io_submit(0x7f20, 1, [{aio_data=0x7, aio_lio_opcode=IOCB_CMD_FDSYNC, "
    "aio_fildes=9</d/member/wal/1.wal>}]) = 1 <0.000005>"
)
_ENDED = (
    "1000.000400 io_getevents(0x7f20, 1, 1, [{data=%s, obj=0x7f21, res=%d, res2=0}], "
    "{tv_sec=0, tv_nsec=0}) = 1 <0.000100>"
)


@pytest.mark.parametrize(
    ("submitted", "result", "expected"),
    [(200, 0, 1000.0005), (120, 0, None), (200, -5, None)],
)
def test_kernel_sync_counts_once_completion_is_read(
    submitted: int, result: int, expected: float | None
) -> None:
    lines = [_WRITE, _SUBMIT % submitted]
    assert durable_at(strace.parse(lines), "v1", "/d/member/wal/") is None
    # Each thread has its own trace file, so lines are unordered.
    lines.insert(0, _ENDED % ("0x7", result))
    durable = durable_at(strace.parse(lines), "v1", "/d/member/wal/")
    assert durable == (None if expected is None else pytest.approx(expected, abs=1e-6))


@pytest.mark.parametrize(("result", "expected"), [(4096, 1000.0005), (512, None), (-5, None)])
def test_synchronous_write_counts_once_complete(result: int, expected: float | None) -> None:
    request = (
        "1000.000100 io_submit(0x7f20, 1, [{aio_data=0x7, aio_rw_flags=RWF_DSYNC, "
        "aio_lio_opcode=IOCB_CMD_PWRITE, "
        'aio_fildes=9</d/member/wal/1.wal>, aio_buf="..v1..", aio_nbytes=4096, aio_offset=0}]) '
        "= 1 <0.000005>"
    )
    durable = durable_at(strace.parse([request, _ENDED % ("0x7", result)]), "v1", "/d/member/wal/")
    assert durable == (None if expected is None else pytest.approx(expected, abs=1e-6))


def test_completion_without_request_is_invalid() -> None:
    with pytest.raises(KeyError):
        strace.parse([_WRITE, _SUBMIT % 200, _ENDED % ("0x8", 0)])
