"""The options that ``run`` and ``render`` share."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any, TypeVar

import click

from kvstore.client.settings.layers import layer_prefix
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


def instance_name(instance: str | None, *, no_report: bool) -> AbstractContextManager[str | None]:
    """Provide the name to report under, or None to send no reports."""
    if no_report:
        return nullcontext(None)
    return default_name() if instance is None else nullcontext(instance)
