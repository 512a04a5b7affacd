"""The ``kvstore diff`` command."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import click

from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.param_types import reveal_option
from kvstore.cli.gitops.common import (
    keys_only_option,
    read_source,
    show_json,
    show_plan,
    source_options,
)
from kvstore.client import Client, Store
from kvstore.clientutil.hints import describe_error, print_error
from kvstore.clientutil.permissions import check_writable
from kvstore.clientutil.retry import print_status
from kvstore.errors import KvError, KvstoreError
from kvstore.gitops.plan import plan_for
from kvstore.gitops.validation import PolicyViolationError, check_plan

DIFFERENT: Final = 1
FAILED: Final = 2
"""The exit code for all errors, because 1 means that there is a difference."""


@click.command(cls=ClientCommand, forms=("simple", "json"))
@source_options
@click.option(
    "--prune",
    type=bool,
    default=True,
    metavar="",
    help="Use =false to ignore keys that exist only in the store, as apply does without --prune.",
)
@keys_only_option
@reveal_option
@client_command
def diff(client: Client, location: Path, *, prune: bool, keys_only: bool, **options: Any) -> int:
    """Compare a folder or file with the store.

    Exits with 0 if there are no differences, 1 if there are, and 2 on error. Keys that are not in
    DIR are shown as deleted, although apply deletes them only with --prune.
    """
    try:
        source = read_source(location, options)
        prune = prune and not source.is_prefix_inferred
        plan = plan_for(Store(client.transport), source, prune=prune)
    except KvstoreError as error:
        print_error(error)
        return FAILED
    try:
        check_writable(client.transport, [change.key for change in plan.changes])
        check_plan(Store(client.transport), plan)
    except (KvError, PolicyViolationError) as error:
        # Read-only users can still see the diff.
        print_status(f"not all of this can be applied: {describe_error(error)}")
    if current_options().write_out == "json":
        show_json(plan, keys_only=keys_only, reveal=options["reveal"])
    else:
        show_plan(plan, keys_only=keys_only, reveal=options["reveal"])
    for notice in plan.notices:
        print_status(notice)
    if plan.is_emptying:
        print_status("warning: there are no keys to apply; 'apply --yes --prune' rejects this plan")
    return DIFFERENT if plan.changes else 0
