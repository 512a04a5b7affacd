"""Request throughput of the leader over HTTP/JSON and gRPC."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench import grpc_load, load, rounds
from bench.disk import WAIT_SECONDS_MAX
from bench.figures import BenchError, Section
from bench.machine import machine, measured_on
from bench.parts import Options
from bench.rounds import Case, Results

CASES: Final = (
    Case("put", 1, goal=1.8),
    Case("put", 4),
    Case("put", 16),
    Case("put", 64, goal=4),
    Case("put", 256, goal=4),
    Case("get", 1),
    Case("get", 4),
    Case("get", 16),
    Case("get", 64, goal=6),
    Case("get", 256, goal=6),
    Case("serializable", 64, goal=6),
    Case("txn", 64, goal=4),
    Case("range", 16, goal=3),
    Case("mixed", 64, goal=4),
    Case("put", 1, 1),
    Case("put", 1, 64, goal=3),
    Case("put", 64, 1, goal=2.5),
    Case("get", 1, 1),
    Case("get", 1, 64, goal=4),
    Case("get", 64, 1, goal=3),
)
_QUICK: Final = tuple(
    case
    for case in CASES
    if (case.goal is not None and case.connections < 256) or case == Case("get", 1)
)
"""The cases for a quick run: fewer than 256 connections, and two points per curve."""

TEXT: Final = """\
Each system runs three nodes on this machine with data on the same disk, and syncs every write on
a majority before responding. wrk (one thread, on the same machine) sends HTTP/JSON requests to
the leader, with 256-byte values and 10,000 keys. h2load (one thread) sends gRPC requests, all
for one key. A txn compares a key's version and puts the key. A range returns 1,000 keys with
their values. The mixed workload runs one wrk per node; their rates are summed, and the latency
is that of the slowest.

Both systems stay running and are loaded in alternating order, for {rounds} rounds of {seconds}
s. A shared disk is sometimes several times slower than usual, which makes both systems
disk-bound. A write run therefore waits up to {wait:.0f} s for the sync time to drop to at most
twice its best. After each round, both systems are compacted, and the next round starts when all
nodes are idle.

Rates are medians over the rounds, shown with their range. The ratio is the median of the
per-round ratios, not the ratio of the medians, because a shared machine is slower in some
rounds. Latencies are medians of the per-round values. With one connection, requests are
sequential, so p50 is the latency of a single request. CPU is the user and system time of all
three nodes per response. Writes are verified against the store, and reads against the size of
the responses.
"""


def measure(options: Options, base_dir: Path, only: str = "", match: str = "") -> Section:
    """Load both systems. Takes about 90 s per round (20 workloads, two systems, 2 s each).

    Args:
        options: The length of the benchmark.
        base_dir: Directory for the nodes' data.
        only: The only system to run; empty for all.
        match: Run only workloads whose title contains this string.

    Raises:
        BenchError: A system did not start, or a run failed.
    """
    load.wrk()
    grpc_load.h2load()
    cases = chosen(options, match)
    systems = rounds.choose(only)
    try:
        rounds.start_all(systems, base_dir)
        results = rounds.take_turns(systems, cases, options.rounds, options.seconds)
    finally:
        for system in systems:
            system.stop()
    return section(
        results,
        [system.name for system in systems],
        measured_on(system.version for system in systems),
        options,
    )


def chosen(options: Options, match: str) -> list[Case]:
    """Return the workloads whose title contains ``match``.

    Raises:
        BenchError: No workload matches.
    """
    cases = [case for case in (_QUICK if options.quick else CASES) if match in case.title]
    if not cases:
        titles = "\n".join(case.title for case in CASES)
        raise BenchError(f"no workload title contains {match!r}; choose from:\n{titles}")
    return cases


def section(results: Results[Case], names: Sequence[str], when: str, options: Options) -> Section:
    """Build the report section."""
    text = TEXT.format(rounds=options.rounds, seconds=options.seconds, wait=WAIT_SECONDS_MAX)
    return Section(
        part="throughput",
        title="Throughput",
        text="\n".join([text, *rounds.moved(results)]),
        measured_on=when,
        machine=machine(),
        tables=rounds.tables(results, names),
        goals=rounds.goals(results, names),
    )
