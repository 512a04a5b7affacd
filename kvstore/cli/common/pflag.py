"""Option parsing that follows Go's ``pflag`` and ``cobra``, as etcdctl users expect.

Options may appear before or after the command, and between its arguments. A boolean option takes a
value only after ``=`` (``--prefix=false``); any other option otherwise takes the next argument.
``-w=json`` means ``--write-out=json``. Nothing after ``--`` is an option.

Arguments are normalized before click parses them, so that click sees only one spelling.
"""

import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final
lazy import difflib

import click

from kvstore.cli.common.examples import CommandWithExample, example_section
from kvstore.cli.common.platforms import check_supported
from kvstore.tools.errors import ArgumentError, ToolError
lazy from kvstore.cli.common import suggestions
lazy from kvstore.cli.common.help_search import RECIPES_ADVICE, search_help

_BOOLEANS: Final = {"1": True, "0": False, "t": True, "f": False, "true": True, "false": False}
_TYPOGRAPHIC_DASHES: Final = ("–", "—")

SWITCHES: Final = frozenset(
    {
        *("--debug", "--hex", "--insecure-discovery"),
        *("--insecure-skip-tls-verify", "--insecure-transport"),
    }
)
"""The global options that take no value."""

_ARGUMENT_OPTIONS: Final = {"prefix": ("--prefix",), "location": ("--file", "-f")}
"""Arguments that are options in other commands, and so can be given either way."""

_LATER_COMMANDS: Final = frozenset({"explain", "deregister", "whoami", "login", "logout"})
"""These yield an abbreviation to the older command that had it: ``exp`` still means ``export``."""


class _ArgumentOption(click.Option):
    """An option that supplies the argument at a position."""

    def __init__(self, argument: click.Argument, position: int) -> None:
        metavar = argument.human_readable_name.strip("[]")
        super().__init__(
            [*_ARGUMENT_OPTIONS[str(argument.name)], f"{argument.name}_option"],
            metavar=metavar,
            expose_value=False,
            help=f"The same as the argument {metavar}.",
        )
        self.position = position


class FlagsCommand(CommandWithExample):
    """A command that parses its options like ``pflag``.

    Args:
        plain_after: After this many arguments, the rest belong to another program, including
            options.
        keep_separator: Keep ``--`` as an argument, for commands that interpret it.
    """

    def __init__(
        self, *args: Any, plain_after: int = 0, keep_separator: bool = False, **kwargs: Any
    ) -> None:
        super().__init__(*args, **kwargs)
        self.plain_after = plain_after
        self.keep_separator = keep_separator
        arguments = [param for param in self.params if isinstance(param, click.Argument)]
        self.params += [
            _ArgumentOption(argument, position)
            for position, argument in enumerate(arguments)
            if argument.name in _ARGUMENT_OPTIONS
        ]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Normalize the options, then let click parse them."""
        if ctx.resilient_parsing:
            return super().parse_args(ctx, args)  # Shell completion.
        try:
            return super().parse_args(ctx, self._normalize(options_of(self, ctx), list(args)))
        except click.UsageError as error:
            if ctx.parent is None:
                raise  # A line of input, as in a transaction.
            raise click.UsageError(_with_advice(error.format_message(), ctx), ctx) from error

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command, and report a tool's error like the command's own."""
        try:
            return super().invoke(ctx)
        except ArgumentError as error:
            raise click.UsageError(error.message, ctx) from error
        except ToolError as error:
            raise click.ClickException(error.message) from error

    def _normalize(self, options: Mapping[str, click.Option], args: list[str]) -> list[str]:
        normalized: list[str] = []
        positional: list[str] = []
        switches: dict[str, bool] = {}
        named: dict[int, str] = {}
        while args:
            text = args.pop(0)
            if text == "--":
                positional += [text, *args] if self.keep_separator else args
                break
            if text == "-" or not text.startswith("-"):
                _check_dash(text, options)
                positional.append(text)
                if len(positional) == self.plain_after:
                    positional += args[1:] if args[:1] == ["--"] else args
                    break
                continue
            for name, value in _pairs(text, options, args):
                option = options[name]
                long_name = max(option.opts, key=len)
                if isinstance(option, _ArgumentOption):
                    if named.setdefault(option.position, value) != value:
                        raise click.UsageError(f"{name} can be given only once")
                elif option.is_flag:
                    switches[long_name] = _boolean(name, value)
                elif is_switch(option):
                    normalized.append(f"{long_name}={_boolean(name, value)}")
                else:
                    normalized.append(f"{long_name}={value}")
        enabled = [name for name, is_on in switches.items() if is_on]
        return [*normalized, *enabled, "--", *_with_named(positional, named)]


