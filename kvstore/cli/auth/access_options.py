"""The options that give a new token or certificate a role of its own."""

from collections.abc import Callable, Sequence
from typing import Any

import click

from kvstore.changes.grants import Grants
from kvstore.changes.permissions import describe_permission
from kvstore.cli.common.param_types import encoded
from kvstore.client import Client


def _prefixes(_context: object, _parameter: object, values: tuple[str, ...]) -> list[bytes]:
    if "" in values:
        raise click.BadParameter("an empty prefix would cover all keys; use --role for that")
    return list(map(encoded, values))


def access_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--service``, ``--host``, ``--read`` and ``--write``."""
    for name, verb in (("write", "reading and writing"), ("read", "reading")):
        function = click.option(
            f"--{name}",
            metavar="PREFIX",
            multiple=True,
            callback=_prefixes,
            help=f"Allow {verb} in this folder, with a new role NAME. Repeat for more.",
        )(function)
    function = click.option(
        "--host",
        "hosts",
        metavar="NAME",
        multiple=True,
        help="With --service, allow reading this machine's {host} layers. Repeat for more.",
    )(function)
    return click.option(
        "--service",
        "services",
        metavar="SERVICE",
        multiple=True,
        help="Allow reading this service's definition and layers, and registering its instances.",
    )(function)


def check_hosts(services: Sequence[str], hosts: Sequence[str]) -> None:
    """Reject a ``--host`` that would have no effect."""
    if hosts and not services:
        raise click.UsageError("--host applies to the layers of a service; add --service")


def print_grants(grants: Grants) -> None:
    """List a new credential's permissions on standard error, which does not hold its secret."""
    lines = [f"  {describe_permission(each)}" for each in grants.permissions()]
    click.echo("\n".join(["Granted:", *lines]), err=True)


def warn_if_unenforced(client: Client) -> None:
    """Warn if the cluster does not check credentials."""
    if not client.auth_status().enabled:
        click.echo(
            "warning: authentication is off, so every client has full access; "
            "see 'kvstore auth enable --help'",
            err=True,
        )
