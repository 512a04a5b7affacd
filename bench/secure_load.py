"""Runs the load generator for clusters with TLS and authentication, which uses etcd's Go client."""

import functools
from pathlib import Path
from typing import Final

import msgspec

from bench import generator, go
from bench.load import Run
from bench.systems import System

PROGRAM: Final = Path(__file__).parent / ".run" / "secure"
OVERHEAD_SECONDS_MAX: Final = 120
"""Time allowed for logging in, writing the keys and the last responses."""


class Load(msgspec.Struct, frozen=True):
    """A closed-loop workload of the heavy user, and its target relative to etcd."""

    title: str
    call: str
    """``put``, ``get`` or ``list``."""
    callers: int
    value_bytes: int = 256
    goal: float | None = None
    light: bool = False
    """Measure the latency of a second, light user during this workload."""


class Result(msgspec.Struct, frozen=True):
    """The calls of the heavy and the light user. CPU time is attributed to the heavy user."""

    heavy: Run
    light: Run


@functools.cache
def build() -> None:
    """Build the generator once per process.

    Raises:
        BenchError: Go is not installed, or the build failed.
    """
    go.build(go.ETCD_MODULE, "./secure", PROGRAM)


def set_up(system: System) -> None:
    """Write the keys to list, create the users and enable authentication."""
    list(generator.lines(_command(system, "setup"), OVERHEAD_SECONDS_MAX))


def compact(system: System) -> None:
    """Compact all history, so that later runs do not measure a larger store."""
    list(generator.lines(_command(system, "compact"), OVERHEAD_SECONDS_MAX))


def run(system: System, load: Load, seconds: int) -> Result:
    """Run one workload against all nodes.

    Raises:
        BenchError: The generator failed, or a node exited.
    """
    flags = [f"-seconds={seconds}", f"-callers={load.callers}", f"-size={load.value_bytes}"]
    command = _command(system, *flags, f"-light={load.light}", load.call)
    meter = generator.CpuMeter(system.pids)
    output = ""
    for line in generator.lines(command, seconds + OVERHEAD_SECONDS_MAX):
        if line == generator.START:
            meter.begin()
        else:
            meter.end()
            output += line
    result = generator.parse(output, Result)
    return Result(msgspec.structs.replace(result.heavy, cpu_us=sum(meter.each_us)), result.light)


def _command(system: System, *arguments: str) -> list[str]:
    build()
    return [
        str(PROGRAM),
        f"-endpoints={','.join(system.urls)}",
        f"-ca={system.ca_file}",
        *arguments,
    ]
