"""Memory growth over ten million revisions. Takes about 15 minutes.

Each system runs as a single node with automatic compaction.
"""

import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from bench.figures import BenchError, Goal, Section, Table
from bench.filling import FILL_CONNECTIONS, HOT_KEYS, VALUE_BYTES, fill
from bench.growth import both, growth_of_last_third, running, section
from bench.load import cpu_seconds
from bench.parts import Options, say
from bench.processes import disk_bytes, memory
from bench.systems import TXN_OPS, System

REVISIONS: Final = 10_000_000
REVISIONS_QUICK: Final = 60_000
RATE_MAX: Final = 25_000
"""Revisions per second. History is retained by time, so without a limit its size would follow the
host's speed, which varies by half within a run.
"""
CHUNK: Final = 10_000
"""Revisions written between clock checks."""
CHUNKS_PER_REPORT: Final = 100
"""Chunks between progress messages."""
SECONDS_MAX: Final = 900.0
"""A system that has not finished by then is stopped, and the report notes it."""
SECONDS_MAX_QUICK: Final = 3.0
SAMPLE_SECONDS: Final = 1.0
SAMPLE_SECONDS_QUICK: Final = 0.1
RETENTION: Final = "2s"
SNAPSHOT_ENTRIES: Final = 5_000
"""etcd keeps its log in memory between snapshots. The default of 10,000 entries with 100 puts each
would take more memory, and log size is not what this part measures.
"""
QUOTA_BYTES: Final = 8 * 1024**3
GROWTH_MAX: Final = 0.02

TEXT: Final = """\
Each system in turn runs one node and receives {revisions:,} puts of {value_bytes}-byte values
over {keys:,} keys, in transactions of {ops} puts over {connections} connections. The puts in a
transaction share a store revision, but each creates a version of its key, so without compaction
memory would grow by {revisions:,} versions.

Both systems run with `--auto-compaction-mode=periodic --auto-compaction-retention={retention}`.
In `revision` mode, etcd checks only every five minutes, so a run would include just one or two
compactions. Both take a snapshot every {entries:,} log entries, because etcd keeps its log in
memory between snapshots, and the size of that log is not what this part measures.
The quota is 8 GiB, and all other settings are defaults. The load is limited to {rate:,}
revisions per second; history is retained by time, so memory would otherwise follow the speed of
the host.

Resident memory and disk usage are sampled every {sample:g} s. Growth is the slope of a linear
fit over the last third of the run, multiplied by the length of that third and divided by its
mean memory. A system is stopped after {seconds:,.0f} s if it has not finished."""


class Sample(msgspec.Struct, frozen=True, kw_only=True):
    """Resource usage at one point in time."""

    revisions: int
    resident: int
    """Bytes of memory."""
    disk: int
    """Bytes of files."""


class RevisionRun(msgspec.Struct, frozen=True, kw_only=True):
    """One system's run."""

    samples: list[Sample]
    revisions: int
    seconds: float
    cpu: float
    """CPU time in seconds."""
    peak: int

    @property
    def growth(self) -> float:
        """Memory growth over the last third of the run, relative to its mean there."""
        x = [float(sample.revisions) for sample in self.samples]
        return growth_of_last_third(x, [float(sample.resident) for sample in self.samples])


class Sampler:
    """A context manager that samples a process from a background thread."""

    def __init__(self, system: System, sample_seconds: float) -> None:
        self._pid = system.pids[0]
        self._data_dir = system.data_dirs[0]
        self._sample_seconds = sample_seconds
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.written = 0
        """Revisions submitted so far, updated by the load."""
        self.samples: list[Sample] = []

    def __enter__(self) -> Sampler:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._stop.wait(self._sample_seconds):
            try:
                resident = memory(self._pid).resident
            except BenchError:
                return  # The process exited; the load reports the error.
            disk = disk_bytes(self._data_dir)
            sample = Sample(revisions=self.written, resident=resident, disk=disk)
            self.samples.append(sample)


