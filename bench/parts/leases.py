"""Lease renewal rate with 10,000 leases. Takes about 90 seconds."""

import contextlib
import statistics
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from bench import generator
from bench.figures import Goal, Section, Table
from bench.generator import Leases
from bench.growth import both, running, section, times
from bench.parts import Options, say

LEASES: Final = 10_000
CONNECTIONS: Final = 64
GOAL_RATIO: Final = 3.0

TEXT: Final = """\
Each system runs three nodes on this machine with {leases:,} leases of 600 s. A closed-loop
generator (`bench/generator`) renews them round-robin over {connections} keep-alive connections
to the leader. Each connection has one `POST /v3/lease/keepalive` in flight, with one request in
the body. Both systems respond with one line and keep the connection open. A renewal succeeds if
it returns the full TTL; any other response, or a broken connection, counts as an error.

An etcd leader renews a lease in memory, unless its Raft loop has stalled. A kvstore leader responds
after a quorum round that started after the renewal arrived, and which all waiting renewals share.
Without that round, a deposed leader could confirm leases that its successor lets expire.

Both systems stay running and are loaded in alternating order. Values are medians of {rounds}
rounds of {seconds} s."""


def measure(options: Options, base_dir: Path) -> Section:
    """Renew leases on both systems in turn.

    Raises:
        BenchError: A system did not start, or failed to grant or renew leases.
    """
    generator.build()
    systems = both(nodes=3)
    results: dict[str, list[Leases]] = defaultdict(list)
    moved: list[str] = []
    with contextlib.ExitStack() as stack:
        for system in systems:
            stack.enter_context(running(system, base_dir))
        for number in range(options.rounds):
            for system in systems if number % 2 == 0 else systems[::-1]:
                url = system.leader_url()
                run = generator.leases(url, LEASES, options.seconds, CONNECTIONS, system.pids)
                results[system.name].append(run)
                say(f"leases: round {number + 1}: {system.name}: {_describe(run)}")
                if system.leader_url() != url:
                    moved.append(f"{system.name} in round {number + 1}")
    text = TEXT.format(
        leases=LEASES,
        connections=CONNECTIONS,
        rounds=options.rounds,
        seconds=options.seconds,
    )
    if moved:
        text += f"\n\nThe leader changed ({'; '.join(moved)}): some renewals went to a follower."
    return section("leases", "Leases", text, systems, [table(results)], [], [goal(results)])


def _describe(run: Leases) -> str:
    summary = f"{run.rate:,.0f} renewals/s, p99 {run.latency.at(99.0) / 1e3:.2f} ms"
    return summary + (f", {run.errors} errors: {run.first_bad}" if run.errors else "")


def _rate(runs: Sequence[Leases]) -> float:
    return statistics.median(run.rate for run in runs)


def table(results: Mapping[str, Sequence[Leases]]) -> Table:
    """Tabulate the results with one column per system."""
    runs = list(results.values())
    rows = [
        ["renewals/s", *(f"{_rate(each):,.0f}" for each in runs)],
        ["range over the rounds", *(_spread(each) for each in runs)],
        ["p50, ms", *(_percentile(each, 50.0) for each in runs)],
        ["p99, ms", *(_percentile(each, 99.0) for each in runs)],
        ["rejected", *(str(sum(run.rejected for run in each)) for each in runs)],
        [
            "responses without the full TTL",
            *(str(sum(run.wrong for run in each)) for each in runs),
        ],
        ["broken connections", *(str(sum(run.broken for run in each)) for each in runs)],
        ["CPU time of all nodes per renewal, µs", *(_cpu(each) for each in runs)],
        ["generator's CPU, % of one core", *(_own(each) for each in runs)],
    ]
    caption = f"{LEASES:,} leases, {CONNECTIONS} connections."
    return Table(header=["", *results], rows=rows, caption=caption)


def _spread(runs: Sequence[Leases]) -> str:
    rates = [run.rate for run in runs]
    return f"{min(rates):,.0f} to {max(rates):,.0f}"


def _percentile(runs: Sequence[Leases], percent: float) -> str:
    return f"{statistics.median(run.latency.at(percent) for run in runs) / 1e3:.2f}"


def _cpu(runs: Sequence[Leases]) -> str:
    return f"{statistics.median(sum(run.cpu_us) / run.done for run in runs):,.0f}"


def _own(runs: Sequence[Leases]) -> str:
    return f"{statistics.median(run.own_cpu_us / run.elapsed_us for run in runs) * 100:.0f}"


def goal(results: Mapping[str, Sequence[Leases]]) -> Goal:
    """Compare the renewal rate with etcd's. Any kvstore error fails the goal."""
    mine, theirs = results["kvstore"], results.get("etcd")
    ratio = _rate(mine) / _rate(theirs) if theirs else None
    errors = sum(run.errors for run in mine)
    summary = times(_rate(mine), _rate(theirs) if theirs else None)
    return Goal(
        what=f"lease keep-alives, {LEASES:,} leases, {CONNECTIONS} connections",
        wanted=f"at least {GOAL_RATIO:g} times etcd",
        result=summary + (f", {errors} errors" if errors else ""),
        met=ratio is not None and ratio >= GOAL_RATIO and not errors,
    )
