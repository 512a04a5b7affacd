"""Completion candidates at the cursor: commands, options, and names from the store."""

from collections.abc import Sequence
from typing import Final, NamedTuple

import click

from kvstore.cli.common.global_options import OPTIONS, ClientCommand, GlobalOptions, shared_values
from kvstore.cli.common.param_types import LEASE_ID
from kvstore.cli.common.pflag import FlagsCommand, FlagsGroup, is_switch, options_of, summary_of
from kvstore.cli.completion import store_lookup as names
from kvstore.cli.completion.store_lookup import Name, Source

_NAMES: Final[dict[str, Source]] = {
    "user": names.users,
    "role": names.roles,
    "service": names.services,
}
"""The source for the NAME argument, by command group."""
_ARGUMENTS: Final[dict[str, Source]] = {
    "member": names.members,
    "key": names.keys,
    "range_end": names.keys,
    "source_key": names.keys,
    "target_key": names.keys,
    "prefix": names.keys,
    "against": names.keys,
    "prefix_option": names.keys,
    "prefixes": names.keys,
    "words": names.keys,
    "role": names.roles,
    "instance": names.instances,
}
_FILES: Final = ("FILE", "DIR")
DESCRIBED_MAX: Final = 15
"""The maximum number of commands to describe, since each is imported. Subgroups have fewer."""
_COMMAND: Final = "command"
"""The name of the argument that holds an external command."""


class Cursor(NamedTuple):
    """The cursor's position in a command line.

    Attributes:
        command: The command named so far.
        group: The name of its group.
        arguments: The arguments before the cursor.
        shared: The global options given so far, one word each.
        option: The option whose value is at the cursor, if any.
        has_separator: Whether the cursor is after ``--`` or another program's name.
    """

    command: click.Command
    group: str
    arguments: Sequence[str]
    shared: Sequence[str]
    option: click.Option | None = None
    has_separator: bool = False


class Choices(NamedTuple):
    """The candidates at the cursor. If ``files`` is set, the shell completes file names."""

    names: Sequence[Name] = ()
    files: bool = False


def locate_cursor(root: click.Group, words: Sequence[str]) -> Cursor:
    """Parse a command line up to the cursor.

    Args:
        root: The top-level command.
        words: The words before the cursor, without the program name.

    Raises:
        click.UsageError: The line names an unknown command.
    """
    command: click.Command = root
    context = click.Context(root, info_name=root.name)
    group = ""
    leading: list[str] = []
    rest = list(words)
    while isinstance(command, FlagsGroup):
        while rest and rest[0].startswith("-") and rest[0] not in ("-", "--"):
            leading.append(rest.pop(0))
            if rest and command.takes_next(leading[-1]):
                leading.append(rest.pop(0))
        if not rest:
            break
        group = command.name or ""
        subcommand = command.resolve_command(context, [rest.pop(0)])[1]
        assert subcommand is not None, "an unknown command raises"
        command = subcommand
        context = click.Context(command, parent=context, info_name=command.name)
    return _among_arguments(command, context, group, [*leading, *rest])


def _among_arguments(
    command: click.Command, context: click.Context, group: str, words: list[str]
) -> Cursor:
    options = options_of(command, context)
    if isinstance(command, click.Group):
        options |= {name: option for option in OPTIONS for name in option.opts}
    plain_after = command.plain_after if isinstance(command, FlagsCommand) else 0
    arguments: list[str] = []
    shared: list[str] = []
    while words:
        word = words.pop(0)
        if word == "--":
            return Cursor(command, group, [*arguments, *words], shared, has_separator=True)
        if word == "-" or not word.startswith("-"):
            arguments.append(word)
            if len(arguments) == plain_after:
                return Cursor(command, group, [*arguments, *words], shared, has_separator=True)
            continue
        size = len(word.partition("=")[0]) if word.startswith("--") else 2
        name, value = word[:size], word[size:].removeprefix("=")
        option = options.get(name)
        if option is None:
            continue
        if len(word) == size and not is_switch(option):
            if not words:
                return Cursor(command, group, arguments, shared, option)
            value = words.pop(0)
        if option.name in GlobalOptions._fields and isinstance(
            command, ClientCommand | click.Group
        ):
            default = "true" if is_switch(option) else ""
            shared.append(f"{max(option.opts, key=len)}={value or default}")
    return Cursor(command, group, arguments, shared)


