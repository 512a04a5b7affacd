"""A real ``systemd --user`` that runs the shipped units, for tests in their own namespaces."""

import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

import pytest

from tests.chaos import sandbox
from tests.e2e.pods import NO_NAMESPACES
from tests.e2e.processes import READY_SECONDS, Program, wait_for
from tests.support.chart import DEPLOY

SYSTEMD: Final = Path("/lib/systemd/systemd")
UNITS: Final = Path("/run/units")
VARIABLES: Final = (
    "HOME=/var/lib/home",
    "XDG_RUNTIME_DIR=/run/user/0",
    f"SYSTEMD_UNIT_PATH={UNITS}:/run/systemd/system",
)
_SYSTEMCTL: Final = ("env", "-i", *VARIABLES, "systemctl", "--user")
# The manager takes over every process in its control group, so it gets a new one and sees no other.
_IN_GROUP: Final = """
echo 0 >"$0/cgroup.procs"
exec unshare --cgroup --mount sh -ec '
    mount -t tmpfs none /sys/fs/cgroup; mount -t cgroup2 none /sys/fs/cgroup; exec "$@"' - "$@"
"""


def systemctl(*arguments: str) -> str:
    """Run a command that must succeed, and return its output."""
    command = [*_SYSTEMCTL, *arguments]
    done = subprocess.run(
        command, capture_output=True, text=True, check=False, timeout=2 * READY_SECONDS
    )
    assert done.returncode == 0, done.stderr + subprocess.getoutput(
        shlex.join([*_SYSTEMCTL, "status", "*.service"])
    )
    return done.stdout


def run_script(script: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a shell script whose ``systemctl`` controls this manager."""
    command = f'systemctl() {{ {shlex.join(_SYSTEMCTL)} "$@"; }}; . "$0"'
    return subprocess.run(
        ["sh", "-c", command, script, *arguments],
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * READY_SECONDS,
    )


def show(unit: str, *names: str) -> list[str]:
    """Return properties of a unit."""
    properties = dict(line.split("=", 1) for line in systemctl("show", "--all", unit).splitlines())
    return [properties[name] for name in names]


def install(name: str, text: str) -> None:
    """Install a unit, changed only to use this installation, this user and a log file."""
    text = text.replace("/opt/kvstore/bin/kvstore", str(Path(sys.executable).with_name("kvstore")))
    text += "[Service]\nUser=\nGroup=\nDynamicUser=no\nStandardOutput=append:/run/%n.log\n"
    if "ProtectHome=" in text:
        # The source, the virtual environment and its Python may each be in a home directory.
        paths = f"{DEPLOY.parent} {sys.prefix} {sys.base_prefix} /run/user"
        text += f"ProtectHome=tmpfs\nBindReadOnlyPaths={paths}\n"
    (UNITS / name).write_text(text)
    systemctl("daemon-reload")


@contextmanager
def user_manager() -> Iterator[None]:
    """Run the manager, and print its units' logs at the end."""
    assert sandbox.is_inside(), "the manager needs a private /run"
    for path in (UNITS, "/run/user/0", "/run/systemd/system", "/run/groups", "/var/lib/home"):
        Path(path).mkdir(0o700, parents=True)
    # For root, hardened units use the files of the system's manager.
    Path("/run/systemd/inaccessible").symlink_to("/run/user/0/systemd/inaccessible")
    for target in ("default", "basic"):
        (UNITS / f"{target}.target").write_text("[Unit]\n")
    try:
        subprocess.run(["mount", "-t", "cgroup2", "none", "/run/groups"], check=True)
        own = Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip()
        group = Path(tempfile.mkdtemp(prefix="kvstore-test-", dir=f"/run/groups{own}"))
    except OSError, subprocess.CalledProcessError:
        pytest.exit("the machine allows no control groups of our own", NO_NAMESPACES)
    command = ["env", "-i", *VARIABLES, str(SYSTEMD), "--user"]
    manager = Program(
        "systemd", ["sh", "-ec", _IN_GROUP, str(group), *command], Path("/run/systemd.log")
    )
    with ExitStack() as stack:
        stack.callback(_print_logs)
        stack.callback(_remove_group, group)
        stack.callback(manager.discard)
        manager.start()
        wait_for("systemd listens", Path("/run/user/0/systemd/private").exists, READY_SECONDS)
        yield


def _remove_group(group: Path) -> None:
    (group / "cgroup.kill").write_text("1")
    events = group / "cgroup.events"
    wait_for("the units have exited", lambda: "populated 0" in events.read_text(), READY_SECONDS)
    for directory, _, _ in os.walk(group, topdown=False):
        os.rmdir(directory)


def _print_logs() -> None:
    for path in Path("/run").glob("*.log"):
        sys.stdout.write(f"--- {path.name}\n{path.read_text()[-3000:]}\n")
