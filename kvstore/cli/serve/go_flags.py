"""Go-style flags, where ``-name n1`` means ``--name n1``."""

from collections.abc import Sequence
from typing import Final

import click

from kvstore.cli.common.examples import CommandWithExample
from kvstore.cli.common.pflag import options_of, suggest_option

_SHORT_MAX: Final = 1
_DASHES: Final = ("\u2013", "\u2014")
"""The dashes that word processors and web pages substitute for two hyphens."""


class GoFlagsCommand(CommandWithExample):
    """A command whose long options may have a single dash, so that etcd's unit files work."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Give each option two dashes, leaving values that begin with a dash unchanged."""
        with_value = {
            *option.opts
            for option in self.params
            if isinstance(option, click.Option) and not _may_stand_alone(option)
        }
        try:
            return super().parse_args(ctx, _doubled(args, with_value))
        except click.NoSuchOption as error:
            suggest_option(error.option_name, options_of(self, ctx))
            raise


def _may_stand_alone(option: click.Option) -> bool:
    return option.is_flag or option.flag_value == "true"


def _doubled(args: Sequence[str], with_value: set[str]) -> list[str]:
    normalized: list[str] = []
    rest = iter(args)
    for word in rest:
        if word.startswith(_DASHES):
            raise click.UsageError(f"{word} begins with a typographic dash: type -- instead")
        name = word.lstrip("-")
        if word.startswith("-") and len(name) > _SHORT_MAX:
            word = f"--{name}"
        normalized.append(word)
        if word == "--":
            break
        if word in with_value:
            normalized += [value for value in [next(rest, None)] if value is not None]
    return normalized + list(rest)
