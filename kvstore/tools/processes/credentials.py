"""The user as whom a child process opens files, which it may have changed since it started."""

import contextlib
import os
import subprocess
import sys
from typing import Final, NamedTuple
lazy import grp
lazy import pwd

from kvstore.shared.runtime.portable import is_posix
from kvstore.tools.processes.process_tree import child_status, worker_statuses

_READS_ANY_FILE: Final = 0b110
"""CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH. See capabilities(7)."""


class Credentials(NamedTuple):
    """The effective user and groups of a process.

    Attributes:
        groups: Its group and its supplementary groups.
        is_privileged: Whether it ignores file modes, or can become root again, as Squid does to
            read its configuration.
    """

    uid: int
    gid: int
    groups: frozenset[int]
    is_privileged: bool = False

    @property
    def user_name(self) -> str:
        """The user's name, or its ID if it has no account."""
        with contextlib.suppress(KeyError):
            return pwd.getpwuid(self.uid).pw_name
        return str(self.uid)

    @property
    def group_name(self) -> str:
        """The group's name, or its ID if it has none."""
        with contextlib.suppress(KeyError):
            return grp.getgrgid(self.gid).gr_name
        return str(self.gid)


def credentials_of(pid: int) -> Credentials | None:
    """Return the credentials of a child process, or None if they are unknown."""
    with contextlib.suppress(OSError, KeyError, ValueError):
        if sys.platform != "linux" and is_posix() and os.geteuid() == 0:
            return _from_ps(pid)
        if sys.platform == "linux":
            return _from_status(child_status(pid))
    return None


def worker_credentials_of(pid: int) -> list[Credentials]:
    """Return the distinct credentials of a child's workers, which are known only on Linux."""
    with contextlib.suppress(OSError, KeyError, ValueError):
        if sys.platform == "linux":
            workers = set(map(_from_status, worker_statuses(pid)))
            return sorted(workers, key=lambda each: (each.uid, each.gid, sorted(each.groups)))
    return []


def _from_status(status: dict[bytes, list[bytes]]) -> Credentials:
    """Read the real, effective, saved and file system IDs. See proc_pid_status(5)."""
    uids, gids, groups = (list(map(int, status[each])) for each in (b"Uid", b"Gid", b"Groups"))
    is_privileged = 0 in uids or bool(int(status[b"CapPrm"][0], 16) & _READS_ANY_FILE)
    return Credentials(uids[-1], gids[-1], frozenset({gids[-1], *groups}), is_privileged)


def _from_ps(pid: int) -> Credentials:
    """Ask ``ps`` on macOS, which has no ``/proc``. The other groups are those of the account."""
    command = ["ps", "-o", "ruid=", "-o", "uid=", "-o", "rgid=", "-p", str(pid)]
    real, uid, gid = map(
        int, subprocess.run(command, capture_output=True, check=False).stdout.split()
    )
    groups = {gid}
    with contextlib.suppress(KeyError):
        groups.update(os.getgrouplist(pwd.getpwuid(uid).pw_name, gid))
    return Credentials(uid, gid, frozenset(groups), 0 in (real, uid))
