"""``kvstore promote``: give one environment the configuration of another."""

import sys
from typing import Any

import click
from msgspec.structs import replace

from kvstore import types as t
from kvstore.cli.common.changing import unmask_option
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.param_types import encoded
from kvstore.cli.gitops.common import keys_only_option
from kvstore.cli.previewed import PreviewedChange
from kvstore.cli.rollout.options import rollout_options, wants_rollout
from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError
from kvstore.util.quoting import command


@click.command(cls=ClientCommand, forms=("simple", "json"))
@click.argument("source_prefix", metavar="SOURCE")
@click.argument("target_prefix", metavar="TARGET")
@click.option(
    "--allow-missing",
    metavar="NAME",
    multiple=True,
    help="A secret or own value of SOURCE that TARGET does not need. Can be repeated.",
)
@click.option("--yes", "-y", is_flag=True, help="Skip the confirmation prompt.")
@click.option(
    "--force", is_flag=True, help="Promote even if that breaks a reader or undoes an emergency fix."
)
@unmask_option
@click.option("--rollout", is_flag=True, help="Roll the change out in steps, as 'kvstore rollout'.")
@rollout_options
@message_option
@dry_run_option
@keys_only_option
@client_command
def promote(client: Client, source_prefix: str, target_prefix: str, **options: Any) -> int:
    """Give one environment the configuration of another.

    SOURCE and TARGET are two folders, or two services with definitions, which name their promoted
    layers. The changes are shown first. TARGET gets the keys of SOURCE with their types, and its
    other keys are deleted. Masked keys and emergency fixes stay as they are.

    The other layers, such as config/NAME-local/ and secrets/NAME/, are never copied. Nothing is
    written if TARGET would lack a value that SOURCE has in those.

    --steps, --bake, --timeout, --check, --no-health and --detach imply --rollout.
    """
    asks = not (options["yes"] or options["dry_run"] or wants_rollout())
    if asks and current_options().write_out == "json":
        raise click.UsageError("--write-out=json cannot prompt: pass --yes or --dry-run")
    missing = list(map(encoded, options["allow_missing"]))
    source = t.PromoteSource(encoded(source_prefix), allow_missing=missing)
    request = t.ChangeRequest(encoded(target_prefix), promote=source, unmask=options["unmask"])
    try:
        change = PreviewedChange(client, request, options)
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error) and "/" not in source_prefix + target_prefix:
            prefixes = command(f"config/{source_prefix}/", f"config/{target_prefix}/")
            error.hint = (
                "SOURCE and TARGET are folders, unless both have a definition; did you mean "
                f"'kvstore promote {prefixes}'?"
            )
        raise
    if asks and change.preview.changes and not sys.stdin.isatty():
        raise click.UsageError("cannot prompt without a terminal: pass --yes to promote")
    # Later edits of the source are not in the plan that was shown.
    shown = replace(source, revision=change.preview.base_revision)
    return change.make(replace(request, promote=shown), asks=asks)
