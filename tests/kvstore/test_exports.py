"""Importing ``kvstore``. A wrong guess at the client's name leads to ``connect``."""

import subprocess
import sys
from pathlib import Path

import pytest

import kvstore


def test_import_installs_no_finder():
    script = (
        "import sys; before = list(sys.meta_path); "
        "import kvstore; kvstore.connect; assert sys.meta_path == before"
    )
    subprocess.run([sys.executable, "-c", script], check=True)


def test_error_names_connect():
    with pytest.raises(AttributeError, match=r"kvstore\.connect\(\)"):
        kvstore.Client()  # type: ignore[attr-defined]


@pytest.mark.long
def test_type_checker_rejects_unknown_names(tmp_path):
    (tmp_path / "app.py").write_text("from kvstore import Client, connect\n")
    (tmp_path / "kvstore.py").write_text(Path(kvstore.__file__).read_text())
    command = [sys.executable, "-m", "mypy", "--no-site-packages", "app.py"]
    report = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    [error] = [line for line in report.stdout.splitlines() if line.startswith("app.py")]
    assert 'has no attribute "Client"' in error
