"""Runs the Kubernetes load generator, which uses etcd's Go client."""

import functools
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench import generator, go
from bench.figures import BenchError
from bench.generator import CpuMeter

PROGRAM: Final = Path(__file__).parent / ".run" / "kubernetes"
SECONDS_MAX: Final = 600


class Phase(msgspec.Struct, frozen=True, kw_only=True):
    """The result of repeating one kind of request. A complete list counts as one call."""

    name: str
    calls: int
    errors: int
    first_error: str
    elapsed_us: int
    p50_us: int
    p99_us: int
    events_late_us: int
    """Time from the last response to the last watch event."""
    watch_faults: int
    """Missing, duplicate or out-of-order events, and closed watches."""
    writes: int
    """Concurrent writes during the phase."""
    cpu_us: list[int] = []
    """CPU time of each node during the phase."""


@functools.cache
def build() -> None:
    """Build the generator once per process.

    Raises:
        BenchError: Go is not installed, or the build failed.
    """
    go.build(go.ETCD_MODULE, ".", PROGRAM)


def run(urls: Sequence[str], pids: Sequence[int], objects: int, lists: int) -> dict[str, Phase]:
    """Run all phases in order and return their results by name.

    The RangeStream phase is skipped if the server does not support it.

    Args:
        urls: All nodes; the client uses them round-robin.
        pids: The nodes' processes.
        objects: Number of objects to write.
        lists: Number of times that each kind of list is read.

    Raises:
        BenchError: The generator or a request failed.
    """
    arguments = [f"-objects={objects}", f"-lists={lists}", f"-seconds={SECONDS_MAX}"]
    return _run(urls, pids, arguments)


def first_write(url: str) -> float:
    """Create one object over a new connection and return the latency in milliseconds.

    Raises:
        BenchError: The generator or the write failed.
    """
    return _run([url], [], ["-first"])["first write"].elapsed_us / 1e3


def _run(urls: Sequence[str], pids: Sequence[int], arguments: Sequence[str]) -> dict[str, Phase]:
    build()
    command = [str(PROGRAM), f"-endpoints={','.join(urls)}", *arguments]
    meter = CpuMeter(pids)
    phases = {}
    for line in generator.lines(command, SECONDS_MAX):
        if line != generator.START:
            meter.end()
            phase = generator.parse(line, Phase)
            if phase.errors:
                raise BenchError(f"{phase.name}: {phase.errors} failed: {phase.first_error}")
            phases[phase.name] = msgspec.structs.replace(phase, cpu_us=meter.each_us)
        meter.begin()
    return phases
