"""A member can start on the files that root restored for it."""

import os

import pytest

from tests.support.backups import SENT

OWNER = (1234, 5678)


def test_restored_files_belong_to_the_owner_of_the_directory(run, tmp_path):
    backup, data = tmp_path / "backup", tmp_path / "data"
    backup.write_bytes(SENT)
    data.mkdir()
    try:
        os.chown(data, *OWNER)
    except OSError:
        pytest.skip("needs root")
    for command in (
        ("snapshot", "restore", str(backup), f"--data-dir={data}"),
        ("recover", str(data), "--yes"),
        ("recover", "--join=http://127.0.0.1:2380", f"--data-dir={data}", "--yes"),
    ):
        assert run(*command)[0] == 0
        assert {(path.stat().st_uid, path.stat().st_gid) for path in data.rglob("*")} == {OWNER}
