"""The warning before a command raises the state format, which ends the option to roll back."""

from __future__ import annotations

import sys
from typing import Final

import click
from click.core import ParameterSource

from kvstore.client import Client
from kvstore.client.lowlevel import is_unknown_call, run
from kvstore.errors import KvError
from kvstore.types import UpgradeRequest, calls

COMMAND_FORMATS: Final = {
    **dict.fromkeys(("policy set", "token create", "issuer set", "rollout start"), 4),
    **dict.fromkeys(("policy update", "policy delete", "token revoke", "issuer delete"), 4),
    "token rotate": 5,
}
"""The state format that a command needs. Add a row for each command that can raise it."""

OPTION_FORMATS: Final = {
    **dict.fromkeys(("message", "replica"), 4),
    **dict.fromkeys(("require_rollout", "require_approval", "check_formats", "client_id"), 5),
    "min_bake": 6,
}
"""The state format that an option needs in any command, by parameter name."""

ROLLOUT_OPTIONS: Final = (
    "rollout",
    "steps",
    "bake",
    "timeout",
    "check",
    "no_health",
    "ignore",
    "require_traffic",
    "detach",
)
"""The options that turn a write into a rollout, by parameter name."""

QUERY_SECONDS_MIN: Final = 6.0
"""The query waits up to four seconds for a member that is down, which must not fail a command."""


def check_command(client: Client, ctx: click.Context) -> None:
    """Call ``confirm_raise`` if a command needs a newer state format than the cluster uses.

    Raises:
        KvError: The format is unknown, so the command could raise it without a warning.
    """
    needed = _needed_format(ctx)
    if not needed or ctx.params.get("dry_run"):
        return
    seconds = max(client.transport.timeout_seconds, QUERY_SECONDS_MIN)
    try:
        formats = run(client.transport.invoke(calls.UPGRADE, UpgradeRequest(), seconds=seconds))
    except KvError as error:
        if is_unknown_call(error):
            return  # etcd and versions before 0.3.0 do not report a format.
        raise
    if formats.state_format < needed <= formats.newest_format:
        confirm_raise(formats.state_format, needed, yes=bool(ctx.params.get("yes")))


def has_rollout_option(ctx: click.Context) -> bool:
    """Return whether the command line has one of ``ROLLOUT_OPTIONS``."""
    return ParameterSource.COMMANDLINE in map(ctx.get_parameter_source, ROLLOUT_OPTIONS)


def _needed_format(ctx: click.Context) -> int:
    command = f"{ctx.parent.command.name if ctx.parent else ''} {ctx.command.name}"
    if "rollout" in ctx.params and has_rollout_option(ctx):
        command = "rollout start"
    options = [number for name, number in OPTION_FORMATS.items() if ctx.params.get(name)]
    return max([COMMAND_FORMATS.get(command, 0), *options])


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
