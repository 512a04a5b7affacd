"""A new command does not take an abbreviation away from a released one."""

from pathlib import Path

import click
import pytest

from kvstore.cli.main import cli

RELEASES = Path(__file__).with_name("releases")
EARLIEST = {"ccf8c53", "db2950f2", "8d448ae9"}
"""Their abbreviations would be unsafe today: ``rollout a`` would abort instead of approving."""


@pytest.mark.parametrize("release", sorted({it.stem for it in RELEASES.glob("*.txt")} - EARLIEST))
def test_every_unique_prefix_selects_the_same_command(release: str) -> None:
    lines = (RELEASES / f"{release}.txt").read_text().splitlines()
    paths = [line.split()[2:] for line in lines if line.startswith("command kvstore ")]
    for *parents, name in paths:
        group: click.Group = cli
        context = click.Context(cli, resilient_parsing=True)
        for parent in parents:
            child = group.get_command(context, parent)
            assert isinstance(child, click.Group)
            group = child
        siblings = [path[-1] for path in paths if path[:-1] == parents]
        for typed in (name[:length] for length in range(1, len(name))):
            if [each for each in siblings if each.startswith(typed)] == [name]:
                assert group.resolve_command(context, [typed])[0] == name, (*parents, typed)
