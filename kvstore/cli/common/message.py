"""The ``--message`` and ``--emergency`` options of the commands that write keys."""

import functools
import inspect
from collections.abc import Callable
from typing import Any

import click

from kvstore.client import attributed


def message_option[T](function: Callable[..., T]) -> Callable[..., T]:
    """Add ``-m`` and ``--emergency``, which are sent with the command's writes.

    The command receives the message too if it has a ``message`` parameter or ``**options``.
    """
    parameters = inspect.signature(function).parameters.values()
    is_passed = any(each.name == "message" or each.kind is each.VAR_KEYWORD for each in parameters)

    @functools.wraps(function)
    def command(*arguments: Any, message: str, emergency: bool, **options: Any) -> T:
        if emergency and not message.strip():
            raise click.UsageError("--emergency requires --message, which history records")
        if is_passed:
            options["message"] = message.strip()
        with attributed(message.strip(), emergency=emergency):
            return function(*arguments, **options)

    help_text = "The reason for the change, which 'kvstore history' shows."
    emergency_help = "As root or an admin, bypass a required rollout or approval. Requires -m."
    with_emergency = click.option("--emergency", is_flag=True, help=emergency_help)(command)
    return click.option("--message", "-m", default="", help=help_text)(with_emergency)
