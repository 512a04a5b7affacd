"""CPU time per put as keys, watchers, leases and connections grow. Takes about ten minutes.

Each point of a curve has its own node. All nodes of a curve run at the same time, but only one is
under load. The points are therefore measured within seconds of each other, and drift in machine
speed affects them equally.
"""

import contextlib
import statistics
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from bench.figures import Goal, Section, Table
from bench.filling import HOT_KEYS, fill, grant_leases, watchers
from bench.growth import FIRST_PORT, PORTS_APART, both, raise_file_limit, running, section
from bench.load import Run, cpu_seconds, run
from bench.parts import Options, say
from bench.processes import wait_quiet
from bench.systems import System

CONNECTIONS: Final = 64
WARM_SECONDS: Final = 1
FILES_MAX: Final = 12_000
"""Open file limit: both ends of 5,000 connections, plus headroom."""
PORTS_A_POINT: Final = 10
RATIO_MAX: Final = 1.5
QUICK_SECONDS: Final = 1

Prepare = Callable[[str, int], contextlib.AbstractContextManager[None]]
"""Takes a node's URL and a size, and keeps the node at that size until the context exits."""


class Curve(msgspec.Struct, frozen=True, kw_only=True):
    """One scaling dimension."""

    name: str
    title: str
    unit: str
    """The x-axis label."""
    sizes: tuple[int, ...]
    sizes_quick: tuple[int, ...]
    """Empty if the curve takes too long to prepare for a quick run."""
    prepare: Prepare
    start: int
    """The baseline size."""
    is_load: bool = False
    """Whether the size is the load's connection count, in which case one node serves all points."""


class Point(NamedTuple):
    """One point of one system's curve."""

    system: System
    size: int


class Turn(NamedTuple):
    """One run at one point."""

    run: Run
    cpu_us: float
    """Server CPU time per put, in microseconds."""


RunsBySize = dict[str, dict[int, list[Turn]]]
"""Runs keyed by system and size."""


@contextlib.contextmanager
def _with_keys(url: str, count: int) -> Iterator[None]:
    fill(url, range(count))
    yield


@contextlib.contextmanager
def _with_watchers(url: str, count: int) -> Iterator[None]:
    fill(url, range(HOT_KEYS))
    with watchers(url, count):
        yield


@contextlib.contextmanager
def _with_leases(url: str, count: int) -> Iterator[None]:
    fill(url, range(HOT_KEYS))
    grant_leases(url, count)
    yield


@contextlib.contextmanager
def _with_nothing(url: str, count: int) -> Iterator[None]:  # noqa: ARG001 - wrk opens the connections
    fill(url, range(HOT_KEYS))
    yield


CURVES: Final = (
    Curve(
        name="keys",
        title="Put cost by number of keys",
        unit="keys",
        sizes=(10_000, 100_000, 1_000_000),
        sizes_quick=(),
        prepare=_with_keys,
        start=10_000,
    ),
    Curve(
        name="watchers",
        title="Put cost by number of unrelated watchers",
        unit="watchers",
        sizes=(0, 10_000, 100_000),
        sizes_quick=(0, 1_000),
        prepare=_with_watchers,
        start=0,
    ),
    Curve(
        name="leases",
        title="Put cost by number of leases",
        unit="leases",
        sizes=(0, 100_000),
        sizes_quick=(),
        prepare=_with_leases,
        start=0,
    ),
    Curve(
        name="connections",
        title="Put cost by number of connections",
        unit="connections",
        sizes=(1, 64, 512, 2_000, 5_000),
        sizes_quick=(64, 512),
        prepare=_with_nothing,
        start=64,
        is_load=True,
    ),
)

TEXT: Final = """\
Each point has its own node, prepared once. All kvstore and etcd nodes of a curve run at the same
time and are loaded one at a time: wrk puts 256-byte values to 10,000 keys over {connections}
HTTP/JSON connections, for {rounds} rounds of {seconds} s in alternating order. The cost is the
server's user and system CPU time, including background work, per successful put. The tables show
the median and range over the rounds. A curve's growth is its most expensive point relative to
its baseline.

- Keys: the store holds this many keys (32-byte keys, 128-byte values) in addition to wrk's
  10,000, which are spread evenly among them. For the other curves it holds 10,000 such keys.
- Watchers: they watch keys that are never written, half of them single keys and half ranges,
  over one gRPC connection with 10,000 watchers per stream.
- Leases: each has a two-hour TTL and no keys.
- Connections: those of the load. With one connection, puts cannot share a sync, so the baseline
  is 64 connections. The whole curve is shown."""


