"""``import kvstore`` reports conflicting and damaged installations. ``make dist`` uses real pip."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from release.build import CLIENT_FILES, FALLBACK, copy_sources

REPAIR = "-m pip uninstall --yes kvstore kvstore-client"


def run(site: Path, statement: str = "import kvstore") -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-S", "-E", "-c", statement]
    return subprocess.run(command, cwd=site, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("distributions", "warns"),
    [
        (["kvstore-0.2.0"], False),
        (["kvstore_client-0.2.0", "kvstore_plugin-1.0"], False),
        (["kvstore-0.2.0", "kvstore_client-0.2.0"], True),
        (["kvstore-0.3.0", "kvstore_client-0.2.0"], True),
    ],
)
def test_import_warns_only_if_both_are_installed(tmp_path, distributions, warns):
    copy_sources((*CLIENT_FILES, FALLBACK), tmp_path)
    for name in distributions:
        (tmp_path / f"{name}.dist-info").mkdir()
    result = run(tmp_path)
    assert result.returncode == 0
    assert (REPAIR in result.stderr) if warns else not result.stderr


def test_import_from_an_archive_works(tmp_path):
    copy_sources(CLIENT_FILES, tmp_path / "source")
    shutil.make_archive(str(tmp_path / "app"), "zip", tmp_path / "source")
    result = run(tmp_path, "import sys; sys.path.append('app.zip'); import kvstore")
    assert (result.returncode, result.stderr) == (0, "")


@pytest.mark.parametrize("statement", ["from kvstore import connect", "import kvstore.testing"])
def test_import_without_the_shared_files_gives_the_repair(tmp_path, statement):
    copy_sources(("kvstore/testing", FALLBACK), tmp_path)
    last_line = run(tmp_path, statement).stderr.splitlines()[-1]
    assert last_line.startswith("ImportError: the kvstore installation is incomplete")
    assert REPAIR in last_line


@pytest.mark.parametrize("module", ["kvstore.testing", "kvstore.testing.fixtures"])
def test_testing_with_only_the_client_names_what_to_install(tmp_path, module):
    copy_sources(CLIENT_FILES, tmp_path)
    last_line = run(tmp_path, f"import {module}").stderr.splitlines()[-1]
    assert last_line.startswith("ModuleNotFoundError: kvstore.testing needs the server")
    assert "'pip uninstall kvstore-client', then install kvstore" in last_line