def measure(options: Options, base_dir: Path) -> Section:
    """Write revisions to both systems while sampling memory and disk usage.

    Raises:
        BenchError: A system failed.
    """
    revisions = REVISIONS_QUICK if options.quick else REVISIONS
    seconds_max = SECONDS_MAX_QUICK if options.quick else SECONDS_MAX
    sample_seconds = SAMPLE_SECONDS_QUICK if options.quick else SAMPLE_SECONDS
    systems = both(
        extra=[
            "--auto-compaction-mode=periodic",
            f"--auto-compaction-retention={RETENTION}",
            f"--snapshot-count={SNAPSHOT_ENTRIES}",
            f"--quota-backend-bytes={QUOTA_BYTES}",
        ]
    )
    results: dict[str, RevisionRun] = {}
    for system in systems:
        with running(system, base_dir):
            results[system.name] = _run(system, revisions, seconds_max, sample_seconds)
    text = TEXT.format(
        revisions=revisions,
        value_bytes=VALUE_BYTES,
        keys=HOT_KEYS,
        ops=TXN_OPS,
        connections=FILL_CONNECTIONS,
        retention=RETENTION,
        entries=SNAPSHOT_ENTRIES,
        rate=RATE_MAX,
        sample=sample_seconds,
        seconds=seconds_max,
    )
    return section(
        "revisions",
        "Ten million revisions",
        text,
        systems,
        [_table(results)],
        [],
        [_goal(results["kvstore"], revisions)],
    )


def _run(system: System, revisions: int, seconds_max: float, sample_seconds: float) -> RevisionRun:
    pid = system.pids[0]
    cpu = cpu_seconds([pid])
    start = time.monotonic()
    with Sampler(system, sample_seconds) as sampler:
        while sampler.written < revisions and time.monotonic() - start < seconds_max:
            chunk = min(CHUNK, revisions - sampler.written)
            next_at = time.monotonic() + chunk / RATE_MAX
            fill(system.urls[0], _numbers(sampler, chunk))
            system.check_alive()
            time.sleep(max(next_at - time.monotonic(), 0.0))
            if sampler.samples and sampler.written % (CHUNKS_PER_REPORT * CHUNK) == 0:
                say(
                    f"revisions: {system.name}: {sampler.written:,} in "
                    f"{time.monotonic() - start:.0f} s, "
                    f"{sampler.samples[-1].resident / 1e6:,.0f} MB"
                )
    return RevisionRun(
        samples=sampler.samples,
        revisions=sampler.written,
        seconds=time.monotonic() - start,
        cpu=cpu_seconds([pid]) - cpu,
        peak=memory(pid).peak,
    )


def _numbers(sampler: Sampler, count: int) -> Iterator[int]:
    """Yield the next key numbers cyclically, and count them as they are consumed."""
    for number in range(sampler.written, sampler.written + count):
        sampler.written += 1
        yield number % HOT_KEYS


def _table(results: dict[str, RevisionRun]) -> Table:
    runs = list(results.values())
    rows = [
        ["revisions written", *(f"{one.revisions:,}" for one in runs)],
        ["seconds", *(f"{one.seconds:,.0f}" for one in runs)],
        ["revisions/s", *(f"{one.revisions / one.seconds:,.0f}" for one in runs)],
        ["CPU per revision, µs", *(f"{one.cpu / one.revisions * 1e6:.1f}" for one in runs)],
        ["growth over the last third, %", *(f"{one.growth * 100:+.1f}" for one in runs)],
        ["memory at the end, MB", *(f"{one.samples[-1].resident / 1e6:,.0f}" for one in runs)],
        ["peak memory, MB", *(f"{one.peak / 1e6:,.0f}" for one in runs)],
        ["disk usage at the end, MB", *(f"{one.samples[-1].disk / 1e6:,.0f}" for one in runs)],
        ["peak disk usage, MB", *(f"{_disk_max(one) / 1e6:,.0f}" for one in runs)],
    ]
    return Table(header=["", *results], rows=rows)


def _disk_max(course: RevisionRun) -> int:
    return max(sample.disk for sample in course.samples)


def _goal(mine: RevisionRun, wanted: int) -> Goal:
    complete = mine.revisions >= wanted
    rest = "" if complete else f", after only {mine.revisions:,}"
    return Goal(
        what=f"{wanted:,} revisions with automatic compaction: memory growth",
        wanted="grows under 2 % over the last third",
        result=f"{mine.growth * 100:+.1f} %{rest}",
        met=complete and mine.growth < GROWTH_MAX,
    )
