"""``kvstore revert``: undo one revision as a new one."""

from __future__ import annotations

import click

from kvstore.cli.common.consequences import warn_about
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.param_types import reveal_option
from kvstore.cli.gitops.common import keys_only_option, show_json, show_plan
from kvstore.client import Client
from kvstore.clientutil.consequences import KeyChanges
from kvstore.gitops.revert import plan_revert, write_revert


@click.command(cls=ClientCommand, forms=("simple", "json"))
@click.argument("revision", type=click.IntRange(1, 2**63 - 1))
@message_option
@dry_run_option
@keys_only_option
@reveal_option
@client_command
def revert(client: Client, revision: int, message: str, *, dry_run: bool, **display: bool) -> None:
    """Undo the changes of one revision.

    All keys that REVISION wrote or deleted get their previous values back, in one new revision.
    Nothing is written if any of them has changed since. 'kvstore history KEY' lists revisions.
    """
    inverse = plan_revert(client, revision)
    plan = inverse.plan
    plan.check_message(message)
    warn_about(client.transport, KeyChanges.of((each.key, each.value) for each in plan.changes))
    written = None if dry_run else write_revert(client, inverse)
    if current_options().write_out == "json":
        show_json(plan, **display, new_revision=written)
        return
    show_plan(plan, **display)
    print(f"dry run: {plan.counts()}" if dry_run else f"{plan.counts()}, revision {written}")
