"""Runs the Go load generator for fixed-rate puts, watchers and leases.

wrk sends a request only after the previous response, so a stalled server receives fewer requests
and its latency looks better than it is (coordinated omission). The generator in ``bench/generator``
sends requests on a fixed schedule instead. It is written in Go because it shares the CPUs with the
systems under test.
"""

import functools
import statistics
import subprocess
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

from bench import go
from bench.figures import BenchError, Series
from bench.growth import post
from bench.load import cpu_seconds

SOURCES: Final = Path(__file__).with_name("generator")
PROGRAM: Final = Path(__file__).parent / ".run" / "generator"
SETUP_SECONDS_MAX: Final = 90.0
"""Time allowed for creating leases and watchers, and for the last responses."""
PUTS_OUTSTANDING: Final = 10_000
"""Limit on puts that are in flight or queued: five seconds' worth at 2,000/s."""
WATCH_OUTSTANDING: Final = 256
"""Limit on queued puts in the watch workload. A longer queue would drain only after the run."""
CALL_SECONDS_MAX: Final = 10.0
START: Final = "START\n"
"""The line that a generator prints when its load starts."""


class Latency(msgspec.Struct, frozen=True, kw_only=True):
    """A latency distribution in microseconds, accurate to 1%."""

    count: int
    max_us: int
    percents: list[float]
    """Percentiles in ascending order: 1 to 99, and a few higher ones."""
    values_us: list[int]
    """The value at each percentile."""

    def at(self, percent: float) -> int:
        """Return one percentile in microseconds.

        Raises:
            BenchError: The percentile is not recorded, or there are no samples.
        """
        if not self.count:
            raise BenchError("nothing was measured, so there is no percentile")
        try:
            return self.values_us[self.percents.index(percent)]
        except ValueError:
            raise BenchError(f"the {percent}th percentile is not recorded") from None


def distribution(name: str, latencies: Sequence[Latency]) -> Series:
    """Return a plot series of latency in milliseconds against 1 / (1 - quantile).

    Percentiles that need more samples are omitted, because they would all equal the maximum.
    """
    count = min(latency.count for latency in latencies)
    percents = [percent for percent in latencies[0].percents if 100 / (100 - percent) <= count]
    each = [[latency.at(percent) / 1e3 for latency in latencies] for percent in percents]
    return Series(
        name=name,
        x=[100 / (100 - percent) for percent in percents],
        y=[statistics.median(values) for values in each],
        y_low=[min(values) for values in each],
        y_high=[max(values) for values in each],
    )


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """Request counts by outcome."""

    due: int
    """Scheduled requests."""
    sent: int
    """Scheduled requests that did not overflow."""
    done: int
    """Responses with status 200."""
    rejected: int
    """Responses with any other status."""
    broken: int
    """The connection closed before the response."""
    in_flight: int
    """Still in flight at the end of the run, after a 10 s grace period in fixed-rate runs."""
    overflowed: int
    """Never sent because the queue was full."""

    @property
    def errors(self) -> int:
        """Number of scheduled requests that did not succeed."""
        return self.rejected + self.broken + self.in_flight + self.overflowed


class Puts(Outcome, frozen=True, kw_only=True):
    """The result of fixed-rate puts. Latency is measured from each put's scheduled time."""

    elapsed_us: int
    latency: Latency
    late: Latency
    """The generator's scheduling lag. It is included in the latency, but the server only causes it
    by competing for CPU.
    """
    own_cpu_us: int
    """CPU time of the generator."""
    cpu_us: list[int] = []
    """CPU time of each node during the run."""

    @property
    def rate(self) -> float:
        """Successful responses per second."""
        return self.done * 1e6 / self.elapsed_us


class Watch(msgspec.Struct, frozen=True, kw_only=True):
    """The result of watching one prefix while it is written at a fixed rate."""

    puts: Outcome
    watchers: int
    events: int
    """Delivered events, excluding duplicates."""
    missing: int
    """Events of acknowledged puts that had not arrived 10 s after the last put."""
    duplicates: int
    strange: int
    """Events whose value matches no put."""
    ended: int
    """Watchers that the server closed."""
    elapsed_us: int
    """Time from the first put to the last event, and at least the scheduled duration."""
    delay: Latency
    """Time from sending a put to receiving its event."""
    own_cpu_us: int
    cpu_us: list[int] = []

    @property
    def rate(self) -> float:
        """Events delivered per second, across all watchers."""
        return self.events * 1e6 / self.elapsed_us


class Leases(Outcome, frozen=True, kw_only=True):
    """The result of closed-loop keep-alives. Requests in flight at the end are not errors."""

    leases: int
    wrong: int
    """Responses with status 200 but without the lease's TTL."""
    first_bad: str
    """The first wrong or failed response."""
    elapsed_us: int
    latency: Latency
    own_cpu_us: int
    cpu_us: list[int] = []

    @property
    def rate(self) -> float:
        """Renewals per second."""
        return self.done * 1e6 / self.elapsed_us

    @property
    def errors(self) -> int:
        """Number of completed requests that did not succeed."""
        return self.rejected + self.broken + self.wrong


class Confirm(msgspec.Struct, frozen=True, kw_only=True):
    """The result of changing the configuration of reporting instances."""

    instances: int
    delivered_us: list[int]
    """For each change, the time from sending the put until the last instance had the new value."""
    confirmed_us: list[int]
    """For each change, the time until a listing showed that every instance had applied it."""
    cpu_us: list[int] = []


