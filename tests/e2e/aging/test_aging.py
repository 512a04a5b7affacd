"""Nothing grows or expires during years on an accelerated clock, and the runbooks still work."""

import platform
import re
import shutil
import subprocess
import sys
from pathlib import Path
from subprocess import PIPE, CompletedProcess

import pytest

from tests.e2e.aging import clock, years
from tests.e2e.drills.machine import ROOT
from tests.e2e.namespaces import NAMESPACES
from tests.e2e.processes import environment
from tests.support.length import only_release, only_search

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(3600)]


@pytest.mark.parametrize("year_count", [*only_release([3]), *only_search([9])])
def test_years_without_renewal(year_count: int, tmp_path: Path) -> None:
    done = age(tmp_path, ROOT, year_count)
    assert done.returncode == 0, done.stderr


@pytest.mark.search
@pytest.mark.parametrize(
    ("file", "correct", "faulty", "finding"),
    [
        (
            "shared/http/h2/protocol.py",
            "self._connection.release()",
            "pass",
            r"leaked \d+ objects",
        ),
        (
            "member/node/maintenance/auto_compaction.py",
            "self._rule.due_in(now, store, self._past_seconds)",
            "self._rule.due(now, store.revision)",
            r"revision \d+ outlived its retention",
        ),
    ],
    ids=["closed connections leak", "a restart postpones compaction"],
)
def test_planted_bug_is_found(
    file: str, correct: str, faulty: str, finding: str, tmp_path: Path
) -> None:
    source = tmp_path / "source"
    path = shutil.copytree(ROOT / "kvstore", source / "kvstore") / file
    text = path.read_text("utf-8")
    assert text.count(correct) == 1
    path.write_text(text.replace(correct, faulty), "utf-8")
    errors = age(tmp_path, source, 3).stderr
    sys.stdout.write(errors)
    assert re.search(finding, errors)


def age(directory: Path, source: Path, year_count: int) -> CompletedProcess[str]:
    """Run ``years.py``, whose members come from a source tree."""
    has_tools = all(map(shutil.which, ("cc", "ip", "rsync", "setpriv", "unshare")))
    has_tools &= platform.libc_ver()[0] == "glibc"
    if not has_tools or subprocess.run([*NAMESPACES, "true"], check=False).returncode:
        pytest.skip("needs user namespaces, glibc, and the packages gcc, iproute2 and rsync")
    variables = [f"{name}={value}" for name, value in clock.build(directory).items()]
    scenario = [sys.executable, "-u", "-m", years.__name__, str(directory), str(source)]
    command = [*NAMESPACES, "env", *variables, *scenario, str(year_count)]
    return subprocess.run(command, cwd=ROOT, env=environment(), stderr=PIPE, text=True, check=False)
