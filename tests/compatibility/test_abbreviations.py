"""A new command does not take an abbreviation away from a released one."""

from pathlib import Path

import click

from kvstore.cli.main import cli


def test_every_unique_prefix_selects_the_same_command() -> None:
    lines = Path(__file__).with_name("documented_names.txt").read_text().splitlines()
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
