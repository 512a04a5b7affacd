"""Memory, restart time and snapshot stalls with a million keys. Takes about five minutes.

Each system runs as a single node. It is filled, loaded with fixed-rate puts during snapshots and
compactions, then stopped cleanly and restarted.
"""

import time
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from typing import Final

import msgspec

from bench import prober
from bench.figures import BenchError, Figure, Goal, Section, Series, Table
from bench.filling import KEY_BYTES, VALUE_BYTES, PutTiming, fill, key_of, steady_puts
from bench.growth import (
    both,
    goal_of_ratio,
    post,
    post_until_ok,
    running,
    section,
    typical_percentile,
)
from bench.parts import Options, say
from bench.prober import Window
from bench.processes import Memory, disk_bytes, memory, wait_quiet
from bench.systems import System

SIZES: Final = (10_000, 100_000, 300_000, 1_000_000)
SIZES_QUICK: Final = (5_000, 20_000)
SNAPSHOT_ENTRIES: Final = 20_000
"""After the fill (10,000 entries), snapshots are due 10 s into the load and then every 20 s."""
SNAPSHOT_ENTRIES_QUICK: Final = 1_000
RATE: Final = 1_000
LOAD_SECONDS: Final = 100.0
LOAD_SECONDS_QUICK: Final = 1.5
PORTION: Final = RATE
"""The typical p99 is computed over batches of one second."""
QUOTA_BYTES: Final = 8 * 1024**3
CALL_SECONDS_MAX: Final = 120.0

RATIO_MAX: Final = 2.0
KEY_BYTES_MAX: Final = 700.0
READY_RATIO_MAX: Final = 3.0
READY_SECONDS_MAX: Final = 5.0
STALL_SECONDS_MAX: Final = 0.010
P99_RATIO_MAX: Final = 2.0

TEXT: Final = """\
In a single run, one node of each system is filled with {keys:,} keys of {key_bytes} bytes and
values of {value_bytes} bytes. etcd's memory includes the touched pages of its mapped file. The
summary has the worse of the ratios after the fill and after the restart.

The node then receives {rate:,} puts per second for {seconds:g} s. It takes a snapshot every
{entries:,} entries, and each time all history is compacted. The typical p99 is the median of the
per-second p99s. A probe sends one `GET /version` per millisecond to detect stalls. Finally, the
node restarts on the same data, which is in the page cache."""


class MemoryRun(msgspec.Struct, frozen=True, kw_only=True):
    """The measurements of one system."""

    before: Memory
    filled: list[Memory]
    """Memory at each size."""
    fill_seconds: float
    disk: int
    quiet_puts: list[float]
    busy_puts: list[float]
    quiet_probes: list[float]
    busy_probes: list[float]
    ready_seconds: float
    restarted: Memory

    def bytes_per_key(self, then: Memory, keys: int) -> float:
        """Return the memory growth per key, in bytes."""
        return (then.resident - self.before.resident) / keys


def measure(options: Options, base_dir: Path) -> Section:
    """Fill, load and restart both systems.

    Raises:
        BenchError: A system failed or took no snapshot.
    """
    sizes = SIZES_QUICK if options.quick else SIZES
    entries = SNAPSHOT_ENTRIES_QUICK if options.quick else SNAPSHOT_ENTRIES
    seconds = LOAD_SECONDS_QUICK if options.quick else LOAD_SECONDS
    systems = both(extra=[f"--snapshot-count={entries}", f"--quota-backend-bytes={QUOTA_BYTES}"])
    results: dict[str, MemoryRun] = {}
    for system in systems:
        with running(system, base_dir):
            results[system.name] = _grow(system, sizes, seconds)
    text = TEXT.format(
        entries=entries,
        keys=sizes[-1],
        key_bytes=KEY_BYTES,
        value_bytes=VALUE_BYTES,
        rate=RATE,
        seconds=seconds,
    )
    return section(
        "memory",
        "A million keys",
        text,
        systems,
        [_memory_table(results, sizes[-1]), _load_table(results)],
        [_figure(results, sizes)],
        _goals(results, sizes[-1]),
    )


