"""``deploy/systemd/install.sh``, with a real clone and stand-ins for pip and systemctl."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

SCRIPT = Path(__file__).resolve().parents[1] / "deploy/systemd/install.sh"
PROGRAMS = {
    "python3": "false",
    "python3.14": '[ "$1" = -m ] || exit 0; mkdir -p "$4/bin" && cp "${0%/*}/pip" "$4/bin/"',
    "pip": '[ "$2" = -r ] || install "${5%[[]*}/program" "$(dirname "$0")/kvstore"',
    "systemctl": "true",
}
SETUP = r"""
git init -q
for version in 1 2 3; do
  printf '#!/bin/sh\necho %s\n' $version >program
  echo "unit $version" | tee deploy/systemd/kvstore.service >deploy/systemd/kvstore-backup.service
  git add . && git -c user.name=test -c user.email=test@example.com commit -qm $version
  git tag v$version
done
git checkout -q v1
install -D program ../opt/kvstore/bin/kvstore
install -Dt ../etc/systemd/system deploy/systemd/*.service
"""

pytestmark = pytest.mark.skipif(not shutil.which("git"), reason="needs git")


def shell(root: Path, command: str) -> str:
    variables = {"DESTDIR": str(root), "PATH": f"{root}:{os.environ['PATH']}"}
    return subprocess.check_output(
        ["sh", "-ec", command],
        cwd=root / "clone",
        env=variables,
        stderr=subprocess.STDOUT,
        text=True,
    )


def installed(root: Path) -> list[str]:
    """Return the version of the program, of the backup unit, and of the member's unit."""
    return shell(root, "../opt/kvstore/bin/kvstore; cat ../etc/systemd/system/*").splitlines()


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return a machine that has version 1 directly in /opt/kvstore."""
    for name, text in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "clone/deploy/systemd").mkdir(parents=True)
    shutil.copy(SCRIPT, tmp_path / "clone/deploy/systemd")
    shell(tmp_path, SETUP)
    return tmp_path


def test_rollback_needs_no_installation(root: Path) -> None:
    outputs = [shell(root, f"deploy/systemd/install.sh {each}") for each in ("v2 backup", "v3")]
    assert installed(root) == ["3", "unit 3", "unit 3"]
    assert (root / "opt/kvstore/bin/kvstore").resolve().parents[1].name.endswith("-backup")
    (root / "python3.14").write_text("#!/bin/sh\nfalse\n")
    for version in ("2", "1"):
        shell(root, outputs.pop().partition("To roll back: ")[2])
        assert installed(root) == [version, f"unit {version}", f"unit {version}"]


def test_failed_installation_switches_nothing_and_can_be_repeated(root: Path) -> None:
    shell(root, "chmod -x ../pip; ! deploy/systemd/install.sh v2")
    assert "v9 is not a tag" in shell(root, "! deploy/systemd/install.sh v9")
    assert installed(root) == ["1", "unit 1", "unit 1"]
    shell(root, "chmod +x ../pip ../opt/kvstore/releases/*/bin/pip; deploy/systemd/install.sh v2")
    assert installed(root) == ["2", "unit 2", "unit 2"]


def test_edited_unit_is_kept(root: Path) -> None:
    (root / "etc/systemd/system/kvstore-backup.service").write_text("edited\n")
    assert "warning: kept your edited" in shell(root, "deploy/systemd/install.sh v2")
    assert installed(root) == ["2", "edited", "unit 2"]


def test_release_can_be_named_by_its_path(root: Path) -> None:
    shell(root, "deploy/systemd/install.sh v2")
    original = root / "opt/kvstore/releases/original"
    assert f"Switched to {original}." in shell(root, f"deploy/systemd/install.sh {original}/")


def test_chosen_python_is_checked_and_used(root: Path) -> None:
    assert "requires Python 3.11" in shell(root, "! PYTHON=python3 deploy/systemd/install.sh v2")
    (root / "python3.14").rename(root / "own-python")
    shell(root, "PYTHON=own-python deploy/systemd/install.sh v2")
    assert installed(root)[0] == "2"


def test_script_tries_the_same_pythons_as_the_makefile() -> None:
    [versions] = re.findall("for version in [^;]+;", SCRIPT.read_text())
    assert versions in (SCRIPT.parents[2] / "Makefile").read_text()
