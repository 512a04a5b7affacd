"""Put throughput with network delay between the nodes."""

from __future__ import annotations

import contextlib
import os
import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from bench import load, rounds
from bench.figures import BenchError, Section, Table
from bench.machine import machine, measured_on
from bench.parts import Options, say
from bench.rounds import Case, Results
from bench.systems import System
from kvstore.cli.serve.cluster_nodes import HOST
from tests.chaos.relay import NetworkConditions, Relay, RelayProcess, between

DELAY_MS: Final = 2
CASES: Final = (Case("put", 64, goal=3), Case("put", 256, goal=3))
_RELAY_PORT_OFFSET: Final = 1
"""Offset from a node's peer port to the relay port that it advertises."""

TEXT: Final = """\
These are the same puts, but the nodes reach each other through a user-space relay
(`tests/chaos/relay.py`), with one identical relay process per system. The relay delays peer
traffic by {delay} ms in each direction and preserves its order; client traffic is not delayed.
wrk sends requests to the leader over HTTP/JSON, for {rounds} alternating rounds of {seconds} s.

The relay shares the CPUs with the nodes and the generator, and the last table shows the fraction
of one CPU that it used. Without this overhead, a system's rate could be higher by about that
fraction divided by the number of CPUs. Where permitted, the relay runs at real-time priority to
keep the delay accurate.
"""


def measure(options: Options, base_dir: Path, only: str = "", match: str = "") -> Section:
    """Load both systems through relays. Takes about 15 s per round.

    Args:
        options: The length of the benchmark.
        base_dir: Directory for the nodes' data.
        only: The only system to run; empty for all.
        match: Run only workloads whose title contains this string.

    Raises:
        BenchError: A system or relay did not start, or a run failed.
    """
    load.wrk()
    cases = [case for case in (CASES[:1] if options.quick else CASES) if match in case.title]
    if not cases:
        titles = ", ".join(case.title for case in CASES)
        raise BenchError(f"no workload title contains {match!r}; choose from {titles}")
    systems = rounds.choose(only)
    relays: dict[str, RelayProcess] = {}
    try:
        for system in systems:
            relays[system.name] = _start(system, base_dir)
            rounds.warm(system)
        pids = {name: relay.process.pid for name, relay in relays.items()}
        results = rounds.take_turns(systems, cases, options.rounds, options.seconds, pids)
    finally:
        for system in systems:
            system.stop()
        for relay in relays.values():
            relay.process.communicate()
    when = measured_on(system.version for system in systems)
    return section(results, [system.name for system in systems], when, options)


def _start(system: System, base_dir: Path) -> RelayProcess:
    """Start a relay and the system behind it, and return the relay."""
    advertised = {port: port + _RELAY_PORT_OFFSET for port in system.peer_ports}
    wires = RelayProcess(0, base_dir / f"relay-{system.name}.log")
    try:
        # A real network does not compete with the nodes for CPU.
        with contextlib.suppress(OSError, AttributeError):
            os.sched_setscheduler(wires.process.pid, os.SCHED_FIFO, os.sched_param(1))
        for target, listen in advertised.items():
            wires.order(Relay.open, str(target), (HOST, listen), (HOST, target))
        # The relay knows only which node was dialed, so the source name is empty.
        names = ["", *map(str, advertised)]
        wires.order(
            Relay.set,
            between(names, names),
            NetworkConditions(delay_seconds=(DELAY_MS / 1000,) * 2),
        )
        say(f"starting {system.version}, three nodes with {DELAY_MS} ms between them")
        system.start(base_dir, advertised)
    except BaseException:
        wires.process.communicate()
        raise
    return wires


def section(results: Results[Case], names: Sequence[str], when: str, options: Options) -> Section:
    """Build the report section."""
    text = TEXT.format(delay=DELAY_MS, rounds=options.rounds, seconds=options.seconds)
    return Section(
        part="relayed",
        title=f"{DELAY_MS} ms between the nodes",
        text="\n".join([text, *rounds.moved(results)]),
        measured_on=when,
        machine=machine(),
        tables=[*rounds.tables(results, names), relay_table(results, names)],
        goals=rounds.goals(results, names, f"{DELAY_MS} ms between nodes: "),
    )


def relay_table(results: Results[Case], names: Sequence[str]) -> Table:
    """Tabulate the relays' median CPU usage."""
    header = ["workload", *(f"{name}'s relay {unit}" for name in names for unit in ("CPU µs", "%"))]
    rows = [[case.title, *_relay_cells(by_name, names)] for case, by_name in results.items()]
    return Table(
        header=header,
        rows=rows,
        caption="CPU time of the relay per response, and its share of one CPU.",
    )


def _relay_cells(by_name: Mapping[str, Sequence[load.Run]], names: Sequence[str]) -> list[str]:
    cells = []
    for name in names:
        runs = by_name[name]
        each = statistics.median(run.relay_cpu_us / run.requests for run in runs)
        share = statistics.median(run.relay_cpu_us / run.duration_us for run in runs)
        cells += [f"{each:,.0f}", f"{share * 100:.0f}"]
    return cells
