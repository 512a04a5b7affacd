"""``python -m tests.sim.mutants``: check that planted bugs are detected."""

import sys
import time
from concurrent.futures import ProcessPoolExecutor
from itertools import repeat
from multiprocessing import get_context

import click

from tests.sim.mutants.hunt import MUTANTS, hunt


@click.group()
def main() -> None:
    """Plant bugs in the product."""


@main.command(name="hunt")
@click.argument("names", nargs=-1, type=click.Choice(list(MUTANTS)))
@click.option("--seeds", default=60, show_default=True, help="Maximum seeds per bug.")
@click.option("--processes", default=2, show_default=True, help="Parallel processes.")
def hunt_all(names: tuple[str, ...], seeds: int, processes: int) -> None:
    """Run seeds until each bug is found by its intended checker."""
    names = names or tuple(MUTANTS)
    begun, missed = time.monotonic(), 0
    with ProcessPoolExecutor(processes, get_context("spawn")) as pool:
        hunts = pool.map(hunt, names, repeat(range(1, seeds + 1)))
        for number, result in enumerate(hunts, 1):
            click.echo(f"{number:>3}/{len(names)} {time.monotonic() - begun:>6.0f} s  {result}")
            missed += not result.found
    click.echo(f"{missed} not found by the intended checker")
    sys.exit(missed > 0)


if __name__ == "__main__":
    main()
