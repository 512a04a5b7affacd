"""Syncs use F_FULLFSYNC where it exists, and never hide its failure."""

import errno
import fcntl
import os
from pathlib import Path
from unittest import mock

import pytest

from wal import durability

F_FULLFSYNC = 51


@pytest.fixture
def macos(monkeypatch: pytest.MonkeyPatch) -> mock.Mock:
    system = mock.Mock()
    monkeypatch.setattr(durability, "_FULL_SYNC", F_FULLFSYNC)
    monkeypatch.setattr(fcntl, "fcntl", system.fcntl)
    monkeypatch.setattr(os, "fsync", system.fsync)
    return system


def test_files_and_directories_get_a_full_sync(macos: mock.Mock, tmp_path: Path) -> None:
    durability.sync_data(7)
    durability.sync_file(8)
    durability.sync_directory(tmp_path)
    assert macos.mock_calls == [mock.call.fcntl(each, F_FULLFSYNC) for each in (7, 8, mock.ANY)]


def test_file_system_without_full_syncs_gets_a_plain_one(macos: mock.Mock) -> None:
    macos.fcntl.side_effect = OSError(errno.ENOTSUP, "not supported")
    durability.sync_data(7)
    macos.fsync.assert_called_once_with(7)


def test_failed_full_sync_is_not_retried(macos: mock.Mock) -> None:
    macos.fcntl.side_effect = OSError(errno.EIO, "I/O error")
    with pytest.raises(OSError, match="I/O error"):
        durability.sync_data(7)
    macos.fsync.assert_not_called()
