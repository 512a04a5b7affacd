"""Option parsing that follows Go's ``pflag`` and ``cobra``, as etcdctl users expect.

Options may appear before or after the command, and between its arguments. A boolean option takes a
value only after ``=`` (``--prefix=false``); any other option otherwise takes the next argument.
``-w=json`` means ``--write-out=json``. Nothing after ``--`` is an option.

Arguments are normalized before click parses them, so that click sees only one spelling.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import click

from kvstore.cli.common.platforms import check_supported

_BOOLEANS: Final = {"1": True, "0": False, "t": True, "f": False, "true": True, "false": False}
_TYPOGRAPHIC_DASHES: Final = ("–", "—")

SWITCHES: Final = frozenset(
    {
        *("--debug", "--hex", "--insecure-discovery"),
        *("--insecure-skip-tls-verify", "--insecure-transport"),
    }
)
"""The global options that take no value."""

_SYNONYMS: Final = (
    ("put", "set", "add", "create"),
    ("list", "ls"),
    ("del", "delete", "remove", "revoke", "leave", "rm"),
)
"""Names that other programs use for the same action, with the most likely command first."""


class FlagsCommand(click.Command):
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

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Normalize the options, then let click parse them."""
        if ctx.resilient_parsing:
            return super().parse_args(ctx, args)  # Shell completion.
        return super().parse_args(ctx, self._normalize(options_of(self, ctx), list(args)))

    def _normalize(self, options: Mapping[str, click.Option], args: list[str]) -> list[str]:
        normalized: list[str] = []
        positional: list[str] = []
        switches: dict[str, bool] = {}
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
                if option.is_flag:
                    switches[long_name] = _boolean(name, value)
                elif is_switch(option):
                    normalized.append(f"{long_name}={_boolean(name, value)}")
                else:
                    normalized.append(f"{long_name}={value}")
        return [*normalized, *(name for name, on in switches.items() if on), "--", *positional]


class FlagsGroup(click.Group):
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
        if leading and not rest:
            raise click.UsageError("Missing command.", ctx)
        return super().parse_args(ctx, [*own_args, *rest[:1], *leading, *rest[1:]])

    def sections(self, ctx: click.Context) -> Mapping[str, Iterable[str]]:
        """Return the command names under each heading of the help."""
        return {"Commands": self.list_commands(ctx)}

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by section. Unlike click, wrap long summaries instead of truncating."""
        sections = self.sections(ctx)
        width = max(len(name) for names in sections.values() for name in names)
        for title, names in sections.items():
            rows = [
                (name.ljust(width), summary_of(command))
                for name in names
                if (command := self.get_command(ctx, name)) and not command.hidden
            ]
            with formatter.section(title):
                formatter.write_dl(rows)

    def takes_next(self, text: str) -> bool:
        """Check whether an option before the command takes the next argument as its value."""
        if "=" in text or text in self.switches:
            return False
        return text.startswith("--") or len(text) == 2

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find a command by its name or an unambiguous prefix."""
        names = self.list_commands(ctx)
        if args[0] not in names:
            matches = [name for name in names if name.startswith(args[0])]
            args = [*matches, *args[1:]] if len(matches) == 1 else args
        if not ctx.resilient_parsing:
            check_supported(ctx, args[0])
            if self.get_command(ctx, args[0]) is None and (name := _suggestion(args[0], names)):
                ctx.fail(f"No such command {args[0]!r}. Did you mean '{ctx.command_path} {name}'?")
        return super().resolve_command(ctx, args)


def _suggestion(typed: str, names: Sequence[str]) -> str:
    """Return the command with the same meaning as an unknown one, or a similar name, or ""."""
    import difflib  # Needed only for errors.

    synonyms = [name for group in _SYNONYMS if typed in group for name in group if name in names]
    return next(iter(synonyms or difflib.get_close_matches(typed, names)), "")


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
    if text.startswith("--"):
        name, equals, value = text.partition("=")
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
    import difflib  # Needed only for errors.

    message = f"No such option: {name}"
    if not name.startswith("--"):
        message += " (put -- before an argument that begins with -)"
    raise click.NoSuchOption(name, message, difflib.get_close_matches(name, options))


def _value_of(name: str, option: click.Option, args: list[str]) -> str:
    if option.is_flag:
        return "true"
    if option.type is click.BOOL:
        # For backward compatibility. etcdctl reads the `false` in `--insecure-transport false` as a
        # key.
        return args.pop(0) if args[:1] in (["true"], ["false"]) else "true"
    if not args:
        raise click.BadOptionUsage(name, f"Option {name!r} requires an argument.")
    return args.pop(0)


def _boolean(name: str, value: str) -> bool:
    parsed = _BOOLEANS.get(value.lower())
    if parsed is None:
        raise click.UsageError(f"{name}: must be true or false, not {value!r}")
    return parsed
