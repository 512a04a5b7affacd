"""The descendants of this process, which are stopped together with a command."""

import contextlib
import os
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from kvstore.shared.runtime.portable import is_posix

KILL_SECONDS: Final = 5.0
"""How long to wait for killed processes, which may be stuck in the kernel or not ours to kill."""

_PROC: Final = Path("/proc")
_PS: Final = ("ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "stat=", "-o", "lstart=")
_PR_SET_CHILD_SUBREAPER: Final = 36
_STATE, _PARENT, _SESSION, _THREADS, _STARTED = 0, 1, 3, 17, 19
"""The positions of fields in ``/proc/PID/stat`` after the name. See proc_pid_stat(5)."""


class ProcessId(NamedTuple):
    """A process ID, with the start time that distinguishes it from a later reuse."""

    pid: int
    started: bytes


class ProcessTree:
    """The processes that this one starts from now on, directly or indirectly.

    A wrapper script that does not ``exec`` exits on SIGTERM and leaves its server running. A
    process group would reach the server, but would detach the command from the terminal and from
    signals to our own group. So descendants are found in the process table.
    """

    def __init__(self) -> None:
        self._known: set[ProcessId] = set()
        self._inherited: set[ProcessId] = set()
        # Existing children are not ours to stop. In `helper & exec kvstore run`, helper is one.
        self._inherited = set(self.scan())

    def scan(self) -> dict[ProcessId, int]:
        """Return the parent of each running process in the tree.

        A process that was found once stays in the tree when its parent exits.
        """
        table = {
            each: parent
            for each, parent in running_processes().items()
            if each not in self._inherited
        }
        known = self._known.intersection(table)
        self._known = known | descendants_of(table, [os.getpid(), *(each.pid for each in known)])
        return {each: table[each] for each in sorted(self._known)}

    def release_daemons(self) -> None:
        """Remove from the tree the processes that have left this one's session."""
        for each in self.scan():
            with contextlib.suppress(OSError):
                if os.getsid(each.pid) != os.getsid(0):
                    self._inherited.add(each)


def identify(pid: int) -> ProcessId | None:
    """Return the identity of a running process, or None if it has exited or is not visible."""
    return next((each for each in running_processes() if each.pid == pid), None)


def process_scope() -> str:
    """Identify the boot and the PID namespace within which a ``ProcessId`` is unique.

    Without ``/proc``, this is empty, because start times are dates.
    """
    try:
        boot = (_PROC / "sys/kernel/random/boot_id").read_text().strip()
        return f"{boot} {(_PROC / 'self/ns/pid').readlink()}"
    except OSError:
        return ""


def signal_all(processes: Iterable[ProcessId], number: int) -> None:
    """Send a signal to processes, except those that have exited or are not ours to signal."""
    for each in processes:
        with contextlib.suppress(OSError):
            os.kill(each.pid, number)


@contextlib.contextmanager
def adopting_orphans() -> Iterator[bool]:
    """Become the parent of descendants whose parent exits, and yield whether that is supported."""
    try:
        yield _set_subreaper(1)
    finally:
        _set_subreaper(0)


def child_status(pid: int) -> dict[bytes, list[bytes]]:
    """Return the fields of a child's ``/proc/PID/status``, or none if it has exited.

    Raises:
        OSError: There is no ``/proc``.
    """
    own = int((_PROC / "self").readlink().name)
    depth = max(len(_namespace_pids(own)) - 1, 0)
    # If /proc belongs to an outer PID namespace, the child has another ID there.
    for each in (entry.name for entry in _PROC.glob("[0-9]*")) if depth else [str(pid)]:
        status = _status_fields(int(each))
        is_child = status.get(b"PPid") == [b"%d" % own]
        if is_child and (not depth or status[b"NSpid"][depth] == b"%d" % pid):
            return status
    return {}


def worker_statuses(main: int) -> list[dict[bytes, list[bytes]]]:
    """Return the ``/proc/PID/status`` fields of a child's descendants that are in its session.

    A login of sshd or a job of cron starts its own session, and so is not a worker.

    Raises:
        OSError: There is no ``/proc``.
    """
    if not (status := child_status(main)):
        return []
    root = int(status[b"Pid"][0])  # It differs if /proc belongs to an outer PID namespace.
    rows = {int(name): _stat_fields(int(name)) for name in os.listdir(_PROC) if name.isdigit()}
    if not rows.get(root):
        return []
    table = {
        ProcessId(pid, fields[_STARTED]): int(fields[_PARENT])
        for pid, fields in rows.items()
        if fields and fields[_SESSION] == rows[root][_SESSION]
    }
    statuses = (_status_fields(each.pid) for each in sorted(descendants_of(table, [root])))
    return [each for each in statuses if each]


def _set_subreaper(value: int) -> bool:
    if sys.platform == "linux":
        with contextlib.suppress(ImportError, OSError, AttributeError):
            import ctypes  # noqa: PLC0415 - some builds of Python lack it

            arguments = map(ctypes.c_ulong, (value, 0, 0, 0))
            return bool(ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, *arguments) == 0)
    return False


