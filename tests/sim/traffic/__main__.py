"""Runs seeds of the traffic simulation, and prints each wrong verdict and a summary."""

import sys
import time

import click

from tests.sim.traffic.plan import KINDS
from tests.sim.traffic.score import Score


@click.command()
@click.option("--first", default=1, help="The first seed.")
@click.option("--seeds", default=200, type=click.IntRange(1), help="The seeds of each kind.")
@click.argument("kinds", type=click.Choice(list(KINDS)), nargs=-1)
def main(first: int, seeds: int, kinds: tuple[str, ...]) -> None:
    """Measure how often bad changes pass the first step, and harmless ones are rolled back."""
    is_acceptable = True
    for kind in kinds or KINDS:
        score = Score(kind, seeds, first)
        is_acceptable &= score.is_acceptable
        click.echo(f"{kind}: {len(score.failures)} of {seeds} wrong ({KINDS[kind]})")
        for seed, (plan, ended, seconds, requests, _) in score.failures.items():
            ending = f"{ended.state_name} at step {ended.step} after {seconds:.0f} s"
            click.echo(f"  seed {seed}: {ending}, {requests} requests in step 1")
            click.echo(
                f"    {ended.reason or 'no reason'}; {ended.unjudged or 'judged'}\n    {plan}"
            )
    click.echo(f"{time.process_time():.0f} s of CPU")
    sys.exit(not is_acceptable)


main()
