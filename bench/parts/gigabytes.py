"""Stores of 1 to 8 GB: restart, disk writes, backup, restore, and a new member catching up.

Needs 16 GB of memory and 40 GB of disk. Each step runs once, and takes a few minutes.
"""

import contextlib
import itertools
import os
import random
import shutil
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

import grpc

from bench.figures import BenchError, Goal, Section, Table
from bench.growth import post_until_ok, running, section
from bench.grpc_load import h2load
from bench.load import cpu_seconds
from bench.parts import Options, say
from bench.processes import disk_bytes, kill_own, memory, wait_quiet
from bench.systems import System, etcd, free_first_port, ours
from kvstore.cli.serve.processes import NodeProcess, stop_all
from kvstore.client import Client
from kvstore.errors import KvstoreError
from kvstore.member.api.grpc.encode import encode
from kvstore.types import PutRequest

GB: Final = 10**9
QUICK_SCALE: Final = 15
LARGE_BYTES: Final = 100_000
LARGE_CALLERS: Final = 16
SMALL_BYTES: Final = 1_000
ETCD_STEPS: Final = 3
PUT: Final = "/etcdserverpb.KV/Put"
FLAGS: Final = (f"--quota-backend-bytes={10 << 30}",)
WAIT_SECONDS_MAX: Final = 900.0
WRITES_PER_SECOND: Final = 40
KVSTORE: Final = (sys.executable, "-m", "kvstore.cli")

RESTART_RATIO_MAX: Final = 0.8
PEAK_RATIO_MAX: Final = 1.1
WRITTEN_RATIO_MAX: Final = 1.0

TEXT: Final = """\
Each step runs once, with default settings and a 10 GiB quota. Values are random, and 100 kB each
unless stated otherwise. CPU time is user plus system time, and is the figure to compare: elapsed
times depend on what else the machine runs. Memory is the peak resident set size (VmHWM), which for
etcd includes its mapped file.

A restart follows a SIGKILL, and lasts until the first
linearizable get. Disk writes are the process's `write_bytes` while 64 gRPC callers overwrite a 1 kB
value, with a compaction after each twentieth of the store's size. For kvstore, this covers one
whole cycle from snapshot to snapshot. etcd has no such cycle, and runs three twentieths.

kvstore's restart time goes to faulting in memory for all the data, which etcd only maps, and to
checking and applying the log since the last snapshot. It writes each byte three times: to zero-fill
the log, to the log, and to a snapshot.

The new member joins as a learner while a client writes up to 4 MB/s. It has caught up when it has
applied what the leader had committed a moment before."""


class Usage(NamedTuple):
    """The cost of one step."""

    seconds: float
    cpu_seconds: float
    peak_bytes: int

    def row(self, title: str) -> list[str]:
        """Return the table row, and print it."""
        row = [title, f"{self.cpu_seconds:.1f}", f"{self.seconds:.0f}", _mb(self.peak_bytes)]
        say(" | ".join(row))
        return row


def measure(options: Options, base_dir: Path) -> Section:
    """Run all steps.

    Raises:
        BenchError: A system or a command failed.
    """
    unit = GB // QUICK_SCALE if options.quick else GB
    systems = [create(free_first_port(), nodes=1, extra=FLAGS) for create in (ours, etcd)]
    rows, restarts, written = [], [], []
    for system in systems:
        with running(system, base_dir):
            rows.append(_load(system, 0, 3 * unit).row(f"{system.name}: load {_gb(3 * unit)}"))
            restarts.append(_restart(system))
            rows.append(restarts[-1].row(f"{system.name}: restart with {_gb(3 * unit)}"))
            if system.name == "kvstore":
                rows += _largest(system, base_dir, 3 * unit, 8 * unit)
    rows += _new_member(base_dir, 3 * unit)
    for system in systems:
        with running(system, base_dir):
            written.append(_written_per_byte(system, unit, base_dir))
    tables = [
        Table(header=["step", "CPU s", "elapsed s", "peak memory, MB"], rows=rows),
        Table(
            header=["system", f"disk bytes written per byte put, {_gb(unit)} store"],
            rows=[
                [each.name, f"{ratio:.2f}"] for each, ratio in zip(systems, written, strict=True)
            ],
        ),
    ]
    goals = _goals(restarts, written, unit)
    return section("gigabytes", "Gigabytes", TEXT, systems, tables, [], goals)


