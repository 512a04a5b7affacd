"""The ``kvstore token`` commands."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

import click

from kvstore.cli.common.consequences import warn_about
from kvstore.cli.common.dry_run import dry_run_option, preview_access_change
from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.output import show, show_lines, write_table
from kvstore.client import Client
from kvstore.errors import UnknownOutcomeError
from kvstore.types import TokenInfo, TokenRevokeRequest
from kvstore.util.durations import seconds_with_days

_FORMS: Final = ("simple", "json")
_HEADERS: Final = ("name", "roles", "created", "expires", "last used")


@click.group(cls=ClientGroup)
def token() -> None:
    """Manage tokens for services."""


@token.command(forms=_FORMS)
@click.argument("name")
@click.option(
    "--role", "roles", metavar="ROLE", multiple=True, required=True, help="A role. Repeat for more."
)
@click.option(
    "--expires", metavar="DURATION", help="Lifetime, such as 90d or 12h.  [default: none]"
)
@client_command
def create(client: Client, name: str, roles: tuple[str, ...], expires: str | None) -> None:
    """Create a token, and print it once.

    Use it as KVSTORE_TOKEN, as a Bearer token, or as the password of user NAME in an etcd client.
    """
    ttl = 0 if expires is None else seconds_with_days(expires) or -1
    if ttl < 0:
        message = f"{expires!r} is not a positive duration, such as 90d or 12h"
        raise click.BadParameter(message, param_hint="--expires")
    try:
        response = client.token_create(name, roles, ttl)
    except UnknownOutcomeError as error:
        error.hint = "if 'kvstore token list' shows the token, revoke it and create it again"
        raise
    show_lines(response, response.token)
    expiry = f"expires at {_time(response.expires_at)}" if ttl else "never expires"
    click.echo(f"Store this token now: it cannot be shown again. It {expiry}.", err=True)


@token.command("list", forms=_FORMS)
@client_command
def list_(client: Client) -> None:
    """List the tokens, with their approximate last use."""
    response = client.token_list()
    show(response, lambda: write_table(_HEADERS, map(_row, response.tokens)))


@token.command(forms=_FORMS)
@click.argument("name")
@dry_run_option
@client_command
def revoke(client: Client, name: str, *, dry_run: bool) -> None:
    """Delete a token, and end its logins and open streams."""
    request = TokenRevokeRequest(name)
    warn_about(client.transport, request)
    if dry_run:
        preview_access_change(client, request)
        return
    show_lines(client.token_revoke(name), f"Token {name} revoked")


def _row(info: TokenInfo) -> list[str]:
    expires = _time(info.expires_at) or "never"
    if 0 < info.expires_at <= datetime.now(UTC).timestamp():
        expires += " (expired)"
    last_used = _time(info.last_used_at) or "not seen"
    return [info.name, ", ".join(info.roles), _time(info.created_at), expires, last_used]


def _time(seconds: int) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%SZ}" if seconds else ""