class FlagsGroup(CommandWithExample, click.Group):
    """A group that accepts its commands' options before the command name.

    Args:
        switches: Its commands' options that take no value.
    """

    command_class = FlagsCommand
    group_class = type

    def __init__(self, *args: Any, switches: Sequence[str] = (), **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.switches = SWITCHES.union(switches, ["--dry-run"])

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Move leading options after the command name."""
        if ctx.resilient_parsing:
            return super().parse_args(ctx, args)
        own = options_of(self, ctx)
        own_args: list[str] = []
        leading: list[str] = []
        rest = list(args)
        while rest and rest[0].startswith("-") and rest[0] not in ("-", "--"):
            text = rest.pop(0)
            if text in own:
                own_args.append(text)
                continue
            leading.append(text)
            if rest and self.takes_next(text):
                leading.append(rest.pop(0))
        if own_args and not rest:
            # The group's own options, such as --help, need no command.
            return super().parse_args(ctx, own_args)
        if leading and not rest:
            raise click.UsageError("Missing command.", ctx)
        return super().parse_args(ctx, [*own_args, *rest[:1], *leading, *rest[1:]])

    def sections(self, ctx: click.Context) -> Mapping[str, Iterable[str]]:
        """Return the command names under each heading of the help."""
        return {"Commands": self.list_commands(ctx)}

    def summary(self, ctx: click.Context, name: str) -> str:
        """Return the summary of one of the group's commands."""
        command = self.get_command(ctx, name)
        assert command is not None, f"{name} is not in the group"
        return summary_of(command)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by section. Unlike click, wrap long summaries instead of truncating."""
        sections = self.sections(ctx)
        width = max(len(name) for names in sections.values() for name in names)
        for title, names in sections.items():
            rows = [(name.ljust(width), self.summary(ctx, name)) for name in names]
            with formatter.section(title):
                formatter.write_dl(rows)

    def takes_next(self, text: str) -> bool:
        """Check whether an option before the command takes the next argument as its value."""
        if "=" in text or text in self.switches:
            return False
        return text.startswith("--") or len(text) == 2

    def full_name(self, ctx: click.Context, typed: str) -> str:
        """Return the name of the command that a word abbreviates, or else the word."""
        matches = [name for name in self.list_commands(ctx) if name.startswith(typed)]
        matches = [name for name in matches if name not in _LATER_COMMANDS] or matches
        return matches[0] if len(matches) == 1 else typed

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find a command by its name or an unambiguous prefix."""
        args = [self.full_name(ctx, args[0]), *args[1:]]
        if not ctx.resilient_parsing:
            check_supported(ctx, args[0])
            if self.get_command(ctx, args[0]) is None:
                _suggest_command(ctx, args, self.list_commands(ctx))
        return super().resolve_command(ctx, args)


def _with_named(positional: list[str], named: Mapping[int, str]) -> list[str]:
    """Insert the arguments that were given as options. After a gap, click reports it missing."""
    arguments = list(positional)
    for position, value in sorted(named.items()):
        if position <= len(arguments):
            arguments.insert(position, value)
    return arguments


def _with_advice(message: str, ctx: click.Context) -> str:
    """Add the command's example to a usage error, and the command that may have been meant."""
    is_top_level = ctx.parent is ctx.find_root()
    advice = suggestions.related_command(ctx.info_name or "") if is_top_level else ""
    paragraphs = (message, example_section(ctx).rstrip(), advice)
    return "\n\n".join(filter(None, paragraphs))


def _suggest_command(ctx: click.Context, args: Sequence[str], names: Sequence[str]) -> None:
    """Reject an unknown command, and name the commands that may have been meant."""
    typed = args[0]
    message = f"No such command {typed!r}"
    if ctx.parent is None and (advice := suggestions.alternative_command(args)):
        ctx.fail(f"{message}: {advice}.")
    similar = [name for name in suggestions.synonyms_of(typed) if name in names]
    context = " ".join([ctx.command_path, *filter(str.isalpha, args[1:2])])
    # A word of the help is no typo, however much `cert` resembles `revert`.
    if not similar and (results := search_help(ctx, typed, prefer=context)):
        ctx.fail(f"{message}.\n\n{results}")
    if similar := similar or difflib.get_close_matches(typed, names):
        ctx.fail(f"{message}. Did you mean '{ctx.command_path} {similar[0]}'?")
    ctx.fail(f"{message}. Try other words with 'kvstore help WORDS'.\n{RECIPES_ADVICE}")


def suggest_option(name: str, options: Mapping[str, click.Option]) -> None:
    """Reject another program's option with advice, before ``-detailed`` is read as ``-d``."""
    if advice := suggestions.alternative_option(name, options):
        raise click.NoSuchOption(name, f"No such option: {name}; {advice}.")


def summary_of(command: click.Command) -> str:
    """Return the first sentence of a command's help, however long it is."""
    return command.get_short_help_str(sys.maxsize)


def options_of(command: click.Command, ctx: click.Context) -> dict[str, click.Option]:
    """Return a command's options by each of their spellings."""
    return {
        spelling: param
        for param in command.get_params(ctx)
        if isinstance(param, click.Option)
        for spelling in param.opts
    }


def is_switch(option: click.Option) -> bool:
    """Check whether an option can be given without a value."""
    return option.is_flag or option.type is click.BOOL


def _pairs(
    text: str, options: Mapping[str, click.Option], args: list[str]
) -> list[tuple[str, str]]:
    """Split one argument into options and values, taking missing values from ``args``."""
    name, equals, value = text.partition("=")
    if name not in options:
        suggest_option(name, options)
    if text.startswith("--"):
        option = _lookup(name, options)
        return [(name, value if equals else _value_of(name, option, args))]
    pairs: list[tuple[str, str]] = []
    letters = text[1:]
    while letters:
        name, letters = f"-{letters[0]}", letters[1:]
        option = _lookup(name, options)
        if letters and (letters[0] == "=" or not is_switch(option)):
            return [*pairs, (name, letters.removeprefix("="))]
        pairs.append((name, _value_of(name, option, args)))
    return pairs


def _check_dash(text: str, options: Mapping[str, click.Option]) -> None:
    """Reject an option whose two hyphens a word processor has turned into a dash.

    Otherwise ``del a —prefix`` would delete all keys from ``a`` up to ``—prefix``.
    """
    if text.startswith(_TYPOGRAPHIC_DASHES):
        name = f"--{text.lstrip('-–—').partition('=')[0]}"
        if name in options:
            raise click.UsageError(
                f"{text} begins with a typographic dash: write {name}, or put -- before it"
            )


def _lookup(name: str, options: Mapping[str, click.Option]) -> click.Option:
    option = options.get(name)
    if option is not None:
        return option
    message = f"No such option: {name}"
    if not name.startswith("--"):
        message += " (put -- before an argument that begins with -)"
    raise click.NoSuchOption(name, message, difflib.get_close_matches(name, options))


def _value_of(name: str, option: click.Option, args: list[str]) -> str:
    if option.is_flag:
        return "true"
    if option.type is click.BOOL:
        # Unlike etcdctl, which reads the `false` in `--insecure-transport false` as a key.
        return args.pop(0) if args[:1] in (["true"], ["false"]) else "true"
    # In `policy delete a/ --prefix --dry-run`, the last word is not a prefix.
    if not args or (isinstance(option, _ArgumentOption) and args[0].startswith("--")):
        raise click.BadOptionUsage(name, f"Option {name!r} requires an argument.")
    return args.pop(0)


def _boolean(name: str, value: str) -> bool:
    parsed = _BOOLEANS.get(value.lower())
    if parsed is None:
        raise click.UsageError(f"{name}: must be true or false, not {value!r}")
    return parsed
