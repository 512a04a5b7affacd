"""Put latency at a fixed rate, measured from the scheduled send time. Takes about two minutes."""

from __future__ import annotations

import contextlib
import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench import generator
from bench.figures import Figure, Goal, Section, Table
from bench.generator import Puts
from bench.growth import both, goal_of_ratio, running, section
from bench.parts import Options, say
from bench.processes import wait_quiet
from bench.systems import System

RATES: Final = (500, 1_000, 2_000, 4_000)
RATES_QUICK: Final = (2_000,)
GOAL_RATE: Final = 2_000
GOAL_RATIO: Final = 0.7
CONNECTIONS: Final = 64
WARM_SECONDS: Final = 1
KEPT_UP: Final = 0.99
"""Below this fraction of the offered rate, latency grows with the length of the run."""
PERCENTS: Final = (50.0, 90.0, 99.0, 99.9)

TEXT: Final = """\
Each system runs three nodes on this machine with 10,000 keys. Puts (256 bytes) go to the leader
over HTTP/JSON and are synced on a majority before the response. The load is an open loop: a Go
generator (`bench/generator`) sends puts on a fixed schedule over {connections} keep-alive
connections, and latency is measured from each put's scheduled time. A brief stall therefore
delays every put scheduled during it, whereas a closed loop would send fewer requests and hide
the stall. A put counts as an error, and is excluded from the percentiles, if it is dropped
because {outstanding:,} others are waiting, is rejected, loses its connection, or has no response
ten seconds after the run.

Both systems stay running and are loaded in alternating order, for {rounds} rounds of {seconds} s
at each rate. Percentiles are medians of the per-round percentiles. The store's revision verifies
that the puts were applied."""

Results = Mapping[int, Mapping[str, Sequence[Puts]]]
"""Runs in round order, keyed by rate and system."""


def measure(options: Options, base_dir: Path) -> Section:
    """Load both systems in turn at several rates.

    Raises:
        BenchError: A system did not start, or a run failed.
    """
    generator.build()
    rates = RATES_QUICK if options.quick else RATES
    systems = both(nodes=3)
    results: dict[int, dict[str, list[Puts]]] = {
        rate: {system.name: [] for system in systems} for rate in rates
    }
    moved = []
    with contextlib.ExitStack() as stack:
        for system in systems:
            stack.enter_context(running(system, base_dir))
            system.fill()
            generator.puts(system.leader_url(), rates[0], WARM_SECONDS, CONNECTIONS)
        # Background work from one system's fill must not slow down the other's first run.
        wait_quiet([pid for system in systems for pid in system.pids])
        for number in range(options.rounds):
            for rate in rates:
                for system in systems if number % 2 == 0 else systems[::-1]:
                    leader = system.leader()
                    run = _turn(system, leader, rate, options.seconds)
                    results[rate][system.name].append(run)
                    say(f"latency: round {number + 1}: {system.name}: {rate}/s: {_describe(run)}")
                    if system.leader() != leader:
                        moved.append(f"{system.name} in round {number + 1} at {rate:,}/s")
    text = TEXT.format(
        connections=CONNECTIONS,
        outstanding=generator.PUTS_OUTSTANDING,
        rounds=options.rounds,
        seconds=options.seconds,
    )
    text = "\n\n".join([text, *remarks(results, moved)])
    return section(
        "latency",
        "Latency at a fixed rate",
        text,
        systems,
        tables(results),
        [_figure(results[GOAL_RATE])],
        [goal(results[GOAL_RATE])],
    )


def _turn(system: System, leader: int, rate: int, seconds: int) -> Puts:
    return generator.puts(system.urls[leader], rate, seconds, CONNECTIONS, system.pids)


def _describe(run: Puts) -> str:
    summary = ", ".join(
        f"p{percent:g} {run.latency.at(percent) / 1e3:.2f} ms" for percent in PERCENTS
    )
    return summary + (f", {run.errors} errors" if run.errors else "")


def remarks(results: Results, moved: Sequence[str]) -> list[str]:
    """Return caveats about systems that fell behind or changed leaders."""
    notes = []
    for rate, by_name in results.items():
        for name, runs in by_name.items():
            reached = statistics.median(run.rate for run in runs)
            if reached < KEPT_UP * rate:
                notes.append(
                    f"{name} did not keep up with {rate:,} puts/s: it completed {reached:,.0f}/s, "
                    "and its latencies there grow with the length of the run."
                )
    if moved:
        notes.append(f"The leader changed ({'; '.join(moved)}): some puts went to a follower.")
    return notes


