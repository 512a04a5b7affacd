"""Time for a change to reach 1,000 reporting instances and be confirmed. Takes about 30 seconds."""

import statistics
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench import generator
from bench.figures import Goal, Section, Table
from bench.generator import Confirm
from bench.growth import raise_file_limit, running, section
from bench.parts import Options, plural, say
from bench.systems import ours

FIRST_PORT: Final = 18_000
INSTANCES: Final = 1_000
SMALL_FLEET: Final = 250
GOAL_SECONDS: Final = 2.0

TEXT: Final = """\
Simulated instances each hold a long poll on `/v1/config` at the leader, and report every new
revision. A client puts a key, and lists the instances every 100 ms, as `kvstore apply --wait` does,
until all have applied it. Times run from the put, over {changes}. etcd has no such feature."""


def measure(options: Options, base_dir: Path) -> Section:
    """Change the configuration of a small and a large fleet, each on a new cluster.

    Raises:
        BenchError: The cluster did not start, or a request failed.
    """
    generator.build()
    raise_file_limit(4 * INSTANCES)
    system = ours(FIRST_PORT, nodes=3)
    runs = []
    for instances in (SMALL_FLEET, INSTANCES):
        with running(system, base_dir):
            run = generator.confirm(system.leader_url(), instances, options.rounds, system.pids)
        say(f"confirm: {instances:,} instances: at most {max(run.confirmed_us) / 1e6:.2f} s")
        runs.append(run)
    text = TEXT.format(changes=plural(options.rounds, "change"))
    return section(
        "confirm", "Confirmed changes", text, [system], [table(runs)], [], [goal(runs[-1])]
    )


def table(runs: Sequence[Confirm]) -> Table:
    """Tabulate the results with one column per fleet."""
    rows = [
        ["all have the change, median, ms", *(_median(run.delivered_us) for run in runs)],
        ["all have confirmed it, median, ms", *(_median(run.confirmed_us) for run in runs)],
        [
            "all have confirmed it, slowest, ms",
            *(f"{max(r.confirmed_us) / 1e3:,.0f}" for r in runs),
        ],
        ["CPU time of all nodes per instance and change, µs", *map(_cpu, runs)],
    ]
    return Table(header=["instances", *(f"{run.instances:,}" for run in runs)], rows=rows)


def _median(times_us: Sequence[int]) -> str:
    return f"{statistics.median(times_us) / 1e3:,.0f}"


def _cpu(run: Confirm) -> str:
    return f"{sum(run.cpu_us) / run.instances / len(run.confirmed_us):,.0f}"


def goal(run: Confirm) -> Goal:
    """Compare the slowest change with the goal."""
    slowest = max(run.confirmed_us) / 1e6
    return Goal(
        what=f"a change reaches {run.instances:,} instances and is confirmed",
        wanted=f"within {GOAL_SECONDS:g} s",
        result=f"{slowest:.2f} s",
        met=slowest <= GOAL_SECONDS,
    )
