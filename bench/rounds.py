"""Paired throughput measurement: both systems stay running and are loaded alternately."""

import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, Protocol

import msgspec

from bench import grpc_load, load
from bench.disk import DiskWaiter, sync_seconds
from bench.figures import Goal, Table
from bench.load import Run, cpu_seconds
from bench.parts import plural, say
from bench.processes import wait_quiet
from bench.systems import System, etcd, ours

WARM_SECONDS: Final = 1
WARM_CONNECTIONS: Final = 16
_NAMES: Final = {
    "put": "put",
    "get": "linearizable get",
    "serializable": "serializable get",
    "txn": "txn (compare + put)",
    "range": "range of 1,000 keys",
    "mixed": "80% get, 20% put on all nodes",
}
_WRITING: Final = frozenset({"put", "txn", "mixed"})


class Case(msgspec.Struct, frozen=True):
    """A workload."""

    call: str
    connections: int
    streams: int = 0
    """Concurrent gRPC requests per connection; 0 selects HTTP/JSON."""
    goal: float | None = None
    """Target rate relative to the other system, if there is one."""

    @property
    def title(self) -> str:
        """The name shown in tables."""
        name = f"gRPC {_NAMES[self.call]}" if self.streams else _NAMES[self.call]
        title = f"{name}, {self.connections} connection{'s' if self.connections > 1 else ''}"
        return f"{title} × {self.streams} streams" if self.streams > 1 else title


class Titled(Protocol):
    """The workload attributes that tables and goals need."""

    @property
    def title(self) -> str: ...

    @property
    def goal(self) -> float | None: ...


type Results[T: Titled] = Mapping[T, Mapping[str, Sequence[Run]]]
"""Runs in round order, keyed by workload and system."""


def choose(only: str) -> list[System]:
    """Return the system named ``only``, or both systems if it is empty."""
    return [create() for name, create in (("kvstore", ours), ("etcd", etcd)) if only in {"", name}]


def warm(system: System) -> None:
    """Write every key and warm up each code path."""
    say(f"filling {system.version}")
    system.fill()
    load.run([system.leader_url()], "mixed", WARM_CONNECTIONS, WARM_SECONDS, seed=0)


def take_turns(
    systems: Sequence[System], cases: Sequence[Case], rounds: int, seconds: int
) -> Results[Case]:
    """Run every case against every system, ``rounds`` times.

    Args:
        systems: Running, filled systems.
        cases: The workloads, in order.
        rounds: Number of rounds. The order of the systems alternates, so that neither always
            inherits the other's disk state.
        seconds: Duration of each run.

    Raises:
        BenchError: A node exited, or a run failed.
    """
    results: dict[Case, dict[str, list[Run]]] = {
        case: {system.name: [] for system in systems} for case in cases
    }
    scratch = systems[0].data_dirs[0].parent / "disk"
    disk = DiskWaiter(lambda: sync_seconds(scratch), rounds)
    nodes = [pid for system in systems for pid in system.pids]
    for number in range(rounds):
        # Compaction continues in the background, and takes longer after more writes.
        wait_quiet(nodes)
        order = systems if number % 2 == 0 else list(reversed(systems))
        for case in cases:
            for system in order:
                if case.call in _WRITING:
                    disk.wait()
                run = _turn(system, case, seconds, number)
                results[case][system.name].append(run)
                say(f"round {number + 1}: {system.name}: {case.title}: {describe(run)}")
        for system in order:
            system.compact()
    return results


def _turn(system: System, case: Case, seconds: int, seed: int) -> Run:
    leader = system.leader_url()
    before = cpu_seconds(system.pids)
    if case.streams:
        run = grpc_load.run(leader, case.call, case.connections, case.streams, seconds)
    else:
        urls = system.urls if case.call == "mixed" else [leader]
        run = load.run(urls, case.call, case.connections, seconds, seed)
    return msgspec.structs.replace(
        run,
        cpu_us=round((cpu_seconds(system.pids) - before) * 1e6),
        leader_moved=system.leader_url() != leader,
    )


def describe(run: Run) -> str:
    """Return a progress message for a run."""
    summary = f"{run.rate:,.0f}/s, p50 {run.p50_us / 1000:.2f} ms, p99 {run.p99_us / 1000:.2f} ms"
    summary += f", {run.errors} errors" if run.errors else ""
    return summary + (", the leader changed" if run.leader_moved else "")


def tables[T: Titled](results: Results[T], names: Sequence[str], where: str = "") -> list[Table]:
    """Return a table of rates and a table of latency, CPU time and errors.

    Args:
        results: The measurements.
        names: The systems' names.
        where: A prefix for each caption.
    """
    return [_rates(results, names, where), _costs(results, names, where)]


