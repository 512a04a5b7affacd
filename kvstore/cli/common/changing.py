"""Makes a command's change through the engine, and prints the engine's notices."""

import sys
from typing import TYPE_CHECKING, Final

import click

import kvstore.types as t
from kvstore.changes.client import RejectedError, run_change
from kvstore.cli.common.escaping import write_lines

if TYPE_CHECKING:
    from kvstore.client.lowlevel import Transport

force_option: Final = click.option(
    "--force",
    is_flag=True,
    help="Write even if this breaks a reader, exposes a service, or does not fit the key's type.",
)
unmask_option: Final = click.option(
    "--unmask", is_flag=True, help="Let a secret get a key that no policy masks."
)
force_deletion_option: Final = click.option(
    "--force",
    is_flag=True,
    help="Continue even if this breaks a reader or exposes a service, or a prefix without a slash "
    "has neighbors.",
)


def make_change(
    transport: Transport, request: t.ChangeRequest, *, rollout_advice: str = ""
) -> t.ChangeResponse:
    """Make or preview a change. The notices go to standard error, also before a rejection."""
    try:
        response = run_change(transport, request, rollout_advice=rollout_advice)
    except RejectedError as error:
        write_lines(*map(str, error.response.notices), stream=sys.stderr)
        raise
    write_lines(*map(str, response.notices), stream=sys.stderr)
    return response


def batch_change(
    batch: t.BatchRequest, *, force: bool, unmask: bool = False, dry_run: bool = False
) -> t.ChangeRequest:
    """Return the change for writes that name their keys. The command itself requires --all."""
    return t.ChangeRequest(batch=batch, all_keys=True, force=force, unmask=unmask, dry_run=dry_run)
