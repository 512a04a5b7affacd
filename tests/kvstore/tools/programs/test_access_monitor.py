"""``run`` follows the users of a program and its workers, and does little while it is idle."""

import os
from pathlib import Path
from unittest import mock

import pytest

from kvstore.tools.processes.credentials import Credentials
from kvstore.tools.programs.access_monitor import (
    REFRESH_SECONDS,
    WORKER_SCAN_SECONDS_MAX,
    AccessMonitor,
)
from kvstore.tools.programs.delivery.folder import File, Folder
from kvstore.tools.programs.delivery.permission_watch import PATHS_PER_POLL
from kvstore.types import FileAccess
from kvstore.types.file_access import WORKER_USERS_MAX

ROOT = Credentials(0, 0, frozenset({0}), is_privileged=True)


def user(uid: int = 54321) -> Credentials:
    """Return a user in the group of new files."""
    return Credentials(uid, os.getegid(), frozenset({os.getegid()}))


class Instance:
    """A monitor whose program has just started, and its last report."""

    def __init__(self, root: Path, main: Credentials, files: int = 1) -> None:
        root.chmod(0o755)
        self.paths = [root / f"{number:03}" for number in range(files)]
        for path in self.paths:
            path.write_bytes(b"1")
            path.chmod(0o644)
        folder = Folder(root)
        folder.install({path.name: File(b"1") for path in self.paths})
        self.find_workers = mock.Mock(return_value=[])
        self.access: FileAccess | None = None
        self.workers: list[FileAccess] = []
        self.monitor = AccessMonitor(folder, lambda: main, self._report, self.find_workers)
        self.monitor.observe_program()
        self._now = 0.0

    def _report(self, access: FileAccess | None, workers: list[FileAccess]) -> None:
        self.access, self.workers = access, workers

    def poll(self, times: int = 1) -> None:
        for _ in range(times):
            self._now += REFRESH_SECONDS
            self.monitor.poll(self._now)

    def unreadable(self) -> list[str]:
        assert self.access is not None
        return [each.path for each in self.access.unreadable]


def test_idle_poll_checks_a_limited_number_of_paths_and_opens_none(tmp_path: Path) -> None:
    instance = Instance(tmp_path, user(), files=PATHS_PER_POLL + 10)
    (tmp_path / "program.pid").touch()
    with (
        mock.patch.object(os, "lstat", wraps=os.lstat) as lstat,
        mock.patch.object(os, "open", wraps=os.open) as opened,
    ):
        instance.poll()
    assert lstat.call_count == PATHS_PER_POLL
    assert opened.call_count == 0
    assert instance.find_workers.call_count == 0


def test_chmod_is_noticed_in_turn_and_its_fix_at_the_next_poll(tmp_path: Path) -> None:
    instance = Instance(tmp_path, user(), files=PATHS_PER_POLL + 10)
    last = instance.paths[-1]
    last.chmod(0o600)
    instance.poll(2)
    assert instance.unreadable() == [last.name]
    last.chmod(0o640)
    instance.poll()
    assert instance.unreadable() == []


def test_closed_folder_is_noticed(tmp_path: Path) -> None:
    instance = Instance(tmp_path, user())
    tmp_path.chmod(0o700)
    instance.poll()
    assert instance.unreadable() == [""]


def test_late_workers_are_reported_and_remembered_but_not_logged(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    instance = Instance(tmp_path, ROOT)
    instance.paths[0].chmod(0o600)
    instance.find_workers.return_value = [ROOT, user()]
    instance.poll()
    assert [each.user for each in instance.workers] == ["54321"]
    assert instance.access is None
    assert capsys.readouterr().err == ""

    instance.find_workers.return_value = []
    instance.paths[0].chmod(0o640)
    instance.poll()
    assert [each.readable_secrets for each in instance.workers] == [["000"]]


def test_users_of_workers_are_limited(tmp_path: Path) -> None:
    instance = Instance(tmp_path, ROOT)
    instance.find_workers.return_value = [user(54321 + n) for n in range(WORKER_USERS_MAX + 1)]
    instance.poll()
    assert len(instance.workers) == WORKER_USERS_MAX


def test_idle_instance_rarely_searches_for_workers(tmp_path: Path) -> None:
    instance = Instance(tmp_path, ROOT)
    polls = int(WORKER_SCAN_SECONDS_MAX / REFRESH_SECONDS)
    instance.poll(2 * polls)
    instance.find_workers.reset_mock()
    instance.poll(3 * polls)
    assert instance.find_workers.call_count == 3