def median_ms(runs: Sequence[Puts], percent: float) -> float:
    """Return the median of the per-round percentiles, in milliseconds."""
    return statistics.median(run.latency.at(percent) for run in runs) / 1e3


def tables(results: Results) -> list[Table]:
    """Return a table of all percentiles and a table that compares the p99."""
    return [_percentiles(results), *_ratios(results)]


def _percentiles(results: Results) -> Table:
    header = [
        *("puts/s", "system", "completed/s"),
        *(f"p{percent:g} ms" for percent in PERCENTS),
        *("max ms", "errors", "CPU µs per put", "generator's CPU %", "generator's p99 lag ms"),
    ]
    rows = []
    for rate, by_name in results.items():
        for name, runs in by_name.items():
            cpu = statistics.median(sum(run.cpu_us) / run.done for run in runs)
            late = statistics.median(run.late.at(99.0) for run in runs) / 1e3
            own = statistics.median(run.own_cpu_us / run.elapsed_us for run in runs)
            rows.append(
                [
                    *(f"{rate:,}", name),
                    f"{statistics.median(run.rate for run in runs):,.0f}",
                    *(f"{median_ms(runs, percent):.2f}" for percent in PERCENTS),
                    f"{max(run.latency.max_us for run in runs) / 1e3:.1f}",
                    str(sum(run.errors for run in runs)),
                    f"{cpu:,.0f}",
                    f"{own * 100:.0f}",
                    f"{late:.2f}",
                ]
            )
    caption = (
        "Latency from each put's scheduled time to its response. The maximum and the errors cover"
        " all rounds. CPU is the total of the three nodes, and the generator's share of one CPU. "
        "The generator's lag is included in each latency, because it competes with the nodes for "
        "CPU."
    )
    return Table(header=header, rows=rows, caption=caption)


def _ratios(results: Results) -> list[Table]:
    """Compare the p99 of both systems; return no table if only one was measured."""
    rows = []
    for rate, by_name in results.items():
        if len(by_name) != 2:
            return []
        each = [[run.latency.at(99.0) / 1e3 for run in runs] for runs in by_name.values()]
        ratios = [mine / other for mine, other in zip(*each, strict=True)]
        ratio = statistics.median(each[0]) / statistics.median(each[1])
        rows.append(
            [
                f"{rate:,}",
                *(cell for values in each for cell in _with_spread(values)),
                f"**{ratio:.2f}**",
                f"{min(ratios):.2f} to {max(ratios):.2f}",
                f"{GOAL_RATIO:g}" if rate == GOAL_RATE else "–",
            ]
        )
    names = list(next(iter(results.values())))
    header = [
        "puts/s",
        *(cell for name in names for cell in (f"{name} p99 ms", "spread")),
        *(f"{names[0]} / {names[1]}", "spread of ratio", "at most"),
    ]
    return [
        Table(
            header=header,
            rows=rows,
            caption="The p99 of both systems, with its range over the rounds.",
        )
    ]


def _with_spread(values: Sequence[float]) -> list[str]:
    return [f"{statistics.median(values):.2f}", f"{min(values):.2f} to {max(values):.2f}"]


def _figure(by_name: Mapping[str, Sequence[Puts]]) -> Figure:
    return Figure(
        name="latency",
        title=f"Latency of puts at {GOAL_RATE:,}/s",
        x_label="1 in N puts is slower",
        y_label="latency, ms",
        series=[
            generator.distribution(name, [run.latency for run in runs])
            for name, runs in by_name.items()
        ],
        x_log=True,
        y_log=True,
    )


def goal(by_name: Mapping[str, Sequence[Puts]]) -> Goal:
    """Compare the p99 with etcd's at one rate. Any kvstore error fails the goal."""
    mine, theirs = by_name["kvstore"], by_name.get("etcd")
    goal = goal_of_ratio(
        f"put, p99 at {GOAL_RATE:,}/s (open loop)",
        f"at most {GOAL_RATIO:g} times etcd's",
        median_ms(mine, 99.0),
        median_ms(theirs, 99.0) if theirs else None,
        GOAL_RATIO,
    )
    errors = sum(run.errors for run in mine)
    if not errors:
        return goal
    return msgspec.structs.replace(goal, result=f"{goal.result}, {errors} errors", met=False)
