"""A check that runs while the supervisor keeps observing."""

from pathlib import Path

from kvstore.tools.programs.check_command import CheckCommand, RunningCheck
from kvstore.tools.programs.delivery.checking import checked_path
from kvstore.tools.programs.delivery.folder import File, Folder


def test_interrupted_check_restores_the_previous_files(tmp_path: Path) -> None:
    folder = Folder(tmp_path)
    folder.install({"a": File(b"old")})
    path = checked_path(folder, {"a": File(b"new")}, is_in_place=True)
    check = RunningCheck(CheckCommand("sleep 300", 300, ""), path)
    try:
        assert not check.poll()
        assert (tmp_path / "a").read_text() == "new"
    finally:
        check.cancel()
    assert (tmp_path / "a").read_text() == "old"
