"""``--read`` and ``--write``, which give a new token or certificate a role of its own."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import click

from kvstore.changes.consequences import Reader
from kvstore.changes.consequences.coverage import grant_warnings
from kvstore.cli.common.consequences import print_warnings
from kvstore.cli.common.param_types import encoded
from kvstore.client import Client
from kvstore.client.lowlevel import run
from kvstore.types import Permission


def _prefixes(_context: object, _parameter: object, values: tuple[str, ...]) -> list[bytes]:
    if "" in values:
        raise click.BadParameter("an empty prefix would cover all keys; use --role for that")
    return list(map(encoded, values))


def access_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--read`` and ``--write``."""
    for name, verb in (("write", "reading and writing"), ("read", "reading")):
        function = click.option(
            f"--{name}",
            metavar="PREFIX",
            multiple=True,
            callback=_prefixes,
            help=f"Allow {verb} under this prefix, with a new role NAME. Repeat for more.",
        )(function)
    return function


def warn_about_grants(client: Client, permissions: Iterable[Permission], undo: str) -> None:
    """Warn about prefixes that cover other keys than they appear to, and say how to ``undo`` it."""
    reader = Reader.of(client.transport)
    if warnings := [it.text for each in permissions for it in run(grant_warnings(reader, each))]:
        print_warnings(
            [*warnings, f"to correct it, {undo}, and repeat this command with that prefix"]
        )


def warn_if_unenforced(client: Client) -> None:
    """Warn if the cluster does not check credentials."""
    if not client.auth_status().enabled:
        click.echo(
            "warning: authentication is off, so every client has full access; "
            "see 'kvstore auth enable --help'",
            err=True,
        )