def puts(url: str, rate: int, seconds: int, connections: int, pids: Sequence[int] = ()) -> Puts:
    """Put 256-byte values at a fixed rate.

    Args:
        url: The node to load.
        rate: Puts per second, evenly spaced.
        seconds: Duration of the run.
        connections: Maximum number of requests in flight.
        pids: Processes whose CPU time is measured.

    Raises:
        BenchError: The generator failed, or fewer puts were applied than acknowledged.
    """
    before = _revision(url)
    mode = [
        *("puts", f"-rate={rate}"),
        *(f"-connections={connections}", f"-outstanding={PUTS_OUTSTANDING}"),
    ]
    result = _run(Puts, mode, url, seconds, pids)
    written = _revision(url) - before
    if written < result.done:
        raise BenchError(f"{url}: {result.done} puts were acknowledged, {written} were applied")
    return result


def watch(
    url: str,
    rate: int,
    seconds: int,
    connections: int,
    watchers: int,
    pids: Sequence[int] = (),
    watched: Sequence[str] = (),
) -> Watch:
    """Watch a prefix while putting keys under it.

    Args:
        url: The node to watch and write to.
        rate: Puts per second, evenly spaced.
        seconds: Duration of the run.
        connections: Maximum number of puts in flight.
        watchers: Number of watchers on the prefix, each with its own connection.
        pids: Processes whose CPU is measured from the first put to the last event.
        watched: The nodes to spread the watchers over, instead of ``url``.

    Raises:
        BenchError: The generator failed.
    """
    mode = [
        *("watch", f"-rate={rate}", f"-connections={connections}"),
        *(f"-watchers={watchers}", f"-outstanding={WATCH_OUTSTANDING}"),
        f"-watched={','.join(urlsplit(each).netloc for each in watched)}",
    ]
    return _run(Watch, mode, url, seconds, pids)


def leases(
    url: str, count: int, seconds: int, connections: int, pids: Sequence[int] = ()
) -> Leases:
    """Grant any leases that do not exist yet, then renew them round-robin.

    Args:
        url: The node to load.
        count: Number of leases.
        seconds: Duration of the run.
        connections: Number of requests in flight.
        pids: Processes whose CPU time is measured.

    Raises:
        BenchError: The generator failed.
    """
    mode = ["leases", f"-leases={count}", f"-connections={connections}"]
    return _run(Leases, mode, url, seconds, pids)


def confirm(url: str, instances: int, changes: int, pids: Sequence[int] = ()) -> Confirm:
    """Change a key once per second, and wait each time until all instances have confirmed it.

    Raises:
        BenchError: The generator failed, or a request did.
    """
    return _run(Confirm, ["confirm", f"-instances={instances}"], url, changes, pids)


@functools.cache
def build() -> Path:
    """Build the generator once per process and return its path.

    Raises:
        BenchError: Go is not installed, or the build failed.
    """
    go.build(SOURCES, ".", PROGRAM)
    return PROGRAM


def parse[Result: msgspec.Struct](text: str, kind: type[Result]) -> Result:
    """Parse the generator's RESULT line.

    Raises:
        BenchError: The line is missing or malformed.
    """
    for line in text.splitlines():
        if line.startswith("RESULT "):
            try:
                return msgspec.json.decode(line.removeprefix("RESULT "), type=kind)
            except msgspec.DecodeError as error:
                raise BenchError(f"the generator printed a malformed result: {error}") from error
    raise BenchError(f"the generator printed no result: {text[:200]!r}")


def _run[Result: msgspec.Struct](
    kind: type[Result], mode: Sequence[str], url: str, seconds: int, pids: Sequence[int]
) -> Result:
    command = [str(build()), *mode, f"-address={urlsplit(url).netloc}", f"-seconds={seconds}"]
    meter = CpuMeter(pids)
    text = ""
    for line in lines(command, seconds + SETUP_SECONDS_MAX):
        if line == START:
            meter.begin()
        else:
            meter.end()
            text = line
    return msgspec.structs.replace(parse(text, kind), cpu_us=meter.each_us)


class CpuMeter:
    """Measures the CPU time of each of several processes over an interval."""

    def __init__(self, pids: Sequence[int]) -> None:
        self._pids = list(pids)
        self._before: list[float] = []
        self.each_us: list[int] = []

    def begin(self) -> None:
        self._before = self._now()

    def end(self) -> None:
        pairs = zip(self._now(), self._before, strict=True)
        self.each_us = [round((after - before) * 1e6) for after, before in pairs]

    def _now(self) -> list[float]:
        return [cpu_seconds([pid]) for pid in self._pids]


def lines(command: Sequence[str], seconds_max: float) -> Iterator[str]:
    """Run a generator and yield its output lines as they are printed.

    Raises:
        BenchError: The generator failed or timed out.
    """
    process = subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, encoding="utf-8"
    )
    timer = threading.Timer(seconds_max, process.kill)
    timer.start()
    try:
        assert process.stdout is not None
        assert process.stderr is not None
        yield from process.stdout
        if process.wait() != 0:
            reason = process.stderr.read().strip() or f"timed out after {seconds_max:.0f} s"
            raise BenchError(f"the generator ({' '.join(command[1:])}) failed: {reason}")
    finally:
        timer.cancel()
        process.kill()
        process.communicate()


def _revision(url: str) -> int:
    response = post(url, "/v3/kv/range", b'{"key":"a2V5LTAwMDAw"}', CALL_SECONDS_MAX)
    return int(response["header"]["revision"])