def choices(cursor: Cursor, prefix: str, *, with_descriptions: bool) -> Choices:
    """Return the candidates at a cursor position.

    Args:
        cursor: The cursor's position.
        prefix: The part of the word typed so far.
        with_descriptions: Include descriptions, unless there are many candidates.
    """
    if cursor.option is not None:
        return _values(cursor, cursor.option, prefix)
    command = cursor.command
    if cursor.has_separator and isinstance(command, FlagsCommand) and command.keep_separator:
        return Choices(files=True)  # Another program's arguments.
    context = click.Context(command)
    if prefix.startswith("-") and not cursor.has_separator:
        options = options_of(cursor.command, context)
        name, equals, value = prefix.partition("=")
        if not equals:
            return Choices(_matching(_options(options), prefix))
        if name not in options:
            return Choices()
        candidates = _values(cursor, options[name], value)
        return candidates._replace(
            names=[each._replace(text=f"{name}={each.text}") for each in candidates.names]
        )
    if isinstance(command, click.Group):
        return Choices(_commands(command, context, prefix, with_descriptions=with_descriptions))
    position = len(cursor.arguments)
    for parameter in cursor.command.params:
        if isinstance(parameter, click.Argument):
            if position < parameter.nargs or parameter.nargs < 0:
                return _values(cursor, parameter, prefix)
            position -= parameter.nargs
    return Choices()


def _matching(candidates: Sequence[Name], prefix: str) -> Sequence[Name]:
    return [name for name in candidates if name.text.startswith(prefix)]


def _options(options: dict[str, click.Option]) -> Sequence[Name]:
    return [
        Name(name, option.help or "")
        for name, option in options.items()
        if name.startswith("--") and not option.hidden
    ]


def _commands(
    group: click.Group, context: click.Context, prefix: str, *, with_descriptions: bool
) -> Sequence[Name]:
    candidates = [name for name in group.list_commands(context) if name.startswith(prefix)]
    if not with_descriptions or len(candidates) > DESCRIBED_MAX:
        return [Name(name) for name in candidates]
    commands = [group.get_command(context, name) for name in candidates]
    return [
        Name(name, summary_of(command) if command is not None else "")
        for name, command in zip(candidates, commands, strict=True)
    ]


def _values(cursor: Cursor, parameter: click.Parameter, prefix: str) -> Choices:
    if parameter.name == "write_out" and isinstance(cursor.command, ClientCommand):
        return Choices(_matching([Name(form) for form in cursor.command.forms], prefix))
    if isinstance(parameter.type, click.Choice):
        candidates = [Name(str(choice)) for choice in parameter.type.choices if choice]
        return Choices(_matching(candidates, prefix))
    metavar = parameter.metavar or ""
    if isinstance(parameter.type, click.Path) or parameter.name == _COMMAND or metavar in _FILES:
        return Choices(files=True)
    source = _source(cursor, parameter)
    if source is None:
        return Choices()
    return Choices(names.names(source, _shared(cursor), prefix, cursor.arguments))


def _source(cursor: Cursor, parameter: click.Parameter) -> Source | None:
    if parameter.type is LEASE_ID:
        return names.leases
    if parameter.name == "name":
        return _NAMES.get(cursor.group)
    return _ARGUMENTS.get(parameter.name or "")


def _shared(cursor: Cursor) -> GlobalOptions:
    """Return the global options from the command line and the environment."""
    return shared_values(ClientCommand("kvstore").make_context("kvstore", [*cursor.shared]).params)