def _goals(restarts: list[Usage], written: list[float], unit: int) -> list[Goal]:
    (mine, theirs), size = restarts, _gb(3 * unit)
    cpu, peak = mine.cpu_seconds / theirs.cpu_seconds, mine.peak_bytes / (3 * unit)
    disk = f"disk bytes written per byte put, {_gb(unit)} store"
    return [
        Goal(
            what=what,
            wanted=f"at most {most:g} times {of}",
            result=f"{ratio:.2f} times {of}",
            met=ratio <= most,
        )
        for what, ratio, most, of in (
            (f"CPU time to restart with {size}", cpu, RESTART_RATIO_MAX, "etcd's"),
            (f"peak memory of a restart with {size}", peak, PEAK_RATIO_MAX, "the data"),
            (disk, written[0] / written[1], WRITTEN_RATIO_MAX, "etcd's"),
        )
    ]


def _gb(size_bytes: int) -> str:
    return f"{size_bytes / GB:.2g} GB"


def _mb(size_bytes: int) -> str:
    return f"{size_bytes / 1e6:,.0f}"


def _put_large(url: str, numbers: range) -> None:
    """Put a large value at each key, over gRPC."""
    value = random.randbytes(LARGE_BYTES)
    calls: deque[Any] = deque()
    with grpc.insecure_channel(url.removeprefix("http://")) as channel:
        put = channel.unary_unary(PUT)
        try:
            for number in numbers:
                request = encode(PutRequest(b"key-%08d" % number, value))
                calls.append(put.future(request, timeout=WAIT_SECONDS_MAX))
                if len(calls) == LARGE_CALLERS:
                    calls.popleft().result()
            for call in calls:
                call.result()
        except grpc.RpcError as error:
            raise BenchError(f"a put to {url} failed: {error}") from error


def _put_small(url: str, count: int, directory: Path) -> None:
    """Overwrite one key with small values, over gRPC."""
    message, body = encode(PutRequest(b"small", random.randbytes(SMALL_BYTES))), directory / "body"
    body.write_bytes(b"\0" + len(message).to_bytes(4, "big") + message)
    options = [f"-n{count}", "-c8", "-m8", f"-d{body}", "-Hcontent-type: application/grpc"]
    subprocess.run(
        [h2load(), *options, "-Hte: trailers", url + PUT], capture_output=True, check=True
    )


