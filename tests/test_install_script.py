"""``deploy/systemd/install.sh``, with a real clone and stand-ins for pip and systemctl."""

import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

SCRIPT = Path(__file__).resolve().parents[1] / "deploy/systemd/install.sh"
PROGRAMS = {
    "python3": "false",
    "python3.15": '[ "$1" != -c ] || echo "$0"; [ "$1" = -m ] || exit 0;'
    'mkdir -p "$4/bin" && cp "${0%/*}/pip" "$4/bin/"',
    "pip": '[ "$2" = -r ] || install "${5%[[]*}/program" "$(dirname "$0")/kvstore"',
    "systemctl": 'echo "$*" >>"$DESTDIR/systemctl.log"',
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
mkdir -p ../run/systemd/system ../etc/default
"""
ARCHIVE = rf"""
umask 077
mkdir -p ../archive/0.10.0-1/bin ../n1 ../client && cd ../archive
cp -R '{SCRIPT.parent}' 0.10.0-1/systemd && cp '{SCRIPT}' .
printf '#!/bin/sh\necho 10\n' >0.10.0-1/bin/kvstore && chmod +x 0.10.0-1/bin/kvstore
echo 0.10.0-1 >RELEASE
echo first | tee ../n1/kvstore.yaml ../n1/peer.pem ../client/client.yaml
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
def tmp_path() -> Iterator[Path]:
    """Return a directory that, unlike pytest's, the services' user can enter."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        yield Path(directory)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return a machine that has version 1 directly in /opt/kvstore."""
    for name, text in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "clone/deploy/systemd").mkdir(parents=True)
    shutil.copy(SCRIPT, tmp_path / "clone/deploy/systemd")
    shell(tmp_path, SETUP + ARCHIVE)
    return tmp_path


def test_rollback_needs_no_installation(root: Path) -> None:
    outputs = [shell(root, f"deploy/systemd/install.sh {each}") for each in ("v2 backup", "v3")]
    assert installed(root) == ["3", "unit 3", "unit 3"]
    assert (root / "opt/kvstore/bin/kvstore").resolve().parents[1].name.endswith("-backup")
    (root / "python3.15").write_text("#!/bin/sh\nfalse\n")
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
    assert "requires Python 3.15" in shell(root, "! PYTHON=python3 deploy/systemd/install.sh v2")
    (root / "python3.15").rename(root / "own-python")
    shell(root, "PYTHON=own-python deploy/systemd/install.sh v2")
    assert installed(root)[0] == "2"


def test_script_tries_the_same_pythons_as_the_makefile() -> None:
    [versions] = re.findall("for version in [^;]+;", SCRIPT.read_text())
    assert versions in (SCRIPT.parents[2] / "Makefile").read_text()


@pytest.mark.parametrize(
    ("folder", "mode"), [("private", 0o700), ("root", 0o755), ("home/alice", 0o755)]
)
def test_python_that_the_services_cannot_run_is_skipped(root: Path, folder: str, mode: int) -> None:
    (root / folder).mkdir(mode, parents=True)
    # Only the public one has a pip beside it.
    shutil.copy(root / "python3.15", root / "python3")
    (root / "python3.15").rename(root / folder / "python3.15")
    install = f"PATH={root / folder}:$PATH deploy/systemd/install.sh v2"
    assert "outside home directories" in shell(root, f"! PYTHON=python3.15 {install}")
    shell(root, install)
    assert installed(root)[0] == "2"


@pytest.mark.parametrize("user_id", sorted({os.geteuid(), 1000}))
def test_rollback_to_an_inaccessible_release_switches_nothing(root: Path, user_id: int) -> None:
    shell(root, f"echo 'echo {user_id}' >../id; chmod +x ../id; deploy/systemd/install.sh v2")
    (root / "opt/kvstore/releases/original").chmod(0o700)
    assert "nothing was switched" in shell(root, "! deploy/systemd/install.sh original")
    assert installed(root) == ["2", "unit 2", "unit 2"]


def test_units_follow_switches_between_clones_and_archives(root: Path) -> None:
    output = shell(root, "deploy/systemd/install.sh v2; ../archive/install.sh; rm -r ../archive")
    assert installed(root)[0] == "10"
    assert "unit 2" not in installed(root)
    shell(root, output.rpartition("To roll back: ")[2])
    assert installed(root) == ["2", "unit 2", "unit 2"]
    shell(root, "../opt/kvstore/install.sh 0.10.0-1; deploy/systemd/install.sh v3")
    assert installed(root) == ["3", "unit 3", "unit 3"]


@pytest.mark.parametrize(
    ("line", "warns"),
    [("BACKUP_TO=s3://a", True), (" BACKUP_OPTIONS=--encrypt-to=a", True), ("#BACKUP_TO=a", False)],
)
def test_unit_that_ignores_backup_settings_is_reported(root: Path, line: str, warns: bool) -> None:
    shell(root, "deploy/systemd/install.sh v2; ../archive/install.sh")
    (root / "etc/default/kvstore-backup").write_text(f"{line}\n")
    assert ("ignores BACKUP_TO" in shell(root, "deploy/systemd/install.sh v2")) == warns


