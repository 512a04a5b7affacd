"""A Kubernetes API server workload. Takes about 15 minutes."""

import statistics
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench import kubernetes_load, rounds
from bench.figures import Goal, Section, Table
from bench.growth import both, goal_of_ratio, running, section
from bench.kubernetes_load import Phase
from bench.load import Run
from bench.parts import Options, say
from bench.systems import System

NODES: Final = (1, 3)
OBJECTS: Final = 10_000
LISTS: Final = 20
STARTS: Final = 10
OBJECTS_QUICK: Final = 1_000
LISTS_QUICK: Final = 4
STARTS_QUICK: Final = 2
CPU_RATIO: Final = 1.0
FIRST_WRITE_MS_MAX: Final = 20.0

TEXT: Final = """\
This workload imitates the Kubernetes API server, using etcd's Go client over gRPC
(`bench/kubernetes`). It creates and updates {objects:,} objects of 2 kB in 200 namespaces, 32 at
a time, with transactions that compare the object's revision. Each namespace is watched with
previous values, and watch progress is requested ten times per second. Updates from a stale
revision are rejected and return the current object. All objects are then listed in pages of 500
at one revision: by one reader, by four concurrent readers, and by one reader alongside 8
closed-loop writers. They are also listed in one RangeStream call, which etcd added in 3.7. List
rates count objects; list latency covers the whole list.

Each run starts with an empty store. There are {rounds} rounds, with the systems in alternating
order. With three nodes, the client spreads requests round-robin. The targets apply to one node.

The first write after startup creates one object over a new connection as soon as the nodes are
ready. The tables show the slowest of {starts} starts."""


class Load(msgspec.Struct, frozen=True):
    """A phase, its title in the report, and its target rate relative to etcd."""

    phase: str
    title: str
    goal: float | None = None


LOADS: Final = (
    Load("create", "create by transaction", 1.5),
    Load("update", "update by transaction", 1.5),
    Load("stale update", "stale update, rejected", 1.5),
    Load("get", "get", 2),
    Load("list", "paginated list, one reader", 2),
    Load("4 lists at a time", "paginated list, 4 readers", 1.5),
    Load("list beside writers", "paginated list with 8 writers", 1.5),
    Load("stream", "RangeStream list", 1.2),
)

PhaseResults = Mapping[str, Sequence[Mapping[str, Phase]]]
"""Each round's phases by name, keyed by system."""


def measure(options: Options, base_dir: Path) -> Section:
    """Run the workload on both systems, with one node and with three.

    Raises:
        BenchError: A system did not start, or a request failed.
    """
    kubernetes_load.build()
    objects, lists, starts = (
        (OBJECTS_QUICK, LISTS_QUICK, STARTS_QUICK) if options.quick else (OBJECTS, LISTS, STARTS)
    )
    tables: list[Table] = []
    goals: list[Goal] = []
    systems: list[System] = []
    for nodes in NODES:
        systems = both(nodes=nodes)
        first_writes = _first_writes(systems, starts, base_dir)
        turns = _take_turns(systems, options.rounds, objects, lists, base_dir)
        results = as_runs(turns, objects)
        where = "One node. " if nodes == 1 else "Three nodes. "
        tables += [
            *rounds.tables(results, list(turns), where),
            overall_table(turns, first_writes, where),
        ]
        if nodes == 1:
            goals = [
                *rounds.goals(results, list(turns), "Kubernetes: "),
                *overall_goals(turns, first_writes),
            ]
    text = TEXT.format(objects=objects, rounds=options.rounds, starts=starts)
    return section("kubernetes", "Kubernetes", text, systems, tables, [], goals)


def _first_writes(systems: Sequence[System], starts: int, base_dir: Path) -> dict[str, list[float]]:
    """Return the latency of the first write after each start, in milliseconds."""
    latencies: dict[str, list[float]] = defaultdict(list)
    for number in range(starts):
        for system in systems if number % 2 == 0 else systems[::-1]:
            with running(system, base_dir):
                latencies[system.name].append(kubernetes_load.first_write(system.leader_url()))
    for name, times in latencies.items():
        say(f"kubernetes: {name}: first write after {starts} starts: {max(times):.1f} ms at most")
    return latencies


