"""Finds the process's memory limit: the lowest of its control groups and resource limits."""

import ctypes
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple
lazy import resource

UNLIMITED_BYTES: Final = 1 << 60
"""Version 1 control groups report "no limit" as a number above this."""
MAPPED_BYTES: Final = 128 << 20
"""Thread stacks and libraries, which count toward a resource limit although mostly untouched."""
_M_ARENA_MAX: Final = -8


class MemoryLimit(NamedTuple):
    """A memory limit.

    Attributes:
        source: The setting that imposes it, for messages.
        unusable_bytes: The part of the limit that cannot hold data.
    """

    size_bytes: int
    source: str
    unusable_bytes: int = 0

    @property
    def usable_bytes(self) -> int:
        """The resident memory that the process can reach."""
        return max(0, self.size_bytes - self.unusable_bytes)


def memory_limit() -> MemoryLimit | None:
    """Return the tightest limit, or None. Under a resource limit, also conserve address space."""
    limits = list(resource_limits())
    if limits:
        with suppress(AttributeError, OSError):
            # Otherwise glibc reserves 64 MiB for each thread.
            ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)
    limits += cgroup_limits(lambda path: Path(path).read_text(errors="replace"))
    return min(limits, key=lambda limit: limit.usable_bytes, default=None)


def resource_limits() -> Iterator[MemoryLimit]:
    """Yield the limits on the address space and the data segment."""
    for kind, source in ((resource.RLIMIT_AS, "ulimit -v"), (resource.RLIMIT_DATA, "ulimit -d")):
        soft, _ = resource.getrlimit(kind)
        if 0 <= soft < UNLIMITED_BYTES:
            yield MemoryLimit(soft, source, MAPPED_BYTES)


def cgroup_limits(read: Callable[[str], str]) -> Iterator[MemoryLimit]:
    """Yield the limits of the process's control group and its ancestors, in version 1 or 2.

    Args:
        read: Returns a file's text, or raises ``OSError``.
    """
    try:
        groups, mounts = read("/proc/self/cgroup"), read("/proc/self/mountinfo")
    except OSError:
        return
    for line in groups.splitlines():
        controllers, _, group = line.partition(":")[2].partition(":")
        if controllers and "memory" not in controllers.split(","):
            continue
        name = "memory.limit_in_bytes" if controllers else "memory.max"
        for directory in _directories(mounts, PurePosixPath(group), is_v1=bool(controllers)):
            # A group without a limit has no file, or the text "max".
            with suppress(OSError, ValueError):
                size_bytes = int(read(str(directory / name)))
                if size_bytes < UNLIMITED_BYTES:
                    yield MemoryLimit(size_bytes, f"cgroup {name}")


def _directories(mounts: str, group: PurePosixPath, *, is_v1: bool) -> Iterator[PurePosixPath]:
    """Yield the visible directories of a group and its ancestors (proc_pid_mountinfo(5))."""
    for line in mounts.splitlines():
        mount, _, system = line.partition(" - ")
        kind, options = system.partition(" ")[0], system.rpartition(" ")[2].split(",")
        if (kind == "cgroup" and "memory" in options) if is_v1 else kind == "cgroup2":
            root, point = mount.split(" ")[3:5]
            for each in (group, *group.parents):
                # A container may see only its own group, mounted as the root.
                if each.is_relative_to(root):
                    yield point / each.relative_to(root)