def descendants_of(table: Mapping[ProcessId, int], roots: Iterable[int]) -> set[ProcessId]:
    """Return the descendants of some processes, given the parent of each process."""
    children = defaultdict(list)
    for each, parent in table.items():
        children[parent].append(each)
    descendants, parents = set(), list(roots)
    while parents:
        for child in children.pop(parents.pop(), ()):
            descendants.add(child)
            parents.append(child.pid)
    return descendants


def running_processes() -> dict[ProcessId, int]:
    """Return the parent of each running process."""
    if not is_posix():
        return {}
    try:
        own = int((_PROC / "self").readlink().name)
    except OSError:
        return _parents_from_ps()
    pids = (int(entry.name) for entry in _PROC.glob("[0-9]*"))
    table = dict(status for pid in pids if (status := _status(pid)))
    depth = len(_namespace_pids(own)) - 1
    return table if depth < 1 else _in_own_namespace(table, own, depth)


def _in_own_namespace(table: Mapping[ProcessId, int], own: int, depth: int) -> dict[ProcessId, int]:
    """Translate our descendants' IDs from an outer PID namespace, which ``/proc`` belongs to.

    After ``unshare --pid`` without ``--mount-proc``, for example, a child may be 4711 in ``/proc``,
    but must be signaled as 2. Its ``NSpid`` is then ``4711 2``, and ``depth`` is 1.
    """
    descendants = descendants_of(table, [own])
    local = {own: os.getpid()}
    for each in descendants:
        pids = _namespace_pids(each.pid)
        if len(pids) > depth:
            local[each.pid] = pids[depth]
    return {
        ProcessId(local[each.pid], each.started): local.get(table[each], os.getpid())
        for each in descendants
        if each.pid in local
    }


def _namespace_pids(pid: int) -> list[int]:
    """Return a process's ID in each PID namespace, from that of /proc inward."""
    return [int(each) for each in _status_fields(pid).get(b"NSpid", ())]


def _status_fields(pid: int) -> dict[bytes, list[bytes]]:
    with contextlib.suppress(OSError):
        lines = (_PROC / f"{pid}/status").read_bytes().splitlines()
        return {name: rest.split() for name, _, rest in (line.partition(b":") for line in lines)}
    return {}


def _parents_from_ps() -> dict[ProcessId, int]:
    """Read the process table on macOS, which has no ``/proc``."""
    try:
        with subprocess.Popen(_PS, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as ps:
            table = ps.communicate()[0]
    except OSError:
        return {}
    rows = (line.split(maxsplit=3) for line in table.splitlines())
    return {
        ProcessId(int(pid), started): int(parent)
        for pid, parent, state, started in (row for row in rows if len(row) == 4)
        if not state.startswith(b"Z") and int(pid) != ps.pid
    }


def _status(pid: int) -> tuple[ProcessId, int] | None:
    """Return the identity and parent of a running process."""
    fields = _stat_fields(pid)
    return (ProcessId(pid, fields[_STARTED]), int(fields[_PARENT])) if fields else None


def _stat_fields(pid: int) -> list[bytes]:
    """Return the fields of a running process, or none if it has exited."""
    try:
        fields = (_PROC / f"{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return []
    if len(fields) <= _STARTED:
        return []
    # An exiting process is a zombie while its other threads still hold its files and ports.
    has_exited = fields[_STATE] == b"Z" and int(fields[_THREADS]) <= 1
    return [] if has_exited else fields
