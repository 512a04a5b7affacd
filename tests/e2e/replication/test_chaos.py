"""Short runs of ``make chaos``: complete ones as nightly searches, interrupted ones in CI.

Set ``CHAOS_SEED`` to replay a run's decisions.
"""

import contextlib
import os
import random
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.chaos import go_client
from tests.e2e.conftest import Record
from tests.e2e.processes import READY_LINE, READY_SECONDS, wait_for
from tests.support.tools import require_go

ROOT = Path(__file__).resolve().parents[3]
MINUTES = 2.0
RUN_SECONDS_MAX = 360.0
SEED = int(os.environ.get("CHAOS_SEED") or random.SystemRandom().getrandbits(32))
END_SECONDS_MAX = 60.0
INTERRUPTED = 130


@pytest.mark.search
@pytest.mark.timeout(RUN_SECONDS_MAX + 20)
def test_short_chaos_run_finds_no_violations(record_property: Record, tmp_path: Path) -> None:
    """Run ``make chaos`` briefly and report its seed and findings."""
    done = subprocess.run(
        [
            *(sys.executable, "-m", "tests.chaos", f"--minutes={MINUTES}", f"--seed={SEED}"),
            f"--directory={tmp_path / 'chaos'}",
        ],
        cwd=ROOT,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=RUN_SECONDS_MAX,
        check=False,
    )
    assert done.returncode == 0, done.stdout
    summary, verdict = done.stdout.splitlines()[-2:]
    assert verdict == "violations 0", done.stdout
    record_property("chaos", f"seed {SEED}: {summary}")


@pytest.mark.search
@pytest.mark.timeout(RUN_SECONDS_MAX + 20)
def test_chaos_detects_write_duplicated_by_go_client(tmp_path: Path) -> None:
    require_go(go_client.SOURCE)
    done = subprocess.run(
        [
            *(sys.executable, "-m", "tests.chaos", "--minutes=1", "--faults=stall"),
            *("--planted=early-deadline", f"--directory={tmp_path / 'chaos'}"),
        ],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=RUN_SECONDS_MAX,
        check=False,
    )
    assert done.returncode == 1, done.stdout
    assert "at most once: one write of go/" in done.stdout


def _processes_of(directory: Path) -> list[str]:
    """Return the command lines that mention a run's directory."""
    commands = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            commands.append(path.read_bytes().replace(b"\0", b" ").decode(errors="replace"))
    return [line for line in commands if str(directory) in line]


@pytest.mark.timeout(END_SECONDS_MAX)
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL, signal.SIGTERM])
@pytest.mark.long
def test_terminated_chaos_run_leaves_no_processes(number: signal.Signals, tmp_path: Path) -> None:
    directory = tmp_path / "chaos"
    command = (sys.executable, "-m", "tests.chaos", "--no-go-client", f"--directory={directory}")
    with (tmp_path / "output").open("wb") as output:
        run = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=output)
    try:
        log = directory / "node1.log"
        wait_for(
            "a member serves",
            lambda: log.exists() and READY_LINE in log.read_bytes(),
            READY_SECONDS,
        )
        # Without kernel namespaces, nothing cleans up the children of a killed run.
        if number == signal.SIGKILL and b"left out" in (tmp_path / "output").read_bytes():
            pytest.skip("namespaces are not allowed here")
        assert len(_processes_of(directory)) > 1
        run.send_signal(number)
        code = run.wait(READY_SECONDS)
    finally:
        run.terminate()
        run.wait()
    wait_for("all its processes are gone", lambda: not _processes_of(directory), READY_SECONDS)
    if number == signal.SIGKILL:
        assert code == -number
        return
    assert code == INTERRUPTED
    assert not directory.exists()
    assert b"interrupted; nothing was checked" in (tmp_path / "output").read_bytes()