def _load(system: System, start_bytes: int, stop_bytes: int) -> Usage:
    """Grow a store with large values, and return the leader's usage."""
    pid, url = system.pids[system.leader()], system.leader_url()
    started, before = time.monotonic(), cpu_seconds([pid])
    numbers = range(start_bytes // LARGE_BYTES, stop_bytes // LARGE_BYTES)
    _put_large(url, numbers)
    seconds = time.monotonic() - started
    _wait_idle(system)
    return Usage(seconds, cpu_seconds([pid]) - before, memory(pid).peak)


def _wait_idle(system: System) -> None:
    while not wait_quiet(system.pids) or _is_snapshotting(system):
        system.check_alive()


def _is_snapshotting(system: System) -> bool:
    return any(any(path.glob("member/snap/*.new")) for path in system.data_dirs)


def _kill(system: System) -> None:
    kill_own(system.pids[0])
    system.stop()


def _restart(system: System) -> Usage:
    _kill(system)
    started = time.monotonic()
    system.restart(0)
    post_until_ok(system, "/v3/kv/range", b'{"key":"AA=="}', WAIT_SECONDS_MAX)
    return Usage(time.monotonic() - started, cpu_seconds(system.pids), memory(system.pids[0]).peak)


def _command(*arguments: str) -> Usage:
    """Run a kvstore command."""
    started = time.monotonic()
    with subprocess.Popen([*KVSTORE, *arguments], stdout=subprocess.DEVNULL) as child:
        _, status, usage = os.wait4(child.pid, 0)
    if status:
        raise BenchError(f"kvstore {' '.join(arguments)} failed")
    return Usage(time.monotonic() - started, usage.ru_utime + usage.ru_stime, usage.ru_maxrss << 10)


def _largest(system: System, base_dir: Path, start_bytes: int, size_bytes: int) -> list[list[str]]:
    """Grow the store further; then restart it, back it up and restore it."""
    size, directory = _gb(size_bytes), system.data_dirs[0]
    rows = [_load(system, start_bytes, size_bytes).row(f"kvstore: load up to {size}")]
    title = f"kvstore: restart with {size} ({_gb(disk_bytes(directory))} on disk)"
    rows.append(_restart(system).row(title))
    _wait_idle(system)
    before, backups = cpu_seconds(system.pids), base_dir / "backups"
    client = _command("backup", f"--endpoints={system.urls[0]}", f"--to={backups}")
    node = Usage(client.seconds, cpu_seconds(system.pids) - before, memory(system.pids[0]).peak)
    rows += [client.row(f"back up and verify {size}: client"), node.row(f"back up {size}: node")]
    _kill(system)
    shutil.rmtree(directory)
    [backup] = backups.iterdir()
    restore = _command("snapshot", "restore", str(backup), f"--data-dir={directory}")
    rows.append(restore.row(f"restore {size}"))
    shutil.rmtree(backups)
    rows.append(_restart(system).row(f"first start of the restored {size}"))
    with Client(system.urls) as reader:
        count = reader.get(b"key-", range_end=b"key.", count_only=True).count
    if count != size_bytes // LARGE_BYTES:
        raise BenchError(f"the restored store has {count} keys")
    return rows


@contextlib.contextmanager
def _writing(urls: list[str]) -> Iterator[list[KvstoreError]]:
    """Write steadily in a thread, and collect the errors."""
    stop, value = threading.Event(), random.randbytes(LARGE_BYTES)
    errors: list[KvstoreError] = []

    def write() -> None:
        with Client(urls) as client:
            while not stop.wait(1 / WRITES_PER_SECOND):
                try:
                    client.put(b"busy", value)
                except KvstoreError as error:
                    errors.append(error)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield errors
    finally:
        stop.set()
        thread.join()


def _new_member(base_dir: Path, size_bytes: int) -> list[list[str]]:
    """Load three nodes, and add a fourth under writes."""
    system = ours(free_first_port(), extra=FLAGS)
    with running(system, base_dir), Client(system.urls, timeout=60) as client:
        rows = [_load(system, 0, size_bytes).row(f"three nodes: load {_gb(size_bytes)}, leader")]
        port, leader = free_first_port(), system.pids[system.leader()]
        url, peer_url = (f"http://127.0.0.1:{each}" for each in (port, port + 1))
        members = client.member_add([peer_url], learner=True).members
        cluster = ",".join(f"{each.name or 'new'}={each.peerURLs[0]}" for each in members)
        flags = [
            *("--name=new", f"--data-dir={base_dir / system.name / 'new'}"),
            *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
            *(f"--listen-peer-urls={peer_url}", f"--initial-advertise-peer-urls={peer_url}"),
            *(f"--initial-cluster={cluster}", "--initial-cluster-state=existing", *FLAGS),
        ]
        started, before = time.monotonic(), cpu_seconds([leader])
        node = NodeProcess("new", [*KVSTORE, "serve", *flags], base_dir / "new.log")
        try:
            with _writing(system.urls) as errors:
                _wait_caught_up(client, url, node)
            seconds = time.monotonic() - started
            joined = Usage(seconds, cpu_seconds([node.pid]), memory(node.pid).peak)
        finally:
            stop_all([node])
        snapshots = node.log_path.read_text().count("installed the snapshot")
        title = f"new member catches up (snapshots: {snapshots}, failed writes: {len(errors)})"
        sent = Usage(seconds, cpu_seconds([leader]) - before, memory(leader).peak)
        return [*rows, joined.row(title), sent.row("the leader during that time")]


def _wait_caught_up(cluster: Client, url: str, node: NodeProcess) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    with Client([url]) as member:
        while node.is_alive() and time.monotonic() < deadline:
            with contextlib.suppress(KvstoreError):
                committed = cluster.status().raftIndex
                time.sleep(0.5)
                if member.status().raftAppliedIndex >= committed:
                    return
    raise BenchError(f"the new member did not catch up:\n{node.log_tail()}")


def _written_bytes(pid: int) -> int:
    fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(fields["write_bytes"])


def _compact(url: str) -> int:
    """Compact all history, and return the revision."""
    with Client([url], timeout=WAIT_SECONDS_MAX) as client:
        header = client.put(b"small", b"").header
        assert header is not None, "a response has a header"
        client.compact(header.revision, physical=True)
        return header.revision


def _written_per_byte(system: System, size_bytes: int, base_dir: Path) -> float:
    """Write small values to a full store, and return the disk bytes written per byte put."""
    _load(system, 0, size_bytes)
    (pid,), (url,), step_bytes = system.pids, system.urls, size_bytes // 20

    def snapshots() -> set[str]:
        return {path.name.partition(".")[0] for path in system.data_dirs[0].glob("member/snap/0*")}

    def repeat(write: Callable[[], None]) -> int:
        """Write and compact until kvstore takes a snapshot, and return the revision."""
        known, revision = snapshots(), 0
        for step in itertools.count(1):
            write()
            revision = _compact(url)
            if snapshots() - known if system.name == "kvstore" else step == ETCD_STEPS:
                break
        _wait_idle(system)
        return revision

    if system.name == "kvstore":
        repeat(lambda: _put_large(url, range(step_bytes // LARGE_BYTES)))
    first, before = _compact(url), _written_bytes(pid)
    last = repeat(lambda: _put_small(url, step_bytes // SMALL_BYTES, base_dir))
    put_bytes = (last - first) * SMALL_BYTES
    ratio = (_written_bytes(pid) - before) / put_bytes
    say(f"{system.name}: {ratio:.2f} disk bytes per byte put, over {_mb(put_bytes)} MB")
    return ratio
