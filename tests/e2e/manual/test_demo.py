"""``make demo`` commits a good change and rolls back a bad one."""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

pytestmark = [pytest.mark.e2e, pytest.mark.release]

DEMO = Path(__file__).parents[3] / "examples" / "demo" / "demo.py"
QUIET_RUN_SECONDS = 40


def test_demo_shows_both_endings_and_leaves_no_files(tmp_path: Path) -> None:
    environment = os.environ | {"TMPDIR": str(tmp_path)}
    began = time.monotonic()
    result = subprocess.run(
        [sys.executable, DEMO], env=environment, capture_output=True, text=True, check=False
    )
    seconds = time.monotonic() - began
    assert result.returncode == 0, result.stdout + result.stderr
    assert "was committed as revision" in result.stdout
    assert "was rolled back: " in result.stderr
    assert "0 of 0 requests" not in result.stdout + result.stderr
    (failures,) = re.findall(r"(\d+) with status 500", result.stdout)
    # The canary fails a few requests, and then one per second. A slow machine adds seconds.
    assert int(failures) <= 25 + max(seconds - QUIET_RUN_SECONDS, 0)
    assert result.stdout.endswith("The stored value is still db-2.\n")
    assert list(tmp_path.iterdir()) == []
