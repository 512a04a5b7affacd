"""The results and CPU time of load generators, and the running of wrk."""

import shutil
import subprocess
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench.figures import BenchError

START_SECONDS_MAX: Final = 30


class Run(msgspec.Struct, frozen=True):
    """The result of one run. ``rejected`` counts HTTP errors, and ``broken`` socket errors."""

    requests: int
    duration_us: int
    p50_us: int
    p99_us: int
    rejected: int
    broken: int
    bytes: int = 0
    """Total response bytes, including headers; 0 if not measured."""
    cpu_us: int = 0
    """Total CPU time of all nodes; 0 if not measured."""

    @property
    def rate(self) -> float:
        """Successful responses per second."""
        return self.succeeded * 1e6 / self.duration_us

    @property
    def succeeded(self) -> int:
        """Number of successful responses."""
        return self.requests - self.rejected

    @property
    def errors(self) -> int:
        """Number of failed requests."""
        return self.rejected + self.broken


def wrk() -> str:
    """Return the path of wrk.

    Raises:
        BenchError: It is not installed.
    """
    program = shutil.which("wrk")
    if program is None:
        raise BenchError("wrk is not installed: apt-get install wrk")
    return program


def shares(connections: int, nodes: int) -> list[int]:
    """Divide the connections among the nodes as evenly as possible."""
    return [connections // nodes + (number < connections % nodes) for number in range(nodes)]


def combine(runs: Sequence[Run]) -> Run:
    """Merge concurrent runs: sum the counts and take the highest percentiles."""
    return Run(
        requests=sum(run.requests for run in runs),
        duration_us=max(run.duration_us for run in runs),
        p50_us=max(run.p50_us for run in runs),
        p99_us=max(run.p99_us for run in runs),
        rejected=sum(run.rejected for run in runs),
        broken=sum(run.broken for run in runs),
        bytes=sum(run.bytes for run in runs),
    )


def cpu_seconds(pids: Iterable[int]) -> float:
    """Return the total user and system CPU time of these processes and their children.

    Raises:
        BenchError: A process has exited.
    """
    seconds = 0.0
    for pid in pids:
        try:
            seconds += time.clock_gettime(_cpu_clock(pid))
            children = [
                int(child)
                for task in Path(f"/proc/{pid}/task").iterdir()
                for child in _read(task / "children").split()
            ]
        except OSError as error:
            raise BenchError(f"process {pid} has exited: {error}") from error
        seconds += cpu_seconds(children)
    return seconds


def _cpu_clock(pid: int) -> int:
    """Return the ID that Linux's ``clock_getcpuclockid`` would, which Python lacks.

    That clock counts the nanoseconds of all threads, whereas ``/proc`` counts ticks of 10 ms.
    """
    return ~pid << 3 | 2


def _read(path: Path) -> str:
    try:
        return path.read_text()
    except FileNotFoundError:  # The thread exited, or the kernel does not list children.
        return ""


def run_wrk(command: Sequence[str], seconds: float) -> Run:
    """Run wrk with a script that prints its result.

    Raises:
        BenchError: wrk failed or timed out.
    """
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=seconds, check=False)
    except subprocess.TimeoutExpired as error:
        raise BenchError(f"wrk timed out after {seconds} s") from error
    for line in done.stdout.splitlines():
        if line.startswith("RESULT "):
            return msgspec.json.decode(line.removeprefix("RESULT "), type=Run)
    raise BenchError(f"wrk failed: {done.stderr.strip() or done.stdout.strip()}")
