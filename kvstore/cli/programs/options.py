"""The options that ``run`` and ``render`` share."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from typing import Any, TypeVar

import click

from kvstore.client.settings.layers import layer_prefix
from kvstore.shared.runtime.first_process import started_pid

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


def instance_name(instance: str | None, *, no_report: bool) -> str | None:
    """Return the name to report under, or None to send no reports."""
    if no_report:
        return None
    return f"{socket.gethostname()[:100]}-{started_pid()}" if instance is None else instance
