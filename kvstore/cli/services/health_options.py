"""The health check options of the commands that register an instance."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeVar

import click

from kvstore.types.health_check import INTERVAL_SECONDS, TIMEOUT_SECONDS

T = TypeVar("T")

_OPTIONS: Final = (
    ("host", "HOST", "Host header of the health check.  [default: the checked address]"),
    ("port", "PORT", "Port of the health check.  [default: the port of --address]"),
    ("interval", "DURATION", f"Time between health checks.  [default: {INTERVAL_SECONDS:g}s]"),
    ("timeout", "DURATION", f"Timeout of a health check.  [default: {TIMEOUT_SECONDS:g}s]"),
)


def health_options(command: Callable[..., T]) -> Callable[..., T]:
    """Add the options, named like the arguments of ``Store.register``, which validates them."""
    for name, metavar, text in reversed(_OPTIONS):
        command = click.option(f"--health-{name}", metavar=metavar, help=text)(command)
    return command
