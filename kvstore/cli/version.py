"""The ``kvstore version``, ``options`` and ``help`` commands."""

from typing import Final

import click

from kvstore.cli.common.global_options import FORMS, OPTIONS, ClientCommand
from kvstore.cli.common.help_search import RECIPES_ADVICE, search_help, search_tasks
from kvstore.cli.common.pflag import FlagsGroup
from kvstore.cli.main import VERSION_TEXT, cli

VARIABLES_HELP: Final = (
    "Global options can also be set in the environment. For example, --endpoints is "
    "KVSTORE_ENDPOINTS, and --write-out is KVSTORE_WRITE_OUT or ETCDCTL_WRITE_OUT."
)


@click.command(cls=ClientCommand, forms=FORMS)
def version() -> None:
    """Print the version."""
    print(VERSION_TEXT)


@click.command(cls=ClientCommand, forms=FORMS)
@click.pass_context
def options(ctx: click.Context) -> None:
    """List the global options."""
    formatter = ctx.make_formatter()
    rows = []
    for option in OPTIONS:
        # This includes the etcdctl compatibility options, which are hidden elsewhere.
        names = ", ".join(option.opts)
        text = option.help or "Accepted for etcdctl compatibility; ignored."
        rows.append(option.get_help_record(ctx) or (names, text))
    formatter.write_dl(rows)
    formatter.write_paragraph()
    formatter.write_text(VARIABLES_HELP)
    print(formatter.getvalue(), end="")


@click.command("help", cls=ClientCommand, forms=FORMS)
@click.argument("names", metavar="[COMMAND… | WORDS…]", nargs=-1)
@click.pass_context
def help_(ctx: click.Context, names: tuple[str, ...]) -> None:
    """Describe all commands, show the help for one, or search for WORDS."""
    root = ctx.find_root()
    if not names:
        print(cli.describe_commands(root), end="")
        return
    if not _is_command(root, names):
        words = " ".join(names)
        if results := [each for each in (search_help(root, words), search_tasks(words)) if each]:
            print(*results, RECIPES_ADVICE, sep="\n\n")
            return
    root.command.main([*names, "--help"], prog_name="kvstore", standalone_mode=False)


def _is_command(root: click.Context, names: tuple[str, ...]) -> bool:
    command: click.Command | None = cli
    for name in names:
        if not isinstance(command, FlagsGroup):
            return False
        command = command.get_command(root, command.full_name(root, name))
    return command is not None