@pytest.mark.parametrize(
    ("arguments", "service"),
    [("--member ../n1", "kvstore"), ("--gateway ../client", "kvstore-gateway")],
)
def test_setup_writes_the_documented_settings_and_starts_nothing(
    root: Path, arguments: str, service: str
) -> None:
    shell(root, f"rm -r ../opt ../etc; ../archive/install.sh {arguments}")
    guide = (SCRIPT.parents[2] / "docs/operations/deployment.md").read_text()
    assert (root / "etc/default" / service).read_text() in guide
    assert os.listdir(root / "etc/systemd/system") == [f"{service}.service"]
    assert (root / "etc" / service).stat().st_mode & 0o077 == 0
    assert (root / "systemctl.log").read_text() == "daemon-reload\n"


def test_setup_overwrites_nothing(root: Path) -> None:
    shell(root, "../archive/install.sh --member; ../archive/install.sh --member ../n1")
    shell(root, "echo edit | tee -a ../etc/default/* ../etc/systemd/system/* ../n1/* ../n1/new.key")
    before = shell(root, "grep -r . ../etc")
    assert "peer.pem:first" in before
    assert "warning: did not copy" in shell(root, "../archive/install.sh --member ../n1")
    assert shell(root, "grep -r . ../etc") == before


def test_setup_from_an_outdated_clone_keeps_the_release(root: Path) -> None:
    shell(root, "deploy/systemd/install.sh v3; deploy/systemd/install.sh --backup ../client")
    assert installed(root)[0] == "3"


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("--member ../client", "has no kvstore.yaml"),
        ("--gateway ../n1", "has no client.yaml"),
        ("--member ../n1", "move it to /var/lib/kvstore"),
        ("--member --gateway", "must be the only option"),
        ("--start", "unknown option"),
        ("../n1", "expected an option"),
    ],
)
def test_invalid_arguments_switch_nothing(root: Path, arguments: str, error: str) -> None:
    (root / "n1/data/member").mkdir(parents=True)
    assert error in shell(root, f"! ../archive/install.sh {arguments}")
    assert installed(root) == ["1", "unit 1", "unit 1"]


def test_dry_run_script_outlasts_a_rollback(root: Path) -> None:
    shell(root, "../archive/install.sh; ../opt/kvstore/install.sh original")
    assert os.access(root / "opt/kvstore/dry-run.sh", os.X_OK)


NEEDS_KEY = """#!/bin/sh
case "$* $KVSTORE_CONFIG" in
  *--help* | *--dry-run*/encrypted/*) echo "pass --plaintext" ;;
  *) echo 10 ;;
esac
"""
ENCRYPT_MEMBER = "echo 'encryption-key-file: a' >kvstore/kvstore.yaml"
ENCRYPT_CLUSTER = "echo 'KVSTORE_CONFIG=\"/etc/encrypted/client.yaml\"' >default/kvstore-backup"


@pytest.mark.parametrize(
    ("change", "is_switched"),
    [
        ("true", True),
        (ENCRYPT_MEMBER, False),
        (ENCRYPT_CLUSTER, False),
        (f"{ENCRYPT_MEMBER}; rm -r systemd/system/*.wants", True),
        (f"{ENCRYPT_MEMBER}; echo '#BACKUP_OPTIONS=--encrypt-to=a' >default/kvstore-backup", False),
        (f"{ENCRYPT_MEMBER}; echo BACKUP_OPTIONS=--encrypt-to=a >default/kvstore-backup", True),
        (f"{ENCRYPT_MEMBER}; echo KVSTORE_BACKUP_PLAINTEXT=true >default/kvstore-backup", True),
        (f"{ENCRYPT_CLUSTER}; mkdir encrypted; touch encrypted/backup.pub", True),
    ],
)
def test_no_switch_breaks_the_backups_of_an_encrypted_store(
    root: Path, change: str, is_switched: bool
) -> None:
    (root / "archive/0.10.0-1/bin/kvstore").write_text(NEEDS_KEY)
    enable = "install -D /dev/null systemd/system/multi-user.target.wants/kvstore-backup.service"
    shell(root, f"cd ../etc; mkdir kvstore; {enable}; {change}")
    output = shell(root, "../archive/install.sh || true")
    assert ("kvstore-backup has no key" in output) != is_switched
    assert shell(root, "../opt/kvstore/bin/kvstore") == ("10\n" if is_switched else "1\n")


@pytest.mark.parametrize(
    ("rejecting", "is_enabled", "is_switched"),
    [
        ("none", True, True),
        ("*/releases/*", True, False),
        ("*/releases/*", False, True),
        ("*", True, True),
    ],
)
def test_no_upgrade_breaks_the_next_start_of_a_member(
    root: Path, rejecting: str, is_enabled: bool, is_switched: bool
) -> None:
    dry_run = f"case $1 in {rejecting}) echo unknown setting; exit 2 ;; esac\n"
    (root / "archive/0.10.0-1/systemd/dry-run.sh").write_text(dry_run)
    if is_enabled:
        shell(root, "install -D /dev/null ../etc/systemd/system/a.target.wants/kvstore.service")
    output = shell(root, f"{'' if is_switched else '!'} ../archive/install.sh")
    assert ("unknown setting" in output) != is_switched
    assert shell(root, "../opt/kvstore/bin/kvstore") == ("10\n" if is_switched else "1\n")
    # A rollback names its release, and is not checked.
    shell(root, "../archive/install.sh 0.10.0-1")
    assert shell(root, "../opt/kvstore/bin/kvstore") == "10\n"
