"""Every recovery procedure works when its commands are typed as the documentation prints them."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.drills import scenarios
from tests.e2e.drills.machine import ROOT
from tests.e2e.namespaces import NAMESPACES
from tests.e2e.processes import environment
from tests.e2e.versions import source_of

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PREVIOUS_RELEASE = "9e9facf2"
DRILL_SECONDS = 280.0


@pytest.mark.parametrize("name", scenarios.DRILLS)
def test_drill(name: str, tmp_path: Path) -> None:
    has_tools = all(map(shutil.which, ("ip", "rsync", "setpriv", "unshare")))
    if not has_tools or subprocess.run([*NAMESPACES, "true"], check=False).returncode:
        pytest.skip("needs user namespaces, and the packages iproute2 and rsync")
    if name == "upgrade":
        source_of(PREVIOUS_RELEASE, tmp_path / "former")
    command = [*NAMESPACES, sys.executable, "-u", "-m", scenarios.__name__, name, str(tmp_path)]
    subprocess.run(command, cwd=ROOT, env=environment(), check=True, timeout=DRILL_SECONDS)
