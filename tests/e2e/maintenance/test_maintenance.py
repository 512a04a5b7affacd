"""No long-running program needs a restart, and no request fails, during routine maintenance."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.drills.machine import ROOT
from tests.e2e.maintenance import runbooks
from tests.e2e.namespaces import NAMESPACES
from tests.e2e.processes import environment
from tests.e2e.versions import PREVIOUS_RELEASE, source_of

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(900)]


def test_clients_keep_running_through_every_runbook(tmp_path: Path) -> None:
    has_tools = all(map(shutil.which, ("ip", "rsync", "setpriv", "unshare")))
    if not has_tools or subprocess.run([*NAMESPACES, "true"], check=False).returncode:
        pytest.skip("needs user namespaces, and the packages iproute2 and rsync")
    former = source_of(PREVIOUS_RELEASE, tmp_path / "former")
    scenario = [sys.executable, "-u", "-m", runbooks.__name__, str(tmp_path), str(former)]
    subprocess.run([*NAMESPACES, *scenario], cwd=ROOT, env=environment(), check=True)