def _grow(system: System, sizes: tuple[int, ...], seconds: float) -> MemoryRun:
    pid = system.pids[0]
    wait_quiet([pid])
    before = memory(pid)
    filled: list[Memory] = []
    fill_seconds = 0.0
    for first, size in zip((0, *sizes), sizes, strict=False):
        start = time.monotonic()
        fill(system.urls[0], range(first, size))
        fill_seconds += time.monotonic() - start
        wait_quiet([pid])
        filled.append(memory(pid))
        say(f"memory: {system.name}: {size:,} keys: {filled[-1].resident / 1e6:,.0f} MB")
    timings, seen, compactions = _load(system, seconds)
    if not seen.changes:
        raise BenchError(f"{system.name} took no snapshot under load; run for longer")
    busy = prober.windows(seen.changes, compactions)
    quiet_puts, busy_puts = prober.split(timings, busy)
    quiet_probes, busy_probes = prober.split(seen.probes, busy)
    quiet, slow = (_milliseconds(_typical_p99(puts)) for puts in (quiet_puts, busy_puts))
    say(
        f"memory: {system.name}: p99 of puts {slow} ms during snapshot and compaction, else {quiet}"
    )
    disk = disk_bytes(system.data_dirs[0])
    ready_seconds = _restart(system)
    wait_quiet([system.pids[0]])
    return MemoryRun(
        before=before,
        filled=filled,
        fill_seconds=fill_seconds,
        disk=disk,
        quiet_puts=quiet_puts,
        busy_puts=busy_puts,
        quiet_probes=quiet_probes,
        busy_probes=busy_probes,
        ready_seconds=ready_seconds,
        restarted=memory(system.pids[0]),
    )


def _load(system: System, seconds: float) -> tuple[list[PutTiming], prober.ProbeLog, list[Window]]:
    """Send puts from a subprocess, probe from this process, and compact at each snapshot."""
    url = system.urls[0]
    spawn = get_context("spawn")
    with ProcessPoolExecutor(1, mp_context=spawn) as processes, ThreadPoolExecutor(1) as threads:
        # Start the subprocess and finish its imports before timing starts.
        processes.submit(steady_puts, url, RATE, 0.1).result(CALL_SECONDS_MAX)
        compacting: list[Future[Window]] = []
        putting = processes.submit(steady_puts, url, RATE, seconds)
        seen = prober.watch(
            url,
            system.data_dirs[0],
            seconds,
            lambda: compacting.append(threads.submit(_compact, url)),
        )
        timings = putting.result(CALL_SECONDS_MAX)
        return timings, seen, [each.result(CALL_SECONDS_MAX) for each in compacting]


def _compact(url: str) -> Window:
    """Compact all history and wait until it is removed from memory and disk."""
    start = time.monotonic()
    # Write first, so that there is something to compact even if the load has ended.
    header = post(url, "/v3/kv/put", b'{"key":"AA=="}', CALL_SECONDS_MAX)["header"]
    body = b'{"revision":%d,"physical":true}' % int(header["revision"])
    post(url, "/v3/kv/compaction", body, CALL_SECONDS_MAX)
    return Window(start, time.monotonic())


def _restart(system: System) -> float:
    """Return the seconds from starting to the first linearizable get."""
    system.stop()
    stopped = time.monotonic()
    system.restart(0)
    known = msgspec.json.encode({"key": key_of(0)})
    response = post_until_ok(system, "/v3/kv/range", known)
    ready = time.monotonic()
    if response.get("count") not in {1, "1"}:
        raise BenchError(f"{system.name} lost a key in a clean restart: {response}")
    say(f"memory: {system.name}: ready {ready - stopped:.2f} s after its start")
    return ready - stopped


def _typical_p99(puts: list[float]) -> float:
    return typical_percentile(puts, 0.99, PORTION)


def _memory_table(results: dict[str, MemoryRun], keys: int) -> Table:
    grown = list(results.values())
    rows = [
        ["before the fill, MB", *(_megabytes(one.before.resident) for one in grown)],
        [f"with {keys:,} keys, MB", *(_megabytes(one.filled[-1].resident) for one in grown)],
        ["bytes per key", *(f"{one.bytes_per_key(one.filled[-1], keys):,.0f}" for one in grown)],
        ["after load and restart, MB", *(_megabytes(one.restarted.resident) for one in grown)],
        ["of which mapped files, MB", *(_megabytes(one.restarted.mapped) for one in grown)],
        ["disk usage after the load, MB", *(_megabytes(one.disk) for one in grown)],
        ["fill, s", *(f"{one.fill_seconds:.1f}" for one in grown)],
        ["restart to first get, s", *(f"{one.ready_seconds:.2f}" for one in grown)],
    ]
    return Table(header=["", *results], rows=rows)


