"""Checkouts of earlier versions, and a cluster whose members switch between versions."""

import fcntl
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvstore.version import KVSTORE_VERSION
from release import previous
from tests.e2e.cluster import Cluster
from tests.e2e.commands import kvstore
from tests.e2e.processes import Member
from tests.e2e.recorder import PROGRESS_WRITES, Recorder

PREVIOUS_RELEASE = previous.COMMIT
"""The commit of the only release that may run beside the current code."""
PREVIOUS_FORMAT = 9
ROOT = Path(__file__).resolve().parents[2]
CHECKOUTS = ROOT / ".make" / "versions"
"""Keeps the compiled source of earlier versions, for all tests and later runs."""
SNAPSHOT_COUNT = 2 * PROGRESS_WRITES
"""Low enough that each version writes snapshots for the other to read."""

START_SECONDS = 60.0
"""With this many starts, one may be slow on a busy machine."""


def source_of(commit: str, link: Path) -> Path:
    """Create a link to the source of an earlier version, which the test must not change."""
    CHECKOUTS.mkdir(parents=True, exist_ok=True)
    checkout = CHECKOUTS / commit
    with checkout.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not checkout.exists():
            _check_out(commit, checkout)
    link.symlink_to(checkout)
    return link


def _check_out(commit: str, checkout: Path) -> None:
    command = ["git", "archive", commit, ":!tests", ":!bench"]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this clone has no commit {commit}")
    partial = checkout.with_suffix(".partial")
    shutil.rmtree(partial, ignore_errors=True)
    partial.mkdir()
    subprocess.run(["tar", "x"], cwd=partial, input=archive.stdout, check=True)
    # Otherwise, processes that start together would each compile it.
    subprocess.run([sys.executable, "-m", "compileall", "-q", partial], check=True)
    partial.rename(checkout)


class Versions:
    """A cluster whose members start on the previous release, and can switch to this code."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._writes: Recorder | None = None
        self._former = source_of(PREVIOUS_RELEASE, directory / "former")
        self.cluster = Cluster(
            directory / "nodes",
            flags=["--snapshot-count", str(SNAPSHOT_COUNT)],
            # Once the link is removed, Python finds the current version.
            trace=lambda name: ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={directory / name}"],
        )
        for member in self.cluster.members:
            (directory / member.name).symlink_to(self._former)

    @contextmanager
    def under_load(self, writers: int = 3) -> Iterator[Recorder]:
        """Write throughout the block, and at full speed whenever a member stops."""
        with Recorder(self.cluster.urls, b"w/", writers, is_paced=True) as self._writes:
            yield self._writes
        self._writes = None

    def upgrade(self, member: Member) -> None:
        self._stop(member)
        (self._directory / member.name).unlink()
        self._start(member)
        assert _runs_current_version(member)

    def roll_back(self, member: Member) -> None:
        self._stop(member)
        (self._directory / member.name).symlink_to(self._former)
        self._start(member)
        assert not _runs_current_version(member)

    def _stop(self, member: Member) -> None:
        if self._writes is not None:
            self._writes.burst()
        assert member.stop() == 0, member.log()

    def _start(self, member: Member) -> None:
        member.start()
        member.wait_ready(START_SECONDS)
        # Catching up needs only the leader, but a format survey needs every link.
        self.cluster.wait_settled()
        self.cluster.wait_caught_up(member)


def _runs_current_version(member: Member) -> bool:
    return any(f'kvstore_version="{KVSTORE_VERSION}"' in name for name in member.metrics())


def run(member: Member, *arguments: str) -> str:
    """Run a command against a member, and return all of its output."""
    done = kvstore(*arguments, environ={"KVSTORE_ENDPOINTS": member.client_url})
    return (done.stdout + done.stderr).decode()
