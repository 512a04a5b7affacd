"""Connection options for the second cluster of a command that copies between two."""

from collections.abc import Callable
from typing import Any

import click

from kvstore.cli.common import passwords
from kvstore.cli.common.global_options import current_options, open_client
from kvstore.cli.common.param_types import option_group
from kvstore.client import Client, Tls
from kvstore.errors import KvError


def remote_options[F: Callable[..., Any]](side: str) -> Callable[[F], F]:
    """Add the ``--SIDE-*`` options that ``connect_remote`` reads."""
    return option_group(
        click.option(f"--{side}-cacert", default="", metavar="FILE", help="Trusted CA bundle."),
        click.option(f"--{side}-cert", default="", metavar="FILE", help="Client certificate."),
        click.option(f"--{side}-key", default="", metavar="FILE", help=f"Key for --{side}-cert."),
        click.option(
            f"--{side}-insecure-transport",
            type=bool,
            default=True,
            metavar="",
            help="Use =false to default to https for endpoints without a scheme.",
        ),
        click.option(f"--{side}-user", metavar="NAME[:PASSWORD]", help="User on that cluster."),
        click.option(f"--{side}-password", help="Password for that user."),
    )


def connect_remote(side: str, endpoints: str, options: dict[str, Any]) -> Client:
    """Connect to the second cluster, removing its options from ``options``.

    Raises:
        click.UsageError: An endpoint is not a valid URL, or a TLS file is unusable.
    """
    ca_file, cert_file, key_file, insecure, user, password = (
        options.pop(f"{side}_{name}")
        for name in ("cacert", "cert", "key", "insecure_transport", "user", "password")
    )
    tls = Tls(ca_file=ca_file, cert_file=cert_file, key_file=key_file)
    settings: dict[str, Any] = {}
    if user:
        try:
            settings["user"], settings["password"] = passwords.parse_login(user, password)
        except click.UsageError as error:
            # KVSTORE_PASSWORD belongs to the cluster at --endpoints, and is never sent to another.
            raise click.UsageError(
                f"no password for --{side}-user: pass --{side}-password, or run this in a terminal"
            ) from error
    if tls != Tls() or not insecure:
        settings["tls"] = tls
    return open_client(endpoints, current_options().command_timeout, settings, prefix=f"--{side}-")


def describe_not_copied(source: Client, *, leases: bool) -> str:
    """List the data that cannot be copied from a running cluster, optionally including leases."""
    items = ["key history"]
    try:
        if leases and (count := len(source.lease_list().leases)):
            items.append(f"{count} leases (their keys are copied without them)")
        for kind, names in (
            ("users", source.user_list().users),
            ("roles", source.role_list().roles),
        ):
            if names:
                items.append(f"{len(names)} {kind}")
    except KvError as error:
        # Only root may list them.
        items.append(f"leases, users and roles, if there are any ({error.message})")
    return ", ".join(items)