def _take_turns(
    systems: Sequence[System], count: int, objects: int, lists: int, base_dir: Path
) -> PhaseResults:
    turns: dict[str, list[Mapping[str, Phase]]] = {system.name: [] for system in systems}
    for number in range(count):
        for system in systems if number % 2 == 0 else systems[::-1]:
            with running(system, base_dir):
                phases = kubernetes_load.run(system.urls, system.pids, objects, lists)
            turns[system.name].append(phases)
            progress = ", ".join(
                f"{name} {phase.calls * 1e6 / phase.elapsed_us:,.1f}/s"
                for name, phase in phases.items()
            )
            which = f"{system.name} × {len(system.urls)}"
            say(f"kubernetes: round {number + 1}: {which}: {progress}")
    return turns


def as_runs(turns: PhaseResults, objects: int) -> dict[Load, dict[str, list[Run]]]:
    """Return the runs by workload and system, for the workloads that all systems support."""
    return {
        load: {
            name: [_as_run(phases[load.phase], objects) for phases in each]
            for name, each in turns.items()
        }
        for load in LOADS
        if all(load.phase in phases for each in turns.values() for phases in each)
    }


def _as_run(phase: Phase, objects: int) -> Run:
    is_list = "list" in phase.name or phase.name == "stream"
    return Run(
        requests=phase.calls * (objects if is_list else 1),
        duration_us=phase.elapsed_us,
        p50_us=phase.p50_us,
        p99_us=phase.p99_us,
        rejected=0,
        broken=phase.watch_faults,
        cpu_us=sum(phase.cpu_us),
    )


def _cpu_seconds(phases: Mapping[str, Phase]) -> float:
    """Return the CPU time of all nodes for the phases that every system supports."""
    return sum(sum(phase.cpu_us) for name, phase in phases.items() if name != "stream") / 1e6


def overall_table(
    turns: PhaseResults, first_writes: Mapping[str, Sequence[float]], where: str
) -> Table:
    """Tabulate the measurements that are not specific to one request type."""

    def row(title: str, figure: str, values: Mapping[str, float]) -> list[str]:
        return [title, *(format(value, figure) for value in values.values())]

    def median(phase: str, field: str) -> dict[str, float]:
        return {
            name: statistics.median(getattr(phases[phase], field) for phases in each)
            for name, each in turns.items()
        }

    beside, late = median("list beside writers", "writes"), median("update", "events_late_us")
    took = median("list beside writers", "elapsed_us")
    slowest = {name: max(times) for name, times in first_writes.items()}
    cpu = {name: statistics.median(map(_cpu_seconds, each)) for name, each in turns.items()}
    return Table(
        header=["", *turns],
        rows=[
            row("CPU time of all nodes, excluding RangeStream, s", ".1f", cpu),
            row("first write after startup, slowest, ms", ".1f", slowest),
            row(
                "last event after the last update, ms", ".1f", {n: v / 1e3 for n, v in late.items()}
            ),
            row(
                "writes/s during lists",
                ",.0f",
                {n: v * 1e6 / took[n] for n, v in beside.items()},
            ),
        ],
        caption=where + "Medians over the rounds, except for the first write.",
    )


def overall_goals(turns: PhaseResults, first_writes: Mapping[str, Sequence[float]]) -> list[Goal]:
    """Return the goals for total CPU time and first-write latency."""
    ratio = None
    if "etcd" in turns:
        pairs = zip(turns["kvstore"], turns["etcd"], strict=True)
        ratio = statistics.median(_cpu_seconds(mine) / _cpu_seconds(other) for mine, other in pairs)
    times = first_writes["kvstore"]
    slowest = max(times)
    return [
        goal_of_ratio(
            "Kubernetes: total CPU time of the node",
            "no more than etcd's",
            ratio or 0.0,
            None if ratio is None else 1.0,
            CPU_RATIO,
        ),
        Goal(
            what=f"Kubernetes: first write after startup, slowest of {len(times)}",
            wanted=f"at most {FIRST_WRITE_MS_MAX:g} ms",
            result=f"{slowest:.1f} ms",
            met=slowest <= FIRST_WRITE_MS_MAX,
        ),
    ]
