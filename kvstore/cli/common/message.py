"""The ``--message`` option of the commands that write keys."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any, TypeVar

import click

from kvstore.client import attributed

T = TypeVar("T")


def message_option(function: Callable[..., T]) -> Callable[..., T]:
    """Add ``-m``, whose text is sent with the command's writes.

    The command receives it too if it has a ``message`` parameter or ``**options``.
    """
    parameters = inspect.signature(function).parameters.values()
    is_passed = any(each.name == "message" or each.kind is each.VAR_KEYWORD for each in parameters)

    @functools.wraps(function)
    def command(*arguments: Any, message: str, **options: Any) -> T:
        if is_passed:
            options["message"] = message.strip()
        with attributed(message.strip()):
            return function(*arguments, **options)

    help_text = "The reason for the change, which 'kvstore history' shows."
    return click.option("--message", "-m", default="", help=help_text)(command)