def measure(options: Options, base_dir: Path) -> Section:
    """Measure each curve for both systems.

    Raises:
        BenchError: A node failed, or grpcio is not installed.
    """
    raise_file_limit(FILES_MAX)
    rounds = 1 if options.quick else options.rounds
    seconds = QUICK_SECONDS if options.quick else options.seconds
    tables: list[Table] = []
    goals: list[Goal] = []
    for curve in CURVES:
        sizes = curve.sizes_quick if options.quick else curve.sizes
        if not sizes:
            continue
        turns = _measure_curve(curve, sizes, base_dir, rounds, seconds, warm=not options.quick)
        start = curve.start if curve.is_load else sizes[0]
        tables.append(_table(curve, turns, start))
        goals.append(_goal(curve, turns["kvstore"], start))
    text = TEXT.format(connections=CONNECTIONS, rounds=rounds, seconds=seconds)
    return section("curves", "Scaling", text, both(), tables, [], goals)


def _measure_curve(
    curve: Curve, sizes: Sequence[int], base_dir: Path, rounds: int, seconds: int, *, warm: bool
) -> RunsBySize:
    """Prepare all points, then load them one at a time."""
    turns: RunsBySize = defaultdict(lambda: defaultdict(list))
    with contextlib.ExitStack() as stack:
        points = _prepare(stack, curve, sizes, base_dir)
        if warm:
            _warm(points)
        for number in range(rounds):
            for point in points if number % 2 == 0 else points[::-1]:
                connections = point.size if curve.is_load else CONNECTIONS
                turn = _load(point.system, connections, seconds, number)
                turns[point.system.name][point.size].append(turn)
                errors = f", {turn.run.errors} errors" if turn.run.errors else ""
                say(
                    f"curves: round {number + 1}: {point.system.name}: {point.size:,} "
                    f"{curve.unit}: {turn.cpu_us:.0f} µs per put, {turn.run.rate:,.0f}/s{errors}"
                )
    return turns


def _prepare(
    stack: contextlib.ExitStack, curve: Curve, sizes: Sequence[int], base_dir: Path
) -> list[Point]:
    points: list[Point] = []
    held = [max(sizes)] if curve.is_load else sizes
    for number, size in enumerate(held):
        directory = base_dir / f"{curve.name}-{size}"
        for system in both(FIRST_PORT + number * PORTS_A_POINT, apart=PORTS_APART):
            stack.enter_context(running(system, directory))
            say(f"curves: {system.name}: preparing {size:,} {curve.unit}")
            stack.enter_context(curve.prepare(system.urls[0], size))
            served = sizes if curve.is_load else [size]
            points += [Point(system, each) for each in served]
    # Run the systems back to back at each size.
    points.sort(key=lambda point: (point.size, point.system.name != "kvstore"))
    return points


def _warm(points: Sequence[Point]) -> None:
    """Warm up each node and wait for its background work to finish."""
    systems = list(dict.fromkeys(point.system for point in points))
    for system in systems:
        run(system.urls, "put", CONNECTIONS, WARM_SECONDS, seed=0)
    if not wait_quiet([system.pids[0] for system in systems]):
        say("curves: a node is still busy with earlier writes")


def _load(system: System, connections: int, seconds: int, seed: int) -> Turn:
    before = cpu_seconds(system.pids)
    result = run(system.urls, "put", connections, seconds, seed)
    used = cpu_seconds(system.pids) - before
    return Turn(result, used / result.succeeded * 1e6)


def _table(curve: Curve, turns: RunsBySize, start: int) -> Table:
    header = [curve.unit]
    for name in turns:
        header += [f"{name}, µs per put", "spread", "vs. baseline", "puts/s", "errors"]
    rows = []
    for size in next(iter(turns.values())):
        row = [f"{size:,}"]
        for by_size in turns.values():
            costs = _costs(by_size[size])
            of_start = statistics.median(costs) / statistics.median(_costs(by_size[start]))
            row += [
                f"{statistics.median(costs):.0f}",
                f"{min(costs):.0f} to {max(costs):.0f}",
                f"{of_start:.2f}",
                f"{statistics.median(turn.run.rate for turn in by_size[size]):,.0f}",
                str(sum(turn.run.errors for turn in by_size[size])),
            ]
        rows.append(row)
    return Table(header=header, rows=rows, caption=curve.title)


def _costs(turns: Sequence[Turn]) -> list[float]:
    return [turn.cpu_us for turn in turns]


def _goal(curve: Curve, by_size: dict[int, list[Turn]], start: int) -> Goal:
    """Compare the most expensive point above the baseline with the baseline."""
    base = statistics.median(_costs(by_size[start]))
    beyond = [size for size in by_size if size > start]
    worst = max(beyond, key=lambda size: statistics.median(_costs(by_size[size])))
    growth = statistics.median(_costs(by_size[worst])) / base
    summary = f"{growth:.2f} times the baseline at {worst:,}"
    below = [size for size in by_size if size < start]
    if below:
        least = statistics.median(_costs(by_size[below[0]])) / base
        summary += f"; {least:.2f} times at {below[0]:,}"
    return Goal(
        what=f"CPU time per put, {start:,} to {max(by_size):,} {curve.unit}",
        wanted="at most 1.5 times the baseline",
        result=summary,
        met=growth <= RATIO_MAX,
    )
