"""``kvstore cp`` and ``mv``."""

from collections.abc import Callable
from typing import Any, Final

import click

import kvstore.types as t
from kvstore.cli.common.changing import (
    force_option,
    make_change,
    unmask_option,
)
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.escaping import escape_bytes, write_lines
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import counted, write_line
from kvstore.cli.common.output_json import encode_printable, named
from kvstore.cli.common.param_types import encoded, with_options
from kvstore.client import Client

_ROLLOUT_ADVICE: Final = "make the change in an export, and pass that to 'kvstore rollout'"


def _copy_parameters(function: Callable[..., Any]) -> Callable[..., Any]:
    options: list[Callable[..., Any]] = [
        click.argument("source_key", metavar="SOURCE"),
        click.argument("target_key", metavar="TARGET"),
        click.option("--prefix", is_flag=True, help="SOURCE and TARGET are folders of keys."),
        click.option(
            "--overwrite", is_flag=True, help="Replace keys that already exist, even secrets."
        ),
        unmask_option,
        force_option,
        message_option,
        dry_run_option,
    ]
    return with_options(function, options)


@click.command(cls=ClientCommand, forms=("simple", "json"))
@_copy_parameters
@client_command
def cp(client: Client, **options: Any) -> None:
    """Copy a key, or the keys under a prefix.

    All keys are written in one revision, with their types, but without their leases. A single key
    keeps its name if TARGET ends with a slash.
    """
    _copy(client, options, move=False)


@click.command(cls=ClientCommand, forms=("simple", "json"))
@_copy_parameters
@client_command
def mv(client: Client, **options: Any) -> None:
    """Rename a key, or the keys under a prefix.

    All keys move in one revision, with their types and leases. History, policies and permissions
    stay with the old names, but a folder's secret policies are also set on the new one. A single
    key keeps its name if TARGET ends with a slash.
    """
    _copy(client, options, move=True)


def _copy(client: Client, options: dict[str, Any], *, move: bool) -> None:
    source, target = encoded(options["source_key"]), encoded(options["target_key"])
    if not (source and target):
        raise click.UsageError("SOURCE and TARGET must not be empty")
    flags = {name: options[name] for name in ("dry_run", "force", "unmask")}
    copy = t.CopySource(
        target, is_folder=options["prefix"], move=move, overwrite=options["overwrite"]
    )
    request = t.ChangeRequest(source, copy=copy, **flags)
    response = make_change(client.transport, request, rollout_advice=_ROLLOUT_ADVICE)
    revision = None if request.dry_run else response.revision

    pairs = [(each.source, each.key) for each in response.changes if each.source]
    if current_options().write_out == "json":
        names = [named("source", old) | named("target", new) for old, new in pairs]
        write_line(encode_printable({"revision": revision, "keys": names}))
        return
    write_lines(*(f"{escape_bytes(old)} -> {escape_bytes(new)}" for old, new in pairs))
    summary = f"{counted(len(pairs), 'key')} {'moved' if move else 'copied'}"
    write_lines(f"{summary}, revision {revision}" if revision else f"dry run: {summary}")
