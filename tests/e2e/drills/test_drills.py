"""Every recovery procedure works when its commands are typed as the documentation prints them."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.drills import scenarios
from tests.e2e.drills.machine import ROOT
from tests.e2e.drills.operator import blocks
from tests.e2e.namespaces import NAMESPACES
from tests.e2e.processes import environment
from tests.e2e.versions import PREVIOUS_RELEASE, source_of
from tests.support.length import only_release

pytestmark = [pytest.mark.e2e, pytest.mark.long]

OLD_FOLDERS_RELEASE = "85b42300"
"""0.6.0, whose ``init`` wrote one-year certificates, inline tokens and no revocation list."""
DRILL_SECONDS = 280.0
UPGRADED_DRILL = scenarios.credentials_and_recoveries.__name__
NEW_DRILLS = [name for name in scenarios.DRILLS if name != UPGRADED_DRILL]
CI_DRILLS = ["lost_disk", "lost_majority", "lost_majority_with_the_survivor_down", "undone_restore"]
"""These guard against a valid lost certificate, an empty cluster, and lost writes."""
RELEASE_DRILLS = only_release(name for name in NEW_DRILLS if name not in CI_DRILLS)
REPEATED_DRILLS = [
    pytest.param(name, marks=pytest.mark.search) for name in NEW_DRILLS if name != "upgrade"
]


def run_drill(name: str, origin: str, tmp_path: Path) -> None:
    has_tools = all(map(shutil.which, ("ip", "rsync", "setpriv", "unshare")))
    if not has_tools or subprocess.run([*NAMESPACES, "true"], check=False).returncode:
        pytest.skip("needs user namespaces, and the packages iproute2 and rsync")
    command = [
        *NAMESPACES,
        sys.executable,
        "-u",
        "-m",
        scenarios.__name__,
        name,
        str(tmp_path),
        origin,
    ]
    subprocess.run(command, cwd=ROOT, env=environment(), check=True, timeout=DRILL_SECONDS)


@pytest.mark.parametrize("name", [*CI_DRILLS, *RELEASE_DRILLS])
def test_drill(name: str, tmp_path: Path) -> None:
    if name == "upgrade":
        source_of(PREVIOUS_RELEASE, tmp_path / "former")
    run_drill(name, "new", tmp_path)


@pytest.mark.parametrize("name", [*only_release([UPGRADED_DRILL]), *REPEATED_DRILLS])
def test_drill_on_an_upgraded_cluster(name: str, tmp_path: Path) -> None:
    source_of(OLD_FOLDERS_RELEASE, tmp_path / "former")
    run_drill(name, "upgraded", tmp_path)


def test_three_machines_need_few_commands() -> None:
    [restore] = blocks(scenarios.RECOVERY, "Restoring")
    assert sum(len(re.findall(r" n\d", line)) or 1 for line in restore) <= 10
    once, per_member = blocks(scenarios.UPGRADES, "Rolling upgrade")
    assert len(once) + 3 * len(per_member) <= 12


def test_drills_use_the_documented_sources() -> None:
    page = (ROOT / "docs" / scenarios.RECOVERY).read_text("utf-8")
    for arguments in (scenarios.BACKUP_SOURCE, scenarios.SURVIVOR_SOURCE, scenarios.ONLY_N1):
        assert f"`{arguments}`" in page
