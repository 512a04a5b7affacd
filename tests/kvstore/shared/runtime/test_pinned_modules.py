"""A pinned module is the one that was installed at startup."""

import os
import py_compile
import subprocess
import sys
from pathlib import Path
from py_compile import PycInvalidationMode

import pytest

SCRIPT = """
import os, sys
from kvstore.shared.runtime import pinned_modules
pinned_modules.pin_server_modules("example")
{}
import example
print(example.RELEASE)
"""
REPLACE = "os.remove('example.py'); open('example.py', 'w').write('RELEASE = 333')"


def import_after(change: str, directory: Path) -> subprocess.CompletedProcess[str]:
    arguments = [sys.executable, "-c", SCRIPT.format(change)]
    return subprocess.run(arguments, cwd=directory, capture_output=True, text=True)


@pytest.mark.parametrize("mode", [PycInvalidationMode.TIMESTAMP, PycInvalidationMode.CHECKED_HASH])
@pytest.mark.parametrize("is_stale", [False, True])
def test_replaced_module_is_not_loaded(
    tmp_path: Path, mode: PycInvalidationMode, is_stale: bool
) -> None:
    source = tmp_path / "example.py"
    source.write_text("RELEASE = 1" if is_stale else "RELEASE = 22")
    py_compile.compile(str(source), invalidation_mode=mode)
    if is_stale:
        source.write_text("RELEASE = 22")
    assert import_after(REPLACE, tmp_path).stdout == "22\n"


def test_overwritten_source_is_an_error_instead_of_a_mix_of_releases(tmp_path: Path) -> None:
    source = tmp_path / "example.py"
    source.write_text("RELEASE = 22")
    os.utime(source, (0, 0))
    result = import_after("open('example.py', 'w').close()", tmp_path)
    assert "example.py was overwritten; restart this process" in result.stderr
