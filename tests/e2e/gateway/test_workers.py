"""Tests that worker processes exit with their parent, and not before."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.processes import is_alive, wait_for

pytestmark = pytest.mark.e2e

PROGRAM = """
import os, signal
from kvstore.gateway.supervisor import Supervisor
def work(number):
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    os.write(1, b"%d\\n" % os.getpid())
    while True:
        signal.pause()
raise SystemExit(Supervisor(2, work, lambda: None).run())
"""
SECONDS = 20.0


@pytest.fixture
def program(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    with (tmp_path / "pids").open("wb") as output:
        process = subprocess.Popen([sys.executable, "-c", PROGRAM], stdout=output)
    yield process
    process.kill()
    process.wait()


def pids(directory: Path, count: int) -> list[int]:
    """Wait for ``count`` workers and return their process IDs in start order."""
    path = directory / "pids"
    wait_for(f"{count} workers", lambda: path.read_bytes().count(b"\n") == count, SECONDS)
    return [int(line) for line in path.read_text().split()]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_workers_exit_with_parent(
    program: subprocess.Popen[bytes], tmp_path: Path, number: signal.Signals
) -> None:
    first = pids(tmp_path, 2)
    if number == signal.SIGTERM:
        os.kill(first[0], signal.SIGKILL)
        first = pids(tmp_path, 3)[1:]
    program.send_signal(number)
    assert program.wait(SECONDS) == (0 if number == signal.SIGTERM else -signal.SIGKILL)
    wait_for("all workers have ended", lambda: not any(map(is_alive, first)), SECONDS)


def test_workers_inherit_a_frozen_heap() -> None:
    source = """
import gc, os, signal
from kvstore.gateway.supervisor import Supervisor
def work(number):
    print(any(each is Supervisor for each in gc.get_objects()), flush=True)
    os.kill(os.getppid(), signal.SIGTERM)
    signal.pause()
Supervisor(1, work, lambda: None).run()
"""
    assert subprocess.check_output([sys.executable, "-c", source], timeout=SECONDS) == b"False\n"
