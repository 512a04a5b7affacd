"""Tests that direct writes produce the same file contents as buffered writes."""

import ctypes
import errno
import mmap
import os
import select
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.support.kernel_sync import unavailable_reason
from tests.wal.support import ManualLoop
from wal import aio
from wal.aio import BLOCK_BYTES, SystemCalls, supports_async_direct_io
from wal.disk import OsDisk
from wal.interfaces import SECTOR_BYTES, File, OsFile
from wal.io_thread import OsLane
from wal.segment import prepare, segment_path

SIZE = 64 * BLOCK_BYTES


class _Bench:
    """A real disk with zero-filled files."""

    def __init__(self, directory: Path) -> None:
        self.loop = ManualLoop()
        self.disk = OsDisk(self.loop.call_soon_threadsafe, self.loop)
        self.lane = self.disk.lane("test")
        self.done: list[Any] = []
        self.files: list[File] = []
        self._directory = directory

    def file(self, size: int = SIZE) -> File:
        file = self.disk.create(str(self._directory / f"file-{len(self.files)}"))
        file.write((bytes(size),), 0)
        file.sync()
        self.files.append(file)
        return file

    def write(self, file: File, data: bytes, offset: int) -> None:
        count = len(self.done) + 1
        self.lane.write_and_sync(file, (data[:48], data[48:]), offset, self.done.append)
        self.loop.run_until(lambda: len(self.done) == count)

    @property
    def is_direct(self) -> bool:
        """Return whether the last write was direct."""
        assert isinstance(self.lane, OsLane)
        writer = self.lane._direct
        return writer is not None and writer._end >= 0


@pytest.fixture
def bench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[_Bench]:
    # Freeze the clock, or a busy machine would make the disk look slow.
    monkeypatch.setattr("wal.io_thread.monotonic", lambda: 0.0)
    file = tmp_path / "any"
    file.touch()
    with file.open() as opened:
        reason = unavailable_reason() or (
            "" if supports_async_direct_io(opened.fileno()) else "not on this disk"
        )
    if reason:
        pytest.skip(reason)
    bench = _Bench(tmp_path)
    yield bench
    bench.lane.close()
    for each in bench.files:
        each.close()
    bench.loop.close()


@pytest.mark.parametrize("seed", range(8))
def test_consecutive_writes_read_back(bench: _Bench, seed: int) -> None:
    rng = Random(seed)
    files = [bench.file(), bench.file()]
    expected = [bytearray(SIZE), bytearray(SIZE)]
    ends = [0, 0]
    ways = set()
    while True:
        which = int(rng.random() < 0.2)
        offset = ends[which]
        length = SECTOR_BYTES * rng.choice((1, 1, 2, 3, 7, 8, 9, 17))
        if offset + length > SIZE:
            break
        data = rng.randbytes(length)
        if rng.random() < 0.2:
            # A buffered write, as the I/O thread does.
            files[which].write((data,), offset)
            files[which].sync()
        else:
            bench.write(files[which], data, offset)
            ways.add(bench.is_direct)
        expected[which][offset : offset + length] = data
        ends[which] = offset + length
        files[which].uncache()
        assert files[which].read(SIZE, 0) == expected[which]
    assert ways == {True}
    assert set(bench.done) == {None}


def test_block_past_the_end_of_the_file_is_buffered(bench: _Bench) -> None:
    size = BLOCK_BYTES + 2 * SECTOR_BYTES
    file = bench.file(size)
    bench.write(file, b"a" * SECTOR_BYTES, BLOCK_BYTES)
    ways = [bench.is_direct]
    bench.write(file, b"b" * SECTOR_BYTES, 0)
    assert [*ways, bench.is_direct] == [False, True]
    assert file.size() == size
    assert file.read(SECTOR_BYTES, BLOCK_BYTES) == b"a" * SECTOR_BYTES


