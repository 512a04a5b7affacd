"""The options that ``run`` and ``render`` share."""

import os
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any

import click
from click.core import ParameterSource

from kvstore.client.settings.layers import Layers, layer_prefix
from kvstore.documents.output import VARIABLE_FORMATS
from kvstore.documents.variable_names import SEPARATOR, SEPARATORS, with_separator
from kvstore.tools.programs.default_name import default_name
lazy from kvstore.client.settings.definitions import DefinedService


def feed_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options that choose the layers and name the instance."""
    command = click.option(
        "--no-report", is_flag=True, help="Do not report results or take part in rollouts."
    )(command)
    command = click.option(
        "--instance", metavar="NAME", help="Unique name in reports.  [default: HOST-PID]"
    )(command)
    command = click.option(
        "--host",
        metavar="NAME",
        help="Replaces {host} in the layers of --service.  [default: the host name]",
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
        metavar="PREFIX",
        callback=lambda _, __, given: [layer_prefix(os.fsencode(each)) for each in given],
        help="Prefix to read. Repeatable: later prefixes override earlier ones.  "
        "[default: the layers in the definition of --service]",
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


def separator_of(defined: DefinedService | None, format_name: str, separator: str) -> str:
    """Return ``--env-separator`` if it is given, or else the one in the service's definition."""
    source = click.get_current_context().get_parameter_source("env_separator")
    if defined is None or source is not ParameterSource.DEFAULT:
        return separator
    return defined.definition.separator_of(format_name) or separator


def check_host(host: str | None, *, uses_definition: bool) -> None:
    """Reject a ``--host`` that would have no effect."""
    if host is not None and not uses_definition:
        raise click.UsageError("--host applies to the layers of --service; omit it or --prefix")


def layers_of(
    prefixes: Sequence[bytes], optional: Sequence[str], defined: DefinedService | None = None
) -> Layers:
    """Combine ``--optional`` with ``--prefix``, or with a service's definition."""
    names = list(map(os.fsencode, optional))
    try:
        return (
            Layers.of(defined, names) if defined else Layers(prefixes, names, "--optional {word}")
        )
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--optional") from error


def instance_name(instance: str | None, *, no_report: bool) -> AbstractContextManager[str | None]:
    """Provide the name to report under, or None to send no reports."""
    if no_report:
        return nullcontext(None)
    return default_name() if instance is None else nullcontext(instance)
