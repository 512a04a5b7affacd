"""Runs seeds of the fleet simulation, and prints each violation and a summary."""

import faulthandler
import sys
import time
from collections import Counter

import click

from tests.sim.fleet.plan import PLANS
from tests.sim.fleet.world import run

SEED_SECONDS_MAX = 120
"""The limit on virtual time cannot end a loop that never waits."""


@click.command()
@click.option("--first", default=1, help="The first seed.")
@click.option("--seeds", default=100, help="The number of seeds.")
@click.option("--plan", "kind", type=click.Choice(list(PLANS)), default="any")
def main(first: int, seeds: int, kind: str) -> None:
    """Check the promises of rollouts in simulated fleets."""
    endings: Counter[str] = Counter()
    broken: Counter[str] = Counter()
    for seed in range(first, first + seeds):
        faulthandler.dump_traceback_later(SEED_SECONDS_MAX, exit=True)
        try:
            plan, ended, violations = run(seed, kind)
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
        ending = "unfinished" if ended is None else f"{ended.state_name} at step {ended.step}"
        endings[f"{'harmful' if plan.harm else 'harmless'}, {ending}"] += 1
        broken.update(violations.keys())
        for violation in violations.values():
            click.echo(f"seed {seed}: {violation}")
        if seeds == 1:
            click.echo(f"{plan}\n{ended}")
    for name, count in sorted(endings.items()):
        click.echo(f"{count:>5} {name}")
    click.echo(f"{seeds} seeds, {time.process_time():.0f} s of CPU; violations: {dict(broken)}")
    sys.exit(bool(broken))


main()
