"""``python -m tests.sim``: run seeds, replay one, or minimize a failure."""

import shlex
import sys

import click
import msgspec

from tests.sim.profile import PROFILES
from tests.sim.run import Report, minimize, run, run_campaign
from tests.sim.schedule import Fault

PROFILE = click.option(
    "--profile", default="default", show_default=True, type=click.Choice(list(PROFILES))
)


@click.group()
def main() -> None:
    """Simulate whole clusters in virtual time."""


@main.command("run")
@click.option("--seeds", default=1_000_000, help="Seeds per profile.")
@click.option("--minutes", default=3.0, show_default=True, help="Time limit for starting runs.")
@click.option("--from", "first", default=1, show_default=True, help="The first seed.")
@click.option("--profile", default="all", type=click.Choice(["all", *PROFILES]), show_default=True)
@click.option("--processes", default=2, show_default=True, help="Parallel processes.")
def run_many(seeds: int, minutes: float, first: int, profile: str, processes: int) -> None:
    """Run many seeds and report the results."""
    profiles = list(PROFILES) if profile == "all" else [profile]
    campaign = run_campaign(profiles, range(first, first + seeds), 60 * minutes, processes)
    for line in campaign.lines():
        click.echo(line)
    sys.exit(bool(campaign.failures))


@main.command()
@click.argument("seed", type=int)
@PROFILE
@click.option("--faults", help="A fault schedule, as printed by minimize.")
@click.option("--messages", is_flag=True, help="Show every message too.")
def replay(seed: int, profile: str, faults: str | None, messages: bool) -> None:
    """Replay one seed and print its trace."""
    chosen = msgspec.json.decode(faults, type=list[Fault]) if faults else None
    report = run(seed, PROFILES[profile], chosen, messages=messages)
    click.echo(report.trace, nl=False)
    _explain(report)


@main.command("minimize")
@click.argument("seed", type=int)
@PROFILE
def minimize_schedule(seed: int, profile: str) -> None:
    """Find a smaller fault schedule that fails the same checker."""
    report = minimize(seed, PROFILES[profile], progress=lambda line: click.echo(line, err=True))
    faults = shlex.quote(msgspec.json.encode(report.faults).decode())
    click.echo(f"replay: -m tests.sim replay --profile {profile} {seed} --faults {faults}")
    _explain(report)


def _explain(report: Report) -> None:
    click.echo(f"digest: {report.digest}")
    if report.violation is not None:
        click.echo(f"FAILED: {report.violation}", err=True)
        sys.exit(1)
    click.echo("no violations")


if __name__ == "__main__":
    main()
