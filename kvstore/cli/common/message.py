"""The ``--message`` option of the commands that write keys."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, TypeVar

import click

from kvstore.client import attributed

T = TypeVar("T")


def message_option(function: Callable[..., T]) -> Callable[..., T]:
    """Add ``-m``, whose text is passed as ``message`` and sent with the command's writes."""

    @functools.wraps(function)
    def command(*arguments: Any, message: str, **options: Any) -> T:
        with attributed(message.strip()):
            return function(*arguments, message=message.strip(), **options)

    help_text = "The reason for the change, which 'kvstore history' shows."
    return click.option("--message", "-m", default="", help=help_text)(command)
