"""The warning before a command raises the state format, which ends the option to roll back."""

from __future__ import annotations

import sys
from typing import Final

import click

from kvstore.client import Client
from kvstore.client.lowlevel import run
from kvstore.errors import Code, KvError
from kvstore.types import UpgradeRequest, calls

COMMAND_FORMATS: Final = {
    **dict.fromkeys(("policy set", "token create", "issuer set", "rollout start"), 4),
    "token rotate": 5,
}
"""The state format that a command needs. Add a row for each command that can raise it."""

OPTION_FORMATS: Final = {
    **dict.fromkeys(("message", "replica"), 4),
    **dict.fromkeys(("require_rollout", "require_approval", "check_formats", "client_id"), 5),
    "min_bake": 6,
}
"""The state format that an option needs in any command, by parameter name."""

QUERY_SECONDS: Final = 1.5
"""Limits the delay of ordinary writes while a member is down, when the format cannot rise."""


def check_command(client: Client, ctx: click.Context) -> None:
    """Call ``confirm_raise`` if a command needs a newer state format than the cluster uses."""
    command = f"{ctx.parent.command.name if ctx.parent else ''} {ctx.command.name}"
    options = [number for name, number in OPTION_FORMATS.items() if ctx.params.get(name)]
    needed = max([COMMAND_FORMATS.get(command, 0), *options])
    if not needed or ctx.params.get("dry_run"):
        return
    seconds = None if command in COMMAND_FORMATS else QUERY_SECONDS
    try:
        formats = run(client.transport.invoke(calls.UPGRADE, UpgradeRequest(), seconds=seconds))
    except KvError as error:
        if error.code == Code.INVALID_ARGUMENT:
            raise  # A wrong password must not count as two failed logins.
        # etcd and early versions lack the call, and the command reports any other failure.
        return
    if formats.state_format < needed <= formats.newest_format:
        confirm_raise(formats.state_format, needed, yes=bool(ctx.params.get("yes")))


def confirm_raise(before: int, after: int, *, yes: bool) -> None:
    """Warn that the state format will rise, and ask first at a terminal, unless ``yes``.

    Raises:
        click.Abort: The user declined.
    """
    click.echo(
        f"warning: this raises the state format from {before} to {after}, which ends the option "
        "to roll back the upgrade",
        err=True,
    )
    if not yes and sys.stderr.isatty() and sys.stdin.isatty():
        click.confirm("Continue?", abort=True, err=True)
