"""Runs a fleet of programs that use etcd's Go client (``bench/kubernetes/fleet``)."""

import contextlib
import functools
import os
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from bench import go
from bench.figures import BenchError

PROGRAM: Final = go.PROGRAMS / "fleet"
TTL_SECONDS: Final = 10
POLL_SECONDS: Final = 0.2


class State(msgspec.Struct, frozen=True, kw_only=True):
    """The fleet's state, and its totals since it started."""

    ready: int
    """Programs that are registered, and whose lease has been renewed."""
    heard: int
    """Programs whose watch has delivered the value that was asked for."""
    lost: int
    """Leases that expired, or that their program gave up after a TTL without a response."""
    late: int
    """The lost leases that a punctual generator would have kept."""
    expired: int
    """The other lost leases that a node reported as expired."""
    failed: int
    """Failed attempts to connect or register."""
    longest_gap_seconds: float
    """The longest time between two renewals that a program sent for one lease."""
    longest_wait_seconds: float
    """The longest time from writing a renewal to a socket until its response arrived there."""


class Fleet:
    """A running generator."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def state(self, bell: str = "") -> State:
        """Return the current state. ``bell`` is a value of the key that all programs watch.

        Raises:
            BenchError: The generator exited.
        """
        process = self._process
        assert process.stdin is not None, "it is a pipe"
        assert process.stdout is not None, "it is a pipe"
        with contextlib.suppress(BrokenPipeError):
            print(bell, file=process.stdin, flush=True)
        line = process.stdout.readline()
        if not line:
            raise BenchError(f"the fleet generator exited with code {process.wait()}")
        return msgspec.json.decode(line, type=State)


@functools.cache
def build() -> None:
    """Build the generator once per process.

    Raises:
        BenchError: Go is not installed, or the build failed.
    """
    go.build(go.ETCD_MODULE, "./fleet", PROGRAM)


@contextlib.contextmanager
def started(
    urls: Sequence[str], name: str, clients: int, rate: int = 0, *, is_balanced: bool = False
) -> Iterator[Fleet]:
    """Start ``rate`` programs per second, or all together; on exit, kill them."""
    options = {"endpoints": ",".join(urls), "name": name, "clients": clients, "rate": rate}
    command = [str(PROGRAM), f"-ttl={TTL_SECONDS}", *(f"-{k}={v}" for k, v in options.items())]
    if is_balanced:
        command.append("-balanced")
    with subprocess.Popen(
        command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        # Fewer collections leave more of the shared cores to the cluster.
        env={**os.environ, "GOGC": "200"},
    ) as process:
        try:
            yield Fleet(process)
        finally:
            process.kill()


def seconds_until(holds: Callable[[], bool], seconds_max: float) -> float | None:
    """Return how long it took for a condition to hold, or None if it did not in time."""
    began = time.monotonic()
    while time.monotonic() - began < seconds_max:
        if holds():
            return time.monotonic() - began
        time.sleep(POLL_SECONDS)
    return None
