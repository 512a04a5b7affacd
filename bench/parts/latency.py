"""Put latency at a fixed rate, measured from the scheduled send time. Takes about two minutes."""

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
from bench.parts import Options, plural, say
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
PERCENTS: Final = (50.0, 99.0, 99.9)

TEXT: Final = """\
Puts of 256 bytes go to the leader over {connections} HTTP/JSON connections on a fixed schedule, for
{rounds} of {seconds} s at each rate. Latency is measured from each put's scheduled time, so a stall
delays every put that was due during it. Failed puts are excluded from the percentiles. The maximum
and the errors cover all rounds. Each run starts 0.2 s after connecting, because kvstore paces new
connections, and takes about 50 ms to open these."""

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
        rounds=plural(options.rounds, "round"),
        seconds=options.seconds,
    )
    text = "\n\n".join([text, *remarks(results, moved)])
    return section(
        "latency",
        "Latency at a fixed rate",
        text,
        systems,
        [table(results)],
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


def table(results: Results) -> Table:
    """Tabulate the percentiles of each rate and system."""
    header = ["puts/s", "system", *(f"p{percent:g} ms" for percent in PERCENTS), "max ms", "errors"]
    rows = [
        [
            *(f"{rate:,}", name),
            *(f"{median_ms(runs, percent):.2f}" for percent in PERCENTS),
            f"{max(run.latency.max_us for run in runs) / 1e3:.1f}",
            str(sum(run.errors for run in runs)),
        ]
        for rate, by_name in results.items()
        for name, runs in by_name.items()
    ]
    return Table(header=header, rows=rows)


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
