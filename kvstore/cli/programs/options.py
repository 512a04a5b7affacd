"""The options that ``run`` and ``render`` share."""

import os
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any

import click

from kvstore.client.settings.layers import Layers, layer_prefix
from kvstore.documents.output import VARIABLE_FORMATS
from kvstore.documents.variable_names import SEPARATOR, SEPARATORS, with_separator
from kvstore.tools.programs.default_name import default_name


def feed_options[F: Callable[..., Any]](command: F, *, requires_prefix: bool = True) -> F:
    """Add ``--prefix``, ``--optional``, ``--instance`` and ``--no-report`` to a command."""
    command = click.option(
        "--no-report", is_flag=True, help="Do not report results or take part in rollouts."
    )(command)
    command = click.option(
        "--instance", metavar="NAME", help="Unique name in reports.  [default: HOST-PID]"
    )(command)
    command = click.option(
        "--optional",
        multiple=True,
        metavar="PREFIX",
        help="A --prefix that may have no keys, such as a host's own. Repeatable.",
    )(command)
    return click.option(
        "--prefix",
        "prefixes",
        multiple=True,
        required=requires_prefix,
        metavar="PREFIX",
        callback=lambda _, __, given: [layer_prefix(os.fsencode(each)) for each in given],
        help="Prefix to read. Repeatable: later prefixes override earlier ones.",
    )(command)


def separator_option[F: Callable[..., Any]](command: F) -> F:
    """Add ``--env-separator`` to a command."""
    return click.option(
        "--env-separator",
        type=click.Choice(SEPARATORS),
        default=SEPARATOR,
        show_default=True,
        help="Separator of the levels in a variable's name. With __, db/host and db:host become "
        "DB__HOST, which pydantic-settings and .NET read as a nested setting. A list stays one "
        "JSON value; for .NET, use a file in the format dotnet.",
    )(command)


def separated_format(format_name: str, separator: str) -> str:
    """Combine a file's format with ``--env-separator``, which only variables have."""
    if separator != SEPARATOR and format_name not in VARIABLE_FORMATS:
        raise click.UsageError(
            "--env-separator applies only to variables; omit it, or use the format env or dotenv"
        )
    return with_separator(format_name, separator)


def layers_of(prefixes: Sequence[bytes], optional: Sequence[str]) -> Layers:
    """Combine ``--prefix`` and ``--optional``."""
    try:
        return Layers(prefixes, list(map(os.fsencode, optional)), "--optional {word}")
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--optional") from error


def instance_name(instance: str | None, *, no_report: bool) -> AbstractContextManager[str | None]:
    """Provide the name to report under, or None to send no reports."""
    if no_report:
        return nullcontext(None)
    return default_name() if instance is None else nullcontext(instance)