def _load_table(results: dict[str, MemoryRun]) -> Table:
    grown = list(results.values())
    rows = [
        ["quiet: typical p99", *(_milliseconds(_typical_p99(one.quiet_puts)) for one in grown)],
        ["quiet: slowest put", *(_milliseconds(max(one.quiet_puts)) for one in grown)],
        ["quiet: slowest probe", *(_milliseconds(max(one.quiet_probes)) for one in grown)],
        ["busy: typical p99", *(_milliseconds(_typical_p99(one.busy_puts)) for one in grown)],
        ["busy: slowest put", *(_milliseconds(max(one.busy_puts)) for one in grown)],
        ["busy: slowest probe", *(_milliseconds(max(one.busy_probes)) for one in grown)],
    ]
    caption = "Latency in ms. A node is busy during a snapshot or compaction."
    return Table(header=["", *results], rows=rows, caption=caption)


def _figure(results: dict[str, MemoryRun], sizes: tuple[int, ...]) -> Figure:
    return Figure(
        name="memory-keys",
        title="Memory by number of keys",
        x_label="keys",
        y_label="resident memory, MB",
        series=[
            Series(
                name=name,
                x=[0.0, *map(float, sizes)],
                y=[one.before.resident / 1e6, *(each.resident / 1e6 for each in one.filled)],
            )
            for name, one in results.items()
        ],
    )


def _goals(results: dict[str, MemoryRun], keys: int) -> list[Goal]:
    mine, theirs = results["kvstore"], results.get("etcd")
    pairs = [(mine.filled[-1], theirs and theirs.filled[-1])]
    pairs.append((mine.restarted, theirs and theirs.restarted))
    worst, other = max(
        ((a.resident, b.resident if b else None) for a, b in pairs),
        key=lambda pair: pair[0] / (pair[1] or 1),
    )
    per_key = max(mine.bytes_per_key(each, keys) for each, _ in pairs)
    ready = mine.ready_seconds
    stall = max(mine.busy_probes)
    busy, quiet = _typical_p99(mine.busy_puts), _typical_p99(mine.quiet_puts)
    size = f"{keys:,} keys"
    empty = mine.before.resident, theirs.before.resident if theirs else None
    return [
        goal_of_ratio("memory of an empty node", "at most 2 times etcd's", *empty, RATIO_MAX),
        goal_of_ratio(f"{size}: memory", "at most 2 times etcd's", worst, other, RATIO_MAX),
        Goal(
            what=f"{size}: memory per key",
            wanted="under 700 bytes",
            result=f"{per_key:,.0f} bytes",
            met=per_key < KEY_BYTES_MAX,
        ),
        goal_of_ratio(
            f"{size}: restart to ready",
            "at most 3 times etcd's",
            ready,
            theirs.ready_seconds if theirs else None,
            READY_RATIO_MAX,
        ),
        Goal(
            what=f"{size}: restart to ready",
            wanted="within 5 s",
            result=f"{ready:.2f} s",
            met=ready <= READY_SECONDS_MAX,
        ),
        Goal(
            what=f"{size}: longest stall during snapshot and compaction",
            wanted="at most 10 ms",
            result=f"{stall * 1000:.1f} ms, measured externally",
            met=stall <= STALL_SECONDS_MAX,
        ),
        Goal(
            what=f"{size}: typical p99 of puts during snapshot and compaction",
            wanted="at most 2 times the quiet p99",
            result=f"{busy / quiet:.2f} times the quiet p99",
            met=busy <= P99_RATIO_MAX * quiet,
        ),
    ]


def _megabytes(size: int) -> str:
    return f"{size / 1e6:,.0f}"


def _milliseconds(seconds: float) -> str:
    return f"{seconds * 1000:.2f}"
