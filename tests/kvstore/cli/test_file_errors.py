"""A file that a command cannot use gives an error and a hint, never a traceback."""

import sys
import tempfile
from pathlib import Path

import pytest

from kvstore.cli.common.output import write_line
from kvstore.cli.keys.editor import Draft
from kvstore.cli.main import cli, main


def test_error_names_the_directory_that_cannot_be_created(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").touch()
    monkeypatch.setattr(cli, "main", lambda *_, **__: (tmp_path / "file" / "data").mkdir())
    assert main([]) == 1
    assert capsys.readouterr().err == (
        f"error: cannot use {tmp_path}/file/data: Not a directory\n"
        "hint: Check that this user can use the path, or choose another one.\n"
    )


def test_missing_temporary_directory_names_the_fix(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", None)
    monkeypatch.setattr(tempfile, "_candidate_tempdir_list", lambda: [str(tmp_path / "absent")])
    monkeypatch.setattr(cli, "main", lambda *_, **__: Draft("value", b""))
    assert main([]) == 1
    error, hint = capsys.readouterr().err.splitlines()
    assert error.startswith("error: No usable temporary directory")
    assert "Set TMPDIR" in hint


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
@pytest.mark.parametrize("size_bytes", [1, 1_000_000], ids=["buffered", "unbuffered"])
def test_output_to_a_full_disk_gives_one_error(
    size_bytes: int, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cli, "main", lambda *_, **__: write_line(b"x" * size_bytes))
    # Closing flushes again, as the interpreter does at exit.
    with Path("/dev/full").open("w", encoding="utf-8") as full, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", full)
        assert main([]) == 1
    assert capsys.readouterr().err == "error: cannot write the output: No space left on device\n"
