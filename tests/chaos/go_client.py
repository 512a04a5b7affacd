"""etcd's Go client as a workload: its built-in retries must never duplicate a write."""

import contextlib
import subprocess
from pathlib import Path
from typing import Final

import msgspec

from kvstore.client import UnknownOutcomeError, prefix_end
from tests.chaos.members import SETTLE_SECONDS, World
from tests.chaos.report import say
from tests.checking import duplicates
from tests.checking.violation import ViolationError
from tests.support.tools import go_problem

SOURCE: Final = Path(__file__).parents[1] / "clients" / "go"
BUILD_SECONDS: Final = 900.0


def build(directory: Path) -> Path | None:
    """Build the program and return its path, or None if Go is missing or too old.

    Call this outside the sandbox, where Go can download its modules.
    """
    if problem := go_problem(SOURCE):
        say(f"skipping the Go client: {problem}")
        return None
    program = directory / "writer"
    command = ["go", "build", "-o", str(program), "./writer"]
    subprocess.run(command, cwd=SOURCE, check=True, timeout=BUILD_SECONDS)
    return program


class GoWriter:
    """One process that writes from its creation until ``finish``."""

    def __init__(self, program: Path, world: World, round_number: int) -> None:
        self._world = world
        self._prefix = f"go/{round_number}/"
        self._results = world.directory / "go-writes.json"
        endpoints = ",".join(member.client_url for member in world.members)
        with (
            self._results.open("wb") as results,
            (world.directory / "go-client.log").open("wb") as log,
        ):
            self._process = subprocess.Popen(
                [program, endpoints, self._prefix],
                stdin=subprocess.PIPE,
                stdout=results,
                stderr=log,
            )

    def finish(self) -> None:
        """Stop writing, check the keys and delete them. The cluster must be healthy.

        Raises:
            ViolationError: A write was duplicated or lost, or none succeeded.
        """
        self._process.communicate(timeout=SETTLE_SECONDS)
        assert self._process.returncode == 0, "the Go client failed; see go-client.log"
        writes = msgspec.json.Decoder(duplicates.Write).decode_lines(self._results.read_bytes())
        failed = sum(bool(write.error) for write in writes)
        self._world.notes["Go client writes acknowledged"] += len(writes) - failed
        self._world.notes["Go client writes failed"] += failed
        if failed == len(writes):
            raise ViolationError("liveness", "no write of the Go client succeeded")
        with self._world.leader().client(SETTLE_SECONDS) as client:
            keys = self._prefix, prefix_end(self._prefix.encode())
            stored = client.get(*keys).kvs
            duplicates.check(writes, {kv.key.decode(): kv.version for kv in stored})
            # This only frees space: the next round uses another prefix.
            with contextlib.suppress(UnknownOutcomeError):
                client.delete(*keys)
