"""``--read`` and ``--write``, which give a new token or certificate a role of its own."""

from collections.abc import Callable
from typing import Any

import click

from kvstore.cli.common.param_types import encoded
from kvstore.client import Client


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
            help=f"Allow {verb} in this folder, with a new role NAME. Repeat for more.",
        )(function)
    return function


def warn_if_unenforced(client: Client) -> None:
    """Warn if the cluster does not check credentials."""
    if not client.auth_status().enabled:
        click.echo(
            "warning: authentication is off, so every client has full access; "
            "see 'kvstore auth enable --help'",
            err=True,
        )
