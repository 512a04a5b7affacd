"""HTTP/JSON load generation with wrk."""

import os
import shutil
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench.figures import BenchError
from kvstore.client import Client

SCRIPT: Final = Path(__file__).with_name("load.lua")
START_SECONDS_MAX: Final = 30
PUT_EVERY: Final = 5
"""One in this many requests of the mixed workload is a put, as in load.lua."""

_VALUE_BYTES: Final = 344
"""256 bytes in base64."""
_RESPONSE_BYTES_MIN: Final = {
    "get": _VALUE_BYTES,
    "serializable": _VALUE_BYTES,
    "range": 1_000 * _VALUE_BYTES,
    "mixed": _VALUE_BYTES * (PUT_EVERY - 1) // PUT_EVERY,
}
"""Minimum size of a correct response; an average for the mixed workload."""
_WRITES_EVERY: Final = {"put": 1, "txn": 1, "mixed": PUT_EVERY}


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
    leader_moved: bool = False
    """The leader changed during the run, so some requests went to a follower."""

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


def run(urls: Sequence[str], call: str, connections: int, seconds: int, seed: int) -> Run:
    """Run one workload with one wrk process per node, dividing the connections among them.

    Raises:
        BenchError: wrk failed, or its success count could not be verified.
    """
    before = _revision(urls[0])
    commands = [
        [
            *(wrk(), "-t1", f"-c{share}", f"-d{seconds}s", "--timeout=10s"),
            *("-s", str(SCRIPT), url, "--", call, str(seed + number)),
        ]
        for number, (url, share) in enumerate(
            zip(urls, shares(connections, len(urls)), strict=True)
        )
    ]
    result = combine(run_wrk(commands, seconds + START_SECONDS_MAX))
    check(result, call, connections, writes=_revision(urls[0]) - before)
    return result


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


def check(run: Run, call: str, connections: int, writes: int) -> None:
    """Verify wrk's counts against the store, because status 200 alone proves nothing.

    Args:
        run: The result from wrk.
        call: The workload.
        connections: Number of requests in flight, which bounds the error in the mix.
        writes: Number of revisions that the store gained during the run.

    Raises:
        BenchError: Fewer writes were applied than acknowledged, or responses were too small.
    """
    if not run.succeeded:
        raise BenchError(f"{call}: no request succeeded ({run.errors} errors)")
    every = _WRITES_EVERY.get(call)
    if every is not None:
        # The count cannot be exact: writes that wrk stopped waiting for are still applied.
        expected = run.succeeded // every - (connections if every > 1 else 0)
        if writes < expected:
            raise BenchError(f"{call}: {expected} writes were acknowledged, {writes} were applied")
    least = _RESPONSE_BYTES_MIN.get(call, 0)
    if run.bytes < least * (run.succeeded - connections):
        raise BenchError(
            f"{call}: {run.succeeded} responses had {run.bytes} bytes, too few for their values"
        )


def cpu_seconds(pids: Iterable[int]) -> float:
    """Return the total user and system CPU time of these processes and their children.

    Raises:
        BenchError: A process has exited.
    """
    ticks = 0
    for pid in pids:
        try:
            stat = Path(f"/proc/{pid}/stat").read_text()
            children = [
                int(child)
                for task in Path(f"/proc/{pid}/task").iterdir()
                for child in _read(task / "children").split()
            ]
        except OSError as error:
            raise BenchError(f"process {pid} has exited: {error}") from error
        # The second field is the program name in parentheses, which may contain spaces.
        fields = stat.rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
        ticks += round(cpu_seconds(children) * os.sysconf("SC_CLK_TCK"))
    return ticks / os.sysconf("SC_CLK_TCK")


def _read(path: Path) -> str:
    try:
        return path.read_text()
    except FileNotFoundError:  # The thread exited, or the kernel does not list children.
        return ""


def _revision(url: str) -> int:
    with Client([url]) as client:
        header = client.get(b"key-00000").header
    return header.revision if header is not None else 0


def run_wrk(command_lines: Iterable[Sequence[str]], seconds: float) -> list[Run]:
    """Run the commands concurrently and return their results."""
    processes = [
        subprocess.Popen(one, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        for one in command_lines
    ]
    try:
        return [_result(*process.communicate(timeout=seconds)) for process in processes]
    except subprocess.TimeoutExpired as error:
        raise BenchError(f"wrk timed out after {seconds} s") from error
    finally:
        for process in processes:
            process.kill()
            process.wait()


def _result(stdout: str, stderr: str) -> Run:
    for line in stdout.splitlines():
        if line.startswith("RESULT "):
            return msgspec.json.decode(line.removeprefix("RESULT "), type=Run)
    raise BenchError(f"wrk failed: {stderr.strip() or stdout.strip()}")
