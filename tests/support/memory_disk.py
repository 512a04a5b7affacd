"""An in-memory disk with crash semantics and fault injection.

It replaces ``wal.disk.OsDisk`` in tests and the simulator, and is harsher than any correct real
disk. In a crash, each unsynced sector and directory change survives or is lost independently, and a
file that grew may end anywhere.

I/O jobs never run on their own. Without ``schedule``, they wait for ``run_next`` or
``run_pending``. Otherwise ``schedule`` is called once per job and decides when it runs, which lets
the simulator model disk latency.
"""

import errno
import sys
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from random import Random

from wal.aio import BLOCK_BYTES
from wal.errors import LockedError
from wal.interfaces import SECTOR_BYTES, DirectoryLock, File, Job, Lane, write_and_sync

TORN_SHARE = 0.5
"""The fraction of files with unsynced growth that a power cut tears."""


class PowerCutError(BaseException):
    """The power failed during a job. The product must not catch this, because its process
    is dead.
    """


def _ignore_step(kind: str, path: str, offset: int, parts: Sequence[bytes]) -> None:
    """Do nothing; this is the default ``on_step``."""


class _Inode:
    """A file's visible and durable bytes. ``dirty`` holds the sectors in which they differ, and
    ``path`` is the file's latest name.
    """

    __slots__ = ("data", "dirty", "path", "synced")

    def __init__(self, path: str) -> None:
        self.path = path
        self.data = bytearray()
        self.synced = bytearray()
        self.dirty: set[int] = set()

    def write(self, chunk: bytes, offset: int) -> None:
        end = offset + len(chunk)
        if end > len(self.data):
            self.data.extend(bytes(end - len(self.data)))
        self.data[offset:end] = chunk
        self.dirty.update(range(offset // SECTOR_BYTES, -(-end // SECTOR_BYTES)))

    def sync(self) -> None:
        self.synced.extend(bytes(len(self.data) - len(self.synced)))
        for sector in self.dirty:
            self._keep(sector)
        self.dirty.clear()

    def crash(self, rng: Random) -> bool:
        """Lose none, all or a random subset of the unsynced sectors.

        A file that grew may be left at any length. A preallocated file, such as a log segment,
        keeps its size, and each sector is written atomically, which the log format relies on.

        Returns:
            Whether the file's tail was torn.
        """
        size = len(self.synced)
        survival = rng.choice((0.0, 0.5, 1.0))
        survivors = [sector for sector in sorted(self.dirty) if rng.random() < survival]
        if survivors:
            end = min((survivors[-1] + 1) * SECTOR_BYTES, len(self.data))
            self.synced.extend(bytes(max(0, end - len(self.synced))))
        for sector in survivors:
            self._keep(sector)
        is_torn = len(self.synced) > size and rng.random() < TORN_SHARE
        if is_torn:
            del self.synced[rng.randrange(size, len(self.synced)) :]
        self.data = bytearray(self.synced)
        self.dirty.clear()
        return is_torn

    def _keep(self, sector: int) -> None:
        start = sector * SECTOR_BYTES
        end = start + SECTOR_BYTES
        self.synced[start:end] = self.data[start:end]


class _MemoryFile:
    """An open file, which a crash invalidates."""

    __slots__ = ("_boot", "_closed", "_disk", "_inode")

    def __init__(self, disk: MemoryDisk, inode: _Inode) -> None:
        self._disk = disk
        self._inode = inode
        self._boot = disk.boots
        self._closed = False

    def read(self, length: int, offset: int) -> bytes:
        self._check()
        return bytes(self._inode.data[offset : offset + length])

    def write(self, parts: Sequence[bytes], offset: int) -> None:
        self._check()
        chunk = b"".join(parts)
        self._disk.take_step("write")
        self._disk.take_room(offset + len(chunk) - len(self._inode.data))
        self._inode.write(chunk, offset)
        self._disk.on_step("write", self._inode.path, offset, parts)

    def sync(self) -> None:
        self._check()
        try:
            self._disk.take_step("sync")
        except OSError:
            # As on Linux, pages that failed to write are marked clean: reads still see them, but no
            # later sync writes them.
            self._inode.dirty.clear()
            raise
        self._disk.syncs += 1
        self._inode.sync()

    def size(self) -> int:
        self._check()
        return len(self._inode.data)

    def uncache(self) -> None:
        self._check()

    def close(self) -> None:
        self._closed = True

    def is_open_on(self, inode: _Inode | None) -> bool:
        return not self._closed and self._inode is inode

    def _check(self) -> None:
        if self._closed or self._boot != self._disk.boots:
            raise OSError(errno.EBADF, "the file is closed")


class _MemoryLock:
    __slots__ = ("_directory", "_held")

    def __init__(self, held: set[str], directory: str) -> None:
        if directory in held:
            raise LockedError(directory, 0)
        held.add(directory)
        self._held = held
        self._directory = directory

    def release(self) -> None:
        self._held.discard(self._directory)


def append_and_sync(file: File, parts: Sequence[bytes], offset: int) -> None:
    """Write and sync a batch, which must be the last data in its file."""
    end = offset + sum(map(len, parts))
    rest = file.read(-end % BLOCK_BYTES, end)
    assert not rest.strip(b"\0"), "data follows the batch; a direct write would zero it"
    write_and_sync(file, parts, offset)


class _MemoryLane:
    """A queue of jobs. Each runs atomically between loop steps, unless a crash interrupts it."""

    __slots__ = ("_disk", "hangs", "jobs", "name")

    def __init__(self, disk: MemoryDisk, name: str) -> None:
        self._disk = disk
        self.name = name
        self.hangs = False
        self.jobs: deque[Job] = deque()

    def submit[T](self, job: Callable[[], T], done: Callable[[T | BaseException], None]) -> None:
        self.jobs.append((job, done))
        if self._disk.schedule is not None:
            self._disk.schedule(self.run_next)

    def write_and_sync(
        self,
        file: File,
        parts: Sequence[bytes],
        offset: int,
        done: Callable[[BaseException | None], None],
    ) -> None:
        self.submit(partial(append_and_sync, file, parts, offset), done)

    def disk_seconds(self, elapsed_seconds: float) -> float:
        return elapsed_seconds

    def run_next(self) -> None:
        """Run the oldest job and report its result, unless the disk is hung."""
        if self.jobs and not self.hangs:
            self._run()

    def _run(self) -> None:
        job, done = self.jobs.popleft()
        result: object
        try:
            result = job()
        except Exception as error:  # noqa: BLE001 - handed over whole, as the real lane does
            result = error
        done(result)

    def close(self) -> None:
        while self.jobs:
            self._run()
        if self in self._disk.lanes:
            self._disk.lanes.remove(self)


class MemoryDisk:
    """An in-memory disk. ``capacity_bytes`` limits the total file size, unless it is None.

    ``syncs`` counts file syncs and ``boots`` counts crashes. Tests may set ``capacity_bytes``,
    ``failures`` (the error that the next "write" or "sync" raises), ``steps_left`` (the number of
    writes, syncs and directory changes before the power fails, or None), ``on_power_cut`` (called
    when that happens) and ``on_step``.

    ``on_step`` is called inside the job for each mutating step, with its kind ("write", "create",
    "rename", "remove"), the path and, for a write, the offset and parts.
    """

    def __init__(
        self,
        *,
        capacity_bytes: int | None = None,
        schedule: Callable[[Callable[[], None]], object] | None = None,
    ) -> None:
        self.capacity_bytes = capacity_bytes
        self.schedule = schedule
        self.failures: dict[str, OSError] = {}
        self.steps_left: int | None = None
        self.on_step: Callable[[str, str, int, Sequence[bytes]], None] = _ignore_step
        self.on_power_cut: Callable[[], None] | None = None
        self.entries_lost_total = 0
        self.files_torn_total = 0
        self.syncs = 0
        self.boots = 0
        self.lanes: list[_MemoryLane] = []
        self._names: dict[str, _Inode] = {}
        self._durable_names: dict[str, _Inode] = {}
        self._changes: list[tuple[str, Callable[[dict[str, _Inode]], None]]] = []
        """Directory changes that are not durable yet: the affected name and the change."""
        self._locks: set[str] = set()

    # ---------------------------------------------------------------------- the Disk protocol

    def make_directory(self, path: str) -> None:
        """Do nothing: directories are implied by file names."""

    def list(self, path: str) -> list[str]:
        """Return the sorted names in a directory, which exists only if it is not empty."""
        return sorted({name[len(path) + 1 :].partition("/")[0] for name in self._below(path)})

    def create(self, path: str) -> File:
        """Create and open an empty file."""
        self.take_step("create")
        if path in self._names:
            raise FileExistsError(errno.EEXIST, "the name is taken", path)
        inode = _Inode(path)
        self._change(path, lambda names: names.update({path: inode}))
        self.on_step("create", path, 0, ())
        return _MemoryFile(self, inode)

    def open(self, path: str) -> File:
        """Open an existing file."""
        return _MemoryFile(self, self._inode(path))

    def open_to_read(self, path: str) -> File:
        """Open an existing file."""
        return self.open(path)

    def is_same_file(self, path: str, file: File) -> bool:
        """Return whether ``path`` still names an open file."""
        return isinstance(file, _MemoryFile) and file.is_open_on(self._names.get(path))

    def rename(self, source: str, target: str) -> None:
        """Rename a file or directory atomically."""
        self.take_step("rename")
        if self._below(target):
            raise OSError(errno.ENOTEMPTY, "the name is taken", target)
        inside = self._below(source) or (source,)
        moved = {target + name[len(source) :]: self._inode(name) for name in inside}
        for name, inode in moved.items():
            inode.path = name

        def move(names: dict[str, _Inode]) -> None:
            _remove(source, names)
            names.update(moved)

        # As in a journaling file system, changes inside the directory come first.
        self._settle(lambda name: name.startswith(source + "/"))
        self._change(target, move)
        self.on_step("rename", target, 0, ())

    def remove(self, path: str) -> None:
        """Remove a file."""
        self.take_step("remove")
        self._inode(path)
        self._change(path, lambda names: _remove(path, names))
        self.on_step("remove", path, 0, ())

    def remove_tree(self, path: str) -> None:
        """Remove a directory file by file. Once its removal is durable, so is that of its files."""
        for name in self._below(path):
            self.remove(name)
        self._change(path, lambda names: _remove(path, names))

    def sync_directory(self, path: str) -> None:
        """Make the directory's changes durable."""
        self.take_step("sync_directory")
        self._settle(lambda name: name.rpartition("/")[0] == path)

    def rest(self, seconds: float) -> None:
        """Do nothing: no other job runs concurrently."""

    def lock(self, directory: str) -> DirectoryLock:
        """Lock the directory, or raise ``LockedError``."""
        return _MemoryLock(self._locks, directory)

    def lane(self, name: str) -> Lane:
        """Create a job queue."""
        lane = _MemoryLane(self, name)
        self.lanes.append(lane)
        return lane

    # --------------------------------------------------------------------------- test controls

    def run_next(self, name: str) -> None:
        """Run the next job of the named queue."""
        for lane in self.lanes:
            if lane.name == name and lane.jobs:
                lane.run_next()
                return

    def run_pending(self) -> None:
        """Run all pending jobs, oldest queue first."""
        while busy := next((lane for lane in self.lanes if lane.jobs), None):
            busy.run_next()

    def hang(self, name: str) -> Callable[[], None]:
        """Stall the named queue, and return a function that resumes it."""
        lane = next(lane for lane in self.lanes if lane.name == name)
        lane.hangs = True

        def resume() -> None:
            lane.hangs = False
            for _ in lane.jobs:
                assert self.schedule is not None, "hanging requires a scheduler"
                self.schedule(lane.run_next)

        return resume

    def crash(self, rng: Random) -> None:
        """Cut the power, possibly mid-job, losing unsynced data, locks, jobs and open files."""
        self._release_all(rng)
        self._settle(lambda _name: rng.random() < 0.5)
        self._changes.clear()
        self.entries_lost_total += len(self._names.keys() - self._durable_names.keys())
        self._names = dict(self._durable_names)
        for inode in self._names.values():
            self.files_torn_total += inode.crash(rng)

    def kill(self, rng: Random) -> None:
        """Kill the owning process, possibly mid-job. Written data remains, but is not synced."""
        self._release_all(rng)

    def flip(self, path: str, offset: int, mask: int) -> None:
        """Corrupt one byte, in both the visible and the durable data."""
        self.overwrite(path, offset, bytes([self.content(path)[offset] ^ mask]))

    def overwrite(self, path: str, offset: int, chunk: bytes) -> None:
        """Overwrite a byte range, in both the visible and the durable data."""
        inode = self._inode(path)
        for content in (inode.data, inode.synced):
            content[offset : offset + len(chunk)] = chunk

    def cut(self, path: str, size: int) -> None:
        """Truncate a file, in both the visible and the durable data."""
        inode = self._inode(path)
        for content in (inode.data, inode.synced):
            del content[size:]

    def content(self, path: str) -> bytes:
        """Return a file's bytes."""
        return bytes(self._inode(path).data)

    def unsynced(self) -> bool:
        """Return whether a power cut could lose anything now."""
        return bool(self._changes or self.dirty(""))

    def dirty(self, ending: str) -> tuple[str, ...]:
        """Return the files with this suffix that have unsynced data."""
        dirty = [path for path, inode in self._names.items() if inode.dirty]
        return tuple(sorted(path for path in dirty if path.endswith(ending)))

    def written(self) -> Sequence[tuple[str, int]]:
        """Return the durable files, each with the highest offset ever written."""
        files = []
        for path, inode in sorted(self._durable_names.items()):
            length = len(bytes(inode.synced).rstrip(b"\0"))
            if length and self._names.get(path) is inode:
                files.append((path, length))
        return files

    # ------------------------------------------------------------------- called by open files

    def take_step(self, kind: str) -> None:
        """Count one step, and inject any failure or power cut that is due."""
        if self.steps_left is not None:
            if self.steps_left == 0:
                cut, self.on_power_cut = self.on_power_cut, None
                if cut is not None:
                    cut()
                raise PowerCutError
            self.steps_left -= 1
        failure = self.failures.pop(kind, None)
        if failure is not None:
            raise failure

    def take_room(self, growth: int) -> None:
        """Check that there is room for a file to grow."""
        if self.capacity_bytes is None or growth <= 0:
            return
        if self.used_bytes() + growth > self.capacity_bytes:
            raise OSError(errno.ENOSPC, "no space is left")

    def free_bytes(self, path: str) -> int:
        """Return the remaining capacity."""
        if self.capacity_bytes is None:
            return sys.maxsize
        return max(0, self.capacity_bytes - self.used_bytes())

    def used_bytes(self) -> int:
        """Return the total size of all files."""
        return sum(len(inode.data) for inode in self._names.values())

    def _below(self, path: str) -> tuple[str, ...]:
        """Return all files under a directory, recursively."""
        return tuple(sorted(name for name in self._names if name.startswith(path + "/")))

    def _change(self, path: str, change: Callable[[dict[str, _Inode]], None]) -> None:
        """Apply a directory change, which becomes durable when the directory is synced."""
        change(self._names)
        self._changes.append((path, change))

    def _inode(self, path: str) -> _Inode:
        try:
            return self._names[path]
        except KeyError:
            raise FileNotFoundError(errno.ENOENT, "there is no such file", path) from None

    def _settle(self, durable: Callable[[str], bool]) -> None:
        """Make the changes whose (new) name matches a predicate durable, in order."""
        later = []
        for name, change in self._changes:
            if durable(name):
                change(self._durable_names)
            else:
                later.append((name, change))
        self._changes = later

    def _release_all(self, rng: Random) -> None:
        self.on_power_cut = None
        self.on_step = _ignore_step
        self._interrupt_job(rng)
        for lane in self.lanes:
            # An already scheduled ``run_next`` finds nothing to do.
            lane.jobs.clear()
        self.lanes.clear()
        self._locks.clear()
        self.boots += 1
        self.steps_left = None

    def _interrupt_job(self, rng: Random) -> None:
        """Run one in-flight job up to a random step."""
        busy = [lane for lane in self.lanes if lane.jobs]
        if not busy:
            return
        self.steps_left = rng.randrange(4)
        # Its ``done`` callback is always dropped, because the loop is gone.
        job, _done = rng.choice(busy).jobs[0]
        with suppress(PowerCutError, Exception):
            job()


def _remove(path: str, names: dict[str, _Inode]) -> None:
    """Remove a file, or a directory and its contents."""
    for name in [name for name in names if f"{name}/".startswith(f"{path}/")]:
        del names[name]
