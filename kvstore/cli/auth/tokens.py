"""The ``kvstore token`` commands."""

from datetime import UTC, datetime
from typing import Final

import click

from kvstore.changes.grants import Grants
from kvstore.changes.permissions import describe_permission
from kvstore.cli.auth.access_options import (
    access_options,
    check_hosts,
    print_grants,
    warn_if_unenforced,
)
from kvstore.cli.common.dry_run import dry_run_option, review_access_change
from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.output import show, show_lines, write_table
from kvstore.client import Client
from kvstore.errors import UnknownOutcomeError
from kvstore.shared.timestamps import format_utc
from kvstore.tools.service_role import create_token, with_services
from kvstore.types import TOKEN_OVERLAP_SECONDS, TokenInfo, TokenRevokeRequest
from kvstore.util.durations import whole_seconds

_FORMS: Final = ("simple", "json")
_HEADERS: Final = ("name", "roles", "created", "expires", "last used", "old secret")


def _overlap_seconds(text: str) -> int:
    seconds = whole_seconds(f"{text}s" if text.isdecimal() else text)
    if seconds is None or seconds < 0:
        raise click.BadParameter(f"{text!r} is not a duration, such as 7d, 1h or 0")
    return seconds


@click.group(cls=ClientGroup)
def token() -> None:
    """Manage tokens for services."""


@token.command(forms=_FORMS)
@click.argument("name")
@access_options
@click.option(
    "--role", "roles", metavar="ROLE", multiple=True, help="An existing role. Repeat for more."
)
@click.option(
    "--expires", metavar="DURATION", help="Lifetime, such as 90d or 12h.  [default: none]"
)
@client_command
def create(
    client: Client,
    name: str,
    roles: tuple[str, ...],
    read: list[bytes],
    write: list[bytes],
    expires: str | None,
    *,
    services: tuple[str, ...],
    hosts: tuple[str, ...],
) -> None:
    """Create a token, and print it once.

    Use it as KVSTORE_TOKEN, as a Bearer token, or as the password of user NAME in an etcd client.
    A team's token has the team's prefix, as in shop.ci, and no --role.
    """
    grants, ttl = Grants(roles, read, write), _ttl(expires)
    check_hosts(services, hosts)
    if not (any(grants) or services):
        raise click.UsageError("give the token access with --service, --read, --write or --role")
    grants = with_services(client, grants, services, hosts)
    warn_if_unenforced(client)
    try:
        response = create_token(client, name, grants, ttl)
    except UnknownOutcomeError as error:
        error.hint = "if 'kvstore token list' shows the token, revoke it and create it again"
        raise
    show_lines(response, response.token)
    if services:
        print_grants(grants)
    _advise(response.expires_at)


@token.command(forms=_FORMS)
@click.argument("name")
@click.option(
    "--overlap",
    type=_overlap_seconds,
    metavar="DURATION",
    default=f"{TOKEN_OVERLAP_SECONDS // 3600}h",
    show_default=True,
    help="How long the old secret keeps working. 0 ends it immediately.",
)
@click.option(
    "--expires", metavar="DURATION", help="The new secret's lifetime.  [default: the old one's]"
)
@client_command
def rotate(client: Client, name: str, overlap: int, expires: str | None) -> None:
    """Give a token a new secret, and print it once. Its name and roles stay."""
    try:
        response = client.token_rotate(name, overlap, _ttl(expires))
    except UnknownOutcomeError as error:
        error.hint = "the overlap may have begun; rotate the token again to get a secret"
        raise
    show_lines(response, response.token)
    _advise(response.expires_at)
    end = _time(response.overlap_ends_at)
    click.echo(f"The old secret {f'works until {end}' if end else 'no longer works'}.", err=True)


@token.command("list", forms=_FORMS)
@client_command
def list_(client: Client) -> None:
    """List the tokens, with their approximate last use."""
    response = client.token_list()
    show(response, lambda: write_table(_HEADERS, map(_row, response.tokens)))
    if response.skipped:
        click.echo("this lists only the tokens that your team created", err=True)


@token.command(forms=_FORMS)
@click.argument("name")
@dry_run_option
@client_command
def revoke(client: Client, name: str, *, dry_run: bool) -> None:
    """Delete a token, and end its logins and open streams."""
    review_access_change(client, TokenRevokeRequest(name), dry_run=dry_run)
    if not dry_run:
        show_lines(client.token_revoke(name), f"Token {name} revoked")


def _ttl(expires: str | None) -> int:
    ttl = 0 if expires is None else whole_seconds(expires) or -1
    if ttl < 0:
        message = f"{expires!r} is not a positive duration, such as 90d or 12h"
        raise click.BadParameter(message, param_hint="--expires")
    return ttl


def _advise(expires_at: int) -> None:
    expiry = f"expires at {_time(expires_at)}" if expires_at else "never expires"
    click.echo(f"Store this token now: it cannot be shown again. It {expiry}.", err=True)


def _row(info: TokenInfo) -> list[str]:
    expires = _time(info.expires_at) or "never"
    now = datetime.now(UTC).timestamp()
    if 0 < info.expires_at <= now:
        expires += " (expired)"
    last_used = _time(info.last_used_at) or "not seen"
    old = ""
    if info.overlap_ends_at > now:
        old_use = _time(info.old_last_used_at)
        old = f"until {_time(info.overlap_ends_at)}, "
        old += f"last used {old_use}" if old_use else "not seen"
    access = ", ".join(info.roles or map(describe_permission, info.permissions))
    return [info.name, access, _time(info.created_at), expires, last_used, old]


def _time(seconds: int) -> str:
    return format_utc(seconds) if seconds else ""
