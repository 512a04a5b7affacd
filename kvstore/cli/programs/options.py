"""The options that ``run`` and ``render`` share."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any, TypeVar

import click

from kvstore.client.settings.layers import layer_prefix
from kvstore.documents.output import VARIABLE_FORMATS
from kvstore.documents.variable_names import SEPARATOR, SEPARATORS, with_separator
from kvstore.tools.programs.default_name import default_name

F = TypeVar("F", bound=Callable[..., Any])


def feed_options(command: F, *, requires_prefix: bool = True) -> F:
    """Add ``--prefix``, ``--instance`` and ``--no-report`` to a command."""
    command = click.option(
        "--no-report", is_flag=True, help="Do not report results or take part in rollouts."
    )(command)
    command = click.option(
        "--instance", metavar="NAME", help="Unique name in reports.  [default: HOST-PID]"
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


def separator_option(command: F) -> F:
    """Add ``--env-separator`` to a command."""
    return click.option(
        "--env-separator",
        type=click.Choice(SEPARATORS),
        default=SEPARATOR,
        show_default=True,
        help="Separator of the levels in a variable's name. With __, db/host becomes DB__HOST, "
        "as .NET and pydantic-settings expect.",
    )(command)


def separated_format(format_name: str, separator: str) -> str:
    """Combine a file's format with ``--env-separator``, which only variables have."""
    if separator != SEPARATOR and format_name not in VARIABLE_FORMATS:
        raise click.UsageError(
            "--env-separator applies only to variables; omit it, or use the format env or dotenv"
        )
    return with_separator(format_name, separator)


def instance_name(instance: str | None, *, no_report: bool) -> AbstractContextManager[str | None]:
    """Provide the name to report under, or None to send no reports."""
    if no_report:
        return nullcontext(None)
    return default_name() if instance is None else nullcontext(instance)
