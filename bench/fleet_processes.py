"""The generator processes of a fleet, and their counters."""

import contextlib
import json
import os
import subprocess
import time
from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

from bench.figures import BenchError
from bench.growth import raise_file_limit, seconds_until
from bench.load import cpu_seconds

CLIENTS_PER_PROCESS: Final = 2_500
FILES_PER_CLIENT: Final = 7
"""A client of an overloaded cluster may have two connections to every member, and a long poll."""
LAG: Final = "lag ms"
ENVIRONMENT: Final = {"GOGC": "off", "GOMEMLIMIT": "2GiB", "GOMAXPROCS": "1"}
"""Leaves the servers as much CPU time as possible. A collection would delay every client."""


def busy_cores(pids: Sequence[int], seconds: float) -> float:
    """Return the cores that some processes use over the next seconds."""
    before = cpu_seconds(pids)
    time.sleep(seconds)
    return (cpu_seconds(pids) - before) / seconds


class _Generator(NamedTuple):
    process: subprocess.Popen[str]
    clients: int


class Fleet:
    """Clients that are numbered from ``first``, in as many processes as their open files need.

    A generator takes ``-first`` and ``-n``, and prints its counters after each line of input.
    """

    def __init__(self, command: Sequence[str], first: int = 0) -> None:
        self._command = command
        self._first = first
        self._generators: list[_Generator] = []

    @property
    def clients(self) -> int:
        """The number of running clients."""
        return sum(each.clients for each in self._generators)

    @property
    def pids(self) -> list[int]:
        """The generators' PIDs."""
        return [each.process.pid for each in self._generators]

    def add(self, clients: int, *flags: str) -> None:
        """Start more clients.

        Raises:
            BenchError: The limit on open files is too low.
        """
        raise_file_limit(FILES_PER_CLIENT * min(clients, CLIENTS_PER_PROCESS))
        total = self.clients + clients
        while share := min(total - self.clients, CLIENTS_PER_PROCESS):
            process = subprocess.Popen(
                [*self._command, f"-first={self._first + self.clients}", f"-n={share}", *flags],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                env=os.environ | ENVIRONMENT,
                # Linux shares CPU time by session, and each server has its own. With less than
                # that share, a generator times out on responses that have already arrived.
                start_new_session=True,
            )
            self._generators.append(_Generator(process, share))

    def shrink(self, clients: int) -> None:
        """Kill the newest generators, until at most this many clients remain."""
        while self.clients > clients:
            with contextlib.suppress(BrokenPipeError), self._generators.pop().process as process:
                process.kill()

    def close(self) -> None:
        """Kill all generators."""
        self.shrink(0)

    def counters(self, command: str = "") -> Counter[str]:
        """Send a command, and return how often each event has occurred, and the longest lag.

        Raises:
            BenchError: A generator has exited.
        """
        processes = [each.process for each in self._generators]
        for process in processes:
            with contextlib.suppress(BrokenPipeError):
                print(command, file=process.stdin, flush=True)
        totals, lag = Counter[str](), 0
        for process in processes:
            assert process.stdout is not None, "it is a pipe"
            line = process.stdout.readline()
            if not line:
                raise BenchError(f"the fleet generator exited with code {process.wait()}")
            counts = json.loads(line)
            totals.update(counts)
            lag = max(lag, counts.get(LAG, 0))
        totals[LAG] = lag
        return totals

    def has_all(self, event: str) -> bool:
        """Return whether an event has occurred in every client."""
        return self.counters()[event] >= self.clients

    def seconds_until_all(self, event: str, seconds_max: float) -> float | None:
        """Return how long it took until an event occurred in every client, or None on timeout."""
        return seconds_until(lambda: self.has_all(event), seconds_max)

    def seconds_until_renewed(self, ttl_seconds: int, seconds_max: float) -> float | None:
        """Return how long it took until all clients renewed their registrations within one TTL."""
        began = time.monotonic()
        while (left := began + seconds_max - time.monotonic()) > 0:
            self.counters("mark")
            if self.seconds_until_all("renewed", min(ttl_seconds, left)) is not None:
                return time.monotonic() - began
        return None
