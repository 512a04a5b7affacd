"""The ``kvstore upgrade`` commands."""

from __future__ import annotations

import click

from kvstore.cli.admin.maintenance import requiring_upgraded_member
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.output import show_lines
from kvstore.cli.common.rollback import confirm_raise
from kvstore.client import Client
from kvstore.errors import ErrorKind


@click.group(cls=ClientGroup)
def upgrade() -> None:
    """Finish an upgrade of the members."""


@upgrade.command()
@click.option("--yes", "-y", is_flag=True, help="Skip the confirmation prompt.")
@dry_run_option
@client_command
def finalize(client: Client, *, yes: bool, dry_run: bool) -> None:
    """Raise the cluster's state format, which makes an upgrade permanent.

    Until then, the previous version can be started again, and changes that need the new format are
    off. Every member and read replica must be running the new version.
    """
    with requiring_upgraded_member():
        response = client.upgrade()
    if response.obstacles:
        raise ErrorKind.UPGRADE_REQUIRED.detailed(", ".join(response.obstacles))
    before, after = response.state_format, response.newest_format
    if after <= before:
        show_lines(response, f"The cluster already uses the newest state format, {before}")
        return
    if not dry_run:
        confirm_raise(before, after, yes=yes)
        response = client.upgrade(finalize=True)
    raised, start = ("Would raise", "could") if dry_run else ("Raised", "can")
    show_lines(
        response,
        f"{raised} the state format from {before} to {after}",
        f"Versions without format {after} {start} no longer start, or restore later backups",
    )