@pytest.mark.parametrize(("error", "direct_later"), [(errno.EAGAIN, True), (errno.EINVAL, False)])
def test_rejected_direct_write_is_buffered(
    bench: _Bench, error: int, direct_later: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = bench.file()

    def fail(*_request: object) -> None:
        raise OSError(error, os.strerror(error))

    with monkeypatch.context() as patched:
        patched.setattr(SystemCalls, "submit_write", fail)
        bench.write(file, b"a" * SECTOR_BYTES, 0)
    bench.write(file, b"b" * SECTOR_BYTES, SECTOR_BYTES)
    assert bench.is_direct is direct_later
    assert file.read(2 * SECTOR_BYTES, 0) == b"a" * SECTOR_BYTES + b"b" * SECTOR_BYTES


def test_disk_with_larger_blocks_uses_buffered_writes(
    bench: _Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    submit = SystemCalls.submit_write

    def misalign(*request: Any) -> None:
        *rest, length, offset = request
        submit(*rest, length - 1, offset)  # type: ignore[call-arg]

    monkeypatch.setattr(SystemCalls, "submit_write", misalign)
    file = bench.file()
    # The request is accepted but completes with an error. Later jobs wait for the retry.
    bench.lane.write_and_sync(file, (b"a" * SECTOR_BYTES,), 0, bench.done.append)
    bench.lane.submit(lambda: file.read(1, 0), bench.done.append)
    bench.loop.run_until(lambda: len(bench.done) == 2)
    assert bench.done == [None, b"a"]
    for place in (1, 2):
        bench.write(file, b"b" * SECTOR_BYTES, place * SECTOR_BYTES)
        assert not bench.is_direct
    assert file.read(SIZE, 0).rstrip(b"\0") == b"a" * SECTOR_BYTES + b"b" * 2 * SECTOR_BYTES


def test_short_direct_write_fails(bench: _Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    result = SystemCalls.result

    def less(calls: SystemCalls, context: int, *, wait: bool) -> tuple[int, int] | None:
        taken = result(calls, context, wait=wait)
        return None if taken is None else (taken[0], taken[1] - SECTOR_BYTES)

    monkeypatch.setattr(SystemCalls, "result", less)
    bench.write(bench.file(), bytes(SECTOR_BYTES), 0)
    (error,) = bench.done
    assert isinstance(error, OSError)
    assert error.errno == errno.EIO


@pytest.mark.parametrize(
    ("name", "value"), [("platform.machine", lambda: "riscv64"), ("sys.maxsize", 2**31 - 1)]
)
def test_direct_writes_are_disabled_without_aio(
    bench: _Bench, name: str, value: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    def is_opened() -> bool:
        file = bench.file()
        assert isinstance(file, OsFile)
        return file.direct_descriptor >= 0

    assert is_opened()
    monkeypatch.setattr(name, value)
    assert not is_opened()


def test_closed_file_leaks_no_descriptor(bench: _Bench) -> None:
    # The first write allocates the shared resources.
    bench.write(bench.file(), bytes(SECTOR_BYTES), 0)
    before = len(os.listdir("/proc/self/fd"))
    file = bench.file()
    bench.write(file, bytes(SECTOR_BYTES), 0)
    assert bench.is_direct
    file.close()
    assert len(os.listdir("/proc/self/fd")) == before


@pytest.mark.parametrize(
    ("mount", "expected"),
    [
        ("30 1 {device} / /data rw,noatime shared:1 - ext4 /dev/sda1 rw", True),
        ("30 1 {device} /deep /data rw - xfs /dev/sda1 rw,attr2", True),
        ("30 1 {device} / /data rw - ext4 /dev/sda1 rw,data=journal", False),
        ("30 1 {device} / /data rw - btrfs /dev/sda1 rw", False),
        ("30 1 999:9 / /data rw - ext4 /dev/sda1 rw", False),
        (None, False),
    ],
)
def test_direct_writes_are_used_only_on_asynchronous_file_systems(
    mount: str | None, expected: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mounts = tmp_path / "mounts"
    monkeypatch.setattr(aio, "_MOUNTS", mounts)
    device = os.stat(tmp_path).st_dev
    if mount is not None:
        number = f"{os.major(device)}:{os.minor(device)}"
        mounts.write_text(f"22 30 0:21 / /proc rw - proc proc rw\n{mount.format(device=number)}\n")
    descriptor = os.open(tmp_path, os.O_RDONLY)
    assert supports_async_direct_io(descriptor) is expected
    os.close(descriptor)


def _cached_share(path: str) -> float:
    """Return the fraction of a file that is in the page cache, using ``mincore(2)``."""
    with Path(path).open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        address = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(memory)))
        pages = ctypes.create_string_buffer(len(memory) // mmap.PAGESIZE)
        assert ctypes.CDLL(None).mincore(address, ctypes.c_size_t(len(memory)), pages) == 0
    return sum(page & 1 for page in pages.raw) / len(pages)


@pytest.mark.parametrize("is_direct", [True, False])
def test_segment_zeros_stay_cached_only_for_buffered_writes(
    bench: _Bench, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_direct: bool
) -> None:
    if not is_direct:
        monkeypatch.setattr(aio, "_FILE_SYSTEMS", frozenset())
    size = 4 << 20
    file = prepare(bench.disk, str(tmp_path), 1, size, lambda _: True)
    bench.files.append(file)
    assert (_cached_share(segment_path(str(tmp_path), 1)) < 0.5) == is_direct
    bench.write(file, b"a" * SECTOR_BYTES, SECTOR_BYTES)
    assert bench.is_direct == is_direct
    assert file.read(size, 0) == (bytes(SECTOR_BYTES) + b"a" * SECTOR_BYTES).ljust(size, b"\0")


def test_finished_write_does_not_wait_for_the_disk_while_the_loop_is_busy(bench: _Bench) -> None:
    bench.lane.write_and_sync(bench.file(), (bytes(SECTOR_BYTES),), 0, bench.done.append)
    lane: Any = bench.lane
    select.select([lane._kernel_sync._signal], [], [], 60)
    assert (bench.lane.disk_seconds(5.0), bench.done) == (0.0, [])
    bench.loop.run_until(lambda: bench.done == [None])
