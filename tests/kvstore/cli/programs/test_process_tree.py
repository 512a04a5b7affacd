"""Descendants are found with and without ``/proc``."""

import shutil
import subprocess
from pathlib import Path

import pytest

from kvstore.cli.programs import process_tree
from kvstore.cli.programs.process_tree import ProcessTree


@pytest.mark.skipif(not shutil.which("ps"), reason="needs ps")
def test_descendants_are_killed_without_proc(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(process_tree, "_PROC", tmp_path)
    command = ["sh", "-c", "exec 3<&0; (echo started; read -r line; echo survived) <&3 & wait"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"started\n"
        ProcessTree(process).kill()
        assert process.communicate()[0] == b""
