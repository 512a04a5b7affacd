"""``kvstore undo``: undo the last change under a prefix."""

import sys
from typing import Any

import click
from msgspec.structs import replace

from kvstore import types as t
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.param_types import encoded
from kvstore.cli.gitops.common import keys_only_option
from kvstore.cli.previewed import PreviewedChange
from kvstore.cli.rollout.options import rollout_options
from kvstore.client import Client
from kvstore.tools.gitops.past import requiring_prefix_history


@click.command(cls=ClientCommand, forms=("simple", "json"))
@click.argument("prefix")
@click.option("--yes", "-y", is_flag=True, help="Skip the confirmation prompt at a terminal.")
@click.option("--force", is_flag=True, help="Undo the change even if that breaks a reader.")
@click.option("--rollout", is_flag=True, help="Roll the change out in steps, as 'kvstore rollout'.")
@rollout_options
@message_option
@dry_run_option
@keys_only_option
@client_command
def undo(client: Client, prefix: str, **options: Any) -> int:
    """Undo the last change under PREFIX.

    PREFIX is a folder, or one key. The keys of its last revision get their previous values back,
    in a new revision, so a second undo restores the change. To go further back, use
    'kvstore revert --prefix PREFIX --to TIME'.

    Nothing is written if that revision also changed other keys, if it changed a secret that has
    its own policy below PREFIX, or if a rollout is in progress.

    --steps, --bake, --timeout, --check, --no-health and --detach imply --rollout.
    """
    request = t.ChangeRequest(encoded(prefix), revert=t.RevertSource(last=True))
    with requiring_prefix_history():
        change = PreviewedChange(client, request, options)
    # Someone else may change the prefix after the plan was shown.
    shown = t.RevertSource(undo=change.preview.undone_revision)
    is_interactive = sys.stdin.isatty() and current_options().write_out != "json"
    return change.make(replace(request, revert=shown), asks=is_interactive and not options["yes"])
