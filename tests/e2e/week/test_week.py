"""No request fails, no valid write is rejected, and nothing alerts during an ordinary week.

``WEEK_COMMIT=COMMIT`` runs the week on an earlier version, and lists the steps that fail there.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.drills.machine import ROOT
from tests.e2e.namespaces import NAMESPACES
from tests.e2e.processes import environment
from tests.e2e.versions import source_of
from tests.e2e.week import runner

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]


def test_no_safeguard_gets_in_the_way_of_an_ordinary_week(tmp_path: Path) -> None:
    has_tools = all(map(shutil.which, ("curl", "ip", "prometheus", "rsync", "setpriv", "unshare")))
    if not has_tools or subprocess.run([*NAMESPACES, "true"], check=False).returncode:
        pytest.skip("needs user namespaces, and the packages curl, iproute2, prometheus and rsync")
    commit = os.environ.get("WEEK_COMMIT")
    source = source_of(commit, tmp_path / "former") if commit else ROOT
    week = [sys.executable, "-u", "-m", runner.__name__, str(tmp_path), str(source)]
    subprocess.run([*NAMESPACES, *week], cwd=ROOT, env=environment(), check=True)
