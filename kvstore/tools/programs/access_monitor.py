"""Follows whether the program of ``run`` can read its files, for the log and the report."""

import math
import os
from collections.abc import Callable
from typing import Final

from kvstore.shared.runtime.portable import is_posix
from kvstore.tools.processes.credentials import Credentials
from kvstore.tools.programs.delivery.folder import Folder
from kvstore.tools.programs.delivery.permission_watch import PermissionWatch
from kvstore.tools.programs.feed import log
from kvstore.tools.programs.permissions import ROOT
from kvstore.types import FileAccess
from kvstore.types.file_access import WORKER_USERS_MAX

REFRESH_SECONDS: Final = 3.0
"""How often the program's user and the next paths of the ``PermissionWatch`` are checked."""
WORKER_SCAN_SECONDS_MAX: Final = 60.0
"""The longest pause between searches for workers, each of which reads the whole process table."""


class AccessMonitor:
    """Remembers the program's user, which is only meaningful once the program has started.

    Args:
        credentials: Returns those of the program's main process, if it is running.
        report: Receives the access of that process, or None if it can read whatever ``run`` can,
            and the access of each user of its workers.
        worker_credentials: Returns those of its workers.
    """

    def __init__(
        self,
        folder: Folder,
        credentials: Callable[[], Credentials | None],
        report: Callable[[FileAccess | None, list[FileAccess]], None],
        worker_credentials: Callable[[], list[Credentials]] = list,
    ) -> None:
        self._folder = folder
        self._credentials = credentials
        self._report = report
        self._worker_credentials = worker_credentials
        self._program: Credentials | None = None
        self._workers: list[Credentials] = []
        """The last workers that were seen, because a program may have none while it is idle."""
        self._watch: PermissionWatch | None = None
        """Notices when the report is outdated. It is None if there is nothing to report."""
        self._unreadable: list[str] = []
        """The paths in the warning, which should end soon after its fix."""
        self._due_at = self._scan_at = -math.inf
        self._scan_seconds = REFRESH_SECONDS
        """The next pause between searches for workers, which doubles after a start or reload."""
        self._warning = ""

    def poll(self, now: float) -> None:
        """Look at a program that has started, unless that was done recently."""
        if now < self._due_at:
            return
        self._due_at = now + REFRESH_SECONDS
        users = self._program, self._workers
        self._program = self._credentials() or self._program
        if now >= self._scan_at:
            self._scan_at = now + self._scan_seconds
            self._scan_seconds = min(2 * self._scan_seconds, WORKER_SCAN_SECONDS_MAX)
            self._find_workers()
        has_new_users = (self._program, self._workers) != users
        if has_new_users or (self._watch is not None and self._watch.poll(self._unreadable)):
            self.observe_files()

    def observe_program(self) -> None:
        """Look at a program that has just started or reloaded."""
        self._program = self._credentials() or self._program
        self._find_workers()
        self._scan_at, self._scan_seconds = -math.inf, REFRESH_SECONDS
        self.observe_files()

    def observe_files(self) -> None:
        """Look at the files, for the users that the program and its workers last had."""
        program = self._program if self._program and _is_restricted(self._program) else None
        # The watch starts first, so that it notices a change during the following reads.
        self._watch = self._folder.watch_permissions() if program or self._workers else None
        access = self._folder.access_of(program) if program else None
        self._report(access, list(filter(None, map(self._folder.access_of, self._workers))))
        self._unreadable = [each.path for each in access.unreadable] if access else []
        self._warn(access.warning() if access else "")

    def explain_failure(self) -> None:
        """Name a likely cause if a program fails before its user is known."""
        if self._program is not None or not is_posix() or os.geteuid() != ROOT:
            return
        if path := self._folder.private_secret():
            self._warn(
                f"only its owner can read the secret file {path}; if the program runs as another "
                "user, give the file that user's group with chgrp, and mode 640 with chmod"
            )

    def _find_workers(self) -> None:
        if self._program is None or not self._program.is_privileged:
            self._workers = []
        elif workers := list(filter(_is_restricted, self._worker_credentials())):
            self._workers = workers[:WORKER_USERS_MAX]

    def _warn(self, warning: str) -> None:
        if warning and warning != self._warning:
            log(f"warning: {warning}")
        self._warning = warning


def _is_restricted(process: Credentials) -> bool:
    """Return whether a process may be unable to read a file that ``run`` can read."""
    return not process.is_privileged and process.uid != os.geteuid()
