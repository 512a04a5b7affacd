"""Listing and searching a million keys under write load. Takes about two minutes."""

from __future__ import annotations

import contextlib
import http.client
import statistics
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

from bench import generator
from bench.figures import BenchError, Goal, Section, Table
from bench.filling import fill
from bench.generator import Puts
from bench.growth import FIRST_PORT, running, section
from bench.parts import Options, say
from bench.parts.latency import median_ms
from bench.processes import wait_quiet
from bench.systems import ours
from kvstore.client import connect

KEYS: Final = 1_000_000
KEYS_QUICK: Final = 20_000
RATE: Final = 1_000
CONNECTIONS: Final = 64
WARM_SECONDS: Final = 1
LEVEL_PAUSE_SECONDS: Final = 0.2
"""Pause between listings; users do not open folders any faster."""
CALL_SECONDS_MAX: Final = 60.0

LEVEL_MS_MAX: Final = 300.0
HIT_MS_MAX: Final = 1_000.0
P99_RATIO_MAX: Final = 1.5

TEXT: Final = """\
One node holds {keys:,} keys (32-byte keys, 128-byte values) while clients put {rate:,} 256-byte
values per second in an open loop over {connections} connections. In every second run, two more
clients browse. One lists the first thousand entries of the top level (`?children`), and repeats
that {pause:g} s after each response. The other searches all values (`?search`) back to back.
Exactly one value matches; it is in the middle of the keyspace and was written after half of the
others. etcd has no equivalent API.

There are {rounds} rounds of two {seconds} s runs, in alternating order. Put percentiles are
medians of the per-round percentiles."""


class BrowseLatencies(msgspec.Struct):
    """Latencies of the browsing clients, in milliseconds."""

    levels: list[float] = []
    hits: list[float] = []
    """Time from starting a search to its first match."""


def measure(options: Options, base_dir: Path) -> Section:
    """Measure fixed-rate puts, alternately with and without browsing clients.

    Raises:
        BenchError: The node failed.
    """
    generator.build()
    keys = KEYS_QUICK if options.quick else KEYS
    system = ours(FIRST_PORT, nodes=1)
    browsed = BrowseLatencies()
    quiet: list[Puts] = []
    busy: list[Puts] = []
    with running(system, base_dir):
        url = system.urls[0]
        say(f"browse: preparing {keys:,} keys")
        fill(url, range(keys // 2))
        with connect(url) as store:
            store.put("key-05000/sought", "a needle in the hay")
        fill(url, range(keys // 2, keys))
        generator.puts(url, RATE, WARM_SECONDS, CONNECTIONS)
        wait_quiet(system.pids)
        for number in range(options.rounds):
            for runs in (quiet, busy) if number % 2 == 0 else (busy, quiet):
                with _browsing(url, browsed) if runs is busy else contextlib.nullcontext():
                    runs.append(generator.puts(url, RATE, options.seconds, CONNECTIONS))
            p99s = [runs[-1].latency.at(99.0) / 1e3 for runs in (quiet, busy)]
            say(f"browse: round {number + 1}: p99 of puts {p99s[0]:.2f} ms, {p99s[1]:.2f} browsed")
    text = TEXT.format(
        keys=keys,
        rate=RATE,
        connections=CONNECTIONS,
        pause=LEVEL_PAUSE_SECONDS,
        rounds=options.rounds,
        seconds=options.seconds,
    )
    return section(
        "browse",
        "Browsing a million keys",
        text,
        [system],
        [_table(browsed, quiet, busy)],
        [],
        goals(browsed, median_ms(quiet, 99.0), median_ms(busy, 99.0)),
    )


@contextlib.contextmanager
def _browsing(url: str, browsed: BrowseLatencies) -> Iterator[None]:
    """List and search in the background until the block exits."""
    stop = threading.Event()

    def repeat(work: Callable[[str], float], latencies: list[float], pause_seconds: float) -> None:
        while not stop.wait(pause_seconds):
            latencies.append(work(url))

    with ThreadPoolExecutor(2) as threads:
        clients = [
            threads.submit(repeat, _list_level, browsed.levels, LEVEL_PAUSE_SECONDS),
            threads.submit(repeat, _search, browsed.hits, 0.0),
        ]
        try:
            yield
        finally:
            stop.set()
    for client in clients:
        client.result()


def _list_level(url: str) -> float:
    """List the top level and return the latency in milliseconds."""
    start = time.monotonic()
    for _ in _lines(url, "children"):
        pass
    return (time.monotonic() - start) * 1000


def _search(url: str) -> float:
    """Run a search to completion and return the milliseconds to its match."""
    start = time.monotonic()
    match_times = [
        time.monotonic() for line in _lines(url, "search=needle&in=values") if b'"key"' in line
    ]
    if len(match_times) != 1:
        raise BenchError(f"expected one search match, got {len(match_times)}")
    return (match_times[0] - start) * 1000


def _lines(url: str, query: str) -> Iterator[bytes]:
    """Query the whole keyspace and yield response lines as they arrive."""
    connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=CALL_SECONDS_MAX)
    with contextlib.closing(connection):
        connection.request("GET", f"/v1/kv/?{query}")
        response = connection.getresponse()
        if response.status != http.client.OK:
            raise BenchError(f"?{query} failed: {response.status} {response.read(200)!r}")
        yield from response


def _table(browsed: BrowseLatencies, quiet: Sequence[Puts], busy: Sequence[Puts]) -> Table:
    both = (quiet, busy)
    rows = [
        [f"puts, p{percent:g}, ms", *(f"{median_ms(runs, percent):.2f}" for runs in both)]
        for percent in (50.0, 90.0, 99.0)
    ]
    rows.append(["errors", *(str(sum(run.errors for run in runs)) for runs in both)])
    for what, latencies in (
        ("top-level listing", browsed.levels),
        ("first search match", browsed.hits),
    ):
        rows.append([f"{what}, median, ms", "–", f"{statistics.median(latencies):.0f}"])
        rows.append([f"{what}, longest, ms", "–", f"{max(latencies):.0f}"])
    return Table(header=["", "no browsing", "two clients browsing"], rows=rows)


def goals(browsed: BrowseLatencies, quiet_ms: float, busy_ms: float) -> list[Goal]:
    """Return the goals. ``quiet_ms`` and ``busy_ms`` are the put p99 without and with browsing."""
    level, hit = statistics.median(browsed.levels), statistics.median(browsed.hits)
    ratio = busy_ms / quiet_ms
    return [
        Goal(
            what="listing the top level of a million keys",
            wanted=f"within {LEVEL_MS_MAX:.0f} ms",
            result=f"{level:.0f} ms",
            met=level <= LEVEL_MS_MAX,
        ),
        Goal(
            what="first match of a search in a million values",
            wanted=f"within {HIT_MS_MAX / 1000:.0f} s",
            result=f"{hit / 1000:.2f} s",
            met=hit <= HIT_MS_MAX,
        ),
        Goal(
            what="put p99 during browsing",
            wanted=f"at most {P99_RATIO_MAX:g} times the quiet p99",
            result=f"{ratio:.2f} times the p99 without browsing",
            met=ratio <= P99_RATIO_MAX,
        ),
    ]
