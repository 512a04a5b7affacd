"""Tests that ``kvstore service register`` registrations expire when the program is killed."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvstore.client import connect
from tests.e2e.commands import Foreground
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import wait_for

pytestmark = pytest.mark.e2e

WAIT_SECONDS = 30.0
KILLED = 128 + signal.SIGKILL
SHORT_TTL, LONG_TTL = 2, 60


class Program:
    """A long-running command and its registration."""

    def __init__(self, name: str, ttl: int, urls: list[str], output: Path) -> None:
        # The command exits when its parent does, so no process is leaked.
        loop = "while kill -0 $PPID; do sleep 0.05; done"
        script = f"trap 'exit 7' TERM; echo pid $$; {loop}"
        self.run = Foreground(
            ["service", "register", "--name=web", "--address=a:1", f"--instance={name}",
             f"--ttl={ttl}", "--", "sh", "-c", script],
            output,
            environ={"KVSTORE_ENDPOINTS": ",".join(urls)},
        )  # fmt: skip

    def pid(self) -> int:
        """The command's process ID."""
        self.run.wait_output("pid ")
        return int(self.run.output().split()[1])


@pytest.fixture
def programs() -> Iterator[list[Program]]:
    started: list[Program] = []
    yield started
    for program in started:
        program.run.discard()


@pytest.mark.long
def test_instance_is_listed_while_its_program_runs(
    new_cluster: ClusterMaker, programs: list[Program], tmp_path: Path
) -> None:
    cluster = new_cluster()
    follower = cluster.followers()[0]
    urls = [follower.client_url, *(url for url in cluster.urls if url != follower.client_url)]
    for name, ttl in (("ends", LONG_TTL), ("killed", SHORT_TTL), ("stays", SHORT_TTL)):
        programs.append(Program(name, ttl, urls, tmp_path / name))
    ends, killed, stays = programs
    with connect(urls[1:]) as db:

        def listed() -> list[str]:
            return [instance.name for instance in db.instances("web")]

        for program in programs:
            program.pid()
        assert listed() == ["ends", "killed", "stays"]
        os.kill(ends.pid(), signal.SIGKILL)
        assert ends.run.process.wait(WAIT_SECONDS) == KILLED
        assert listed() == ["killed", "stays"]
        follower.kill()
        killed.run.end(signal.SIGKILL)
        # The other instance's TTL has also elapsed, so another member must be renewing its lease.
        wait_for("the instance is gone", lambda: listed() == ["stays"], WAIT_SECONDS)
        assert stays.run.end(signal.SIGTERM) == 7
        assert listed() == []