def comparison[T: Titled](results: Results[T], names: Sequence[str], caption: str) -> Table:
    """Return one short table of rates, ratios and tail latencies. The caption reports errors."""
    header = ["workload", *(f"{name}/s" for name in names)]
    header += ["ratio", "range"] if len(names) == 2 else []
    header += [f"{name} p99 ms" for name in names]
    rows = []
    for case, by_name in results.items():
        sides = [by_name[name] for name in names]
        row = [case.title, *(f"{statistics.median(r.rate for r in runs):,.0f}" for runs in sides)]
        if len(names) == 2:
            each = ratios(by_name, names)
            row += [f"**{ratio(by_name, names):.2f}**", f"{min(each):.2f}–{max(each):.2f}"]
        row += [f"{statistics.median(r.p99_us for r in runs) / 1000:.1f}" for runs in sides]
        rows.append(row)
    for name in names:
        if errors := sum(run.errors for by_name in results.values() for run in by_name[name]):
            caption += f" {name} had {plural(errors, 'error')}."
    return Table(header=header, rows=rows, caption=caption)


def _rates[T: Titled](results: Results[T], names: Sequence[str], where: str) -> Table:
    header = ["workload", *(cell for name in names for cell in (f"{name}/s", "spread"))]
    rows = []
    for case, by_name in results.items():
        row = [case.title]
        for name in names:
            rates = [run.rate for run in by_name[name]]
            row += [f"{statistics.median(rates):,.0f}", f"{min(rates):,.0f} to {max(rates):,.0f}"]
        if len(names) == 2:
            each = ratios(by_name, names)
            row += [
                f"**{ratio(by_name, names):.2f}**",
                f"{min(each):.2f} to {max(each):.2f}",
            ]
        rows.append(row)
    if len(names) == 2:
        header += [f"{names[0]} / {names[1]}", "spread of ratio"]
    return Table(header=header, rows=rows, caption=where + "Successful responses per second.")


def _costs[T: Titled](results: Results[T], names: Sequence[str], where: str) -> Table:
    columns = ("p50 ms", "p99 ms", "CPU µs", "errors")
    header = ["workload", *(f"{name} {column}" for name in names for column in columns)]
    rows = []
    for case, by_name in results.items():
        row = [case.title]
        for name in names:
            runs = by_name[name]
            row += [
                f"{statistics.median(run.p50_us for run in runs) / 1000:.2f}",
                f"{statistics.median(run.p99_us for run in runs) / 1000:.2f}",
                f"{statistics.median(run.cpu_us / run.requests for run in runs):,.0f}",
                str(sum(run.errors for run in runs)),
            ]
        rows.append(row)
    return Table(
        header=header,
        rows=rows,
        caption=where + "Latency, total CPU time of all nodes per response, and total errors.",
    )


def ratio(by_name: Mapping[str, Sequence[Run]], names: Sequence[str]) -> float:
    """Return the median of the per-round ratios of the first system's rate to the second's.

    The machine may run at half speed in some rounds, but that affects both systems.
    """
    return statistics.median(ratios(by_name, names))


def ratios(by_name: Mapping[str, Sequence[Run]], names: Sequence[str]) -> list[float]:
    """Return each round's ratio of the first system's rate to the second's."""
    ours_runs, theirs = (by_name[name] for name in names)
    return [mine.rate / other.rate for mine, other in zip(ours_runs, theirs, strict=True)]


def goals[T: Titled](results: Results[T], names: Sequence[str], where: str = "") -> list[Goal]:
    """Return the goals of these cases, or none if only one system was measured.

    Args:
        results: The measurements.
        names: The names of kvstore and the system it is compared with.
        where: A prefix for each title.
    """
    if len(names) != 2:
        return []
    case_goals = []
    for case, by_name in results.items():
        if case.goal is not None:
            reached = ratio(by_name, names)
            case_goals.append(
                Goal(
                    what=where + case.title,
                    wanted=f"at least {case.goal:g} times {names[1]}",
                    result=f"{reached:.2f} times {names[1]}'s rate",
                    met=reached >= case.goal,
                )
            )
    return case_goals


def moved[T: Titled](results: Results[T]) -> list[str]:
    """Return a note for each run in which the leader changed."""
    return [
        f"The leader of {name} changed in round {number} of {case.title}: "
        "some requests went to a follower."
        for case, by_name in results.items()
        for name, runs in by_name.items()
        for number, run in enumerate(runs, start=1)
        if run.leader_moved
    ]


def start_all(systems: Sequence[System], base_dir: Path) -> None:
    """Start and warm up all systems.

    Raises:
        BenchError: A system did not start.
    """
    for system in systems:
        say(f"starting {system.version}, three nodes")
        system.start(base_dir)
        warm(system)
