"""The in-memory server's private file system."""

import errno
import sys
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from wal.interfaces import DirectoryLock, File, Job, Lane, write_and_sync


class _File:
    """A file's contents, shared by everyone who opens it."""

    def __init__(self) -> None:
        self._data = bytearray()

    def read(self, length: int, offset: int) -> bytes:
        return bytes(self._data[offset : offset + length])

    def write(self, parts: Sequence[bytes], offset: int) -> None:
        chunk = b"".join(parts)
        self._data.extend(bytes(max(0, offset - len(self._data))))
        self._data[offset : offset + len(chunk)] = chunk

    def sync(self) -> None:
        """Do nothing: there is no backing storage."""

    def size(self) -> int:
        return len(self._data)

    def uncache(self) -> None: ...

    def close(self) -> None: ...


class _Lock:
    """A no-op lock, because no other process can use the disk."""

    def release(self) -> None: ...


class _Lane:
    """A job queue that runs one job per event loop iteration."""

    def __init__(self, call_soon: Callable[[Callable[[], None]], object]) -> None:
        self._call_soon = call_soon
        self._jobs: deque[Job] = deque()

    def submit[T](self, job: Callable[[], T], done: Callable[[T | BaseException], None]) -> None:
        self._jobs.append((job, done))
        self._call_soon(self._run_next)

    def write_and_sync(
        self,
        file: File,
        parts: Sequence[bytes],
        offset: int,
        done: Callable[[BaseException | None], None],
    ) -> None:
        self.submit(partial(write_and_sync, file, parts, offset), done)

    def disk_seconds(self, elapsed_seconds: float) -> float:
        return elapsed_seconds

    def _run_next(self) -> None:
        if self._jobs:
            job, done = self._jobs.popleft()
            try:
                result = job()
            except Exception as error:  # noqa: BLE001 - passed to the callback, as on a real disk
                result = error
            done(result)

    def close(self) -> None:
        while self._jobs:
            self._run_next()


class VolatileDisk:
    """An in-memory ``wal.interfaces.Disk``, driven by an event loop's ``call_soon``."""

    def __init__(self, call_soon: Callable[[Callable[[], None]], object]) -> None:
        self._call_soon: Final = call_soon
        self._files: dict[str, _File] = {}

    def make_directory(self, path: str) -> None:
        """Do nothing: directories are implied by file names."""

    def list(self, path: str) -> list[str]:
        """Return the names in a directory, sorted."""
        prefix = f"{path}/"
        inside = [name[len(prefix) :] for name in self._files if name.startswith(prefix)]
        return sorted({name.partition("/")[0] for name in inside})

    def create(self, path: str) -> File:
        """Create an empty file."""
        if path in self._files:
            raise FileExistsError(errno.EEXIST, "File exists", path)
        self._files[path] = _File()
        return self._files[path]

    def open(self, path: str) -> File:
        """Open an existing file."""
        if path not in self._files:
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", path)
        return self._files[path]

    def open_to_read(self, path: str) -> File:
        """Open an existing file."""
        return self.open(path)

    def is_same_file(self, path: str, file: File) -> bool:
        """Return whether ``path`` still names an open file."""
        return self._files.get(path) is file

    def rename(self, source: str, target: str) -> None:
        """Rename a file or a directory."""
        for name in self._names(source):
            self._files[target + name[len(source) :]] = self._files.pop(name)

    def remove(self, path: str) -> None:
        """Delete a file."""
        self.open(path)
        del self._files[path]

    def remove_tree(self, path: str) -> None:
        """Delete a directory and its contents."""
        for name in self._names(path):
            del self._files[name]

    def sync_directory(self, path: str) -> None:
        """Do nothing."""

    def free_bytes(self, path: str) -> int:
        """Report unlimited space."""
        del path
        return sys.maxsize

    def rest(self, seconds: float) -> None:
        """Do nothing: no other process uses this disk."""

    def lock(self, directory: str) -> DirectoryLock:
        """Return a no-op directory lock."""
        del directory
        return _Lock()

    def lane(self, name: str) -> Lane:
        """Create a job queue."""
        del name
        return _Lane(self._call_soon)

    def _names(self, path: str) -> tuple[str, ...]:
        """Return the names of the files at or under a path."""
        return tuple(name for name in self._files if f"{name}/".startswith(f"{path}/"))
