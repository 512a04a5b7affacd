"""``kvstore get``, which starts quickly because it imports nothing that writes need."""

import sys
from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any

import click

import kvstore.types as t
from kvstore.cli.common.global_options import (
    ClientCommand,
    client_command,
    current_options,
)
from kvstore.cli.common.output import is_interactive, show, write_line, write_pair
from kvstore.cli.common.param_types import encoded, key_range, range_options
from kvstore.cli.common.time_options import revision_at, time_option
from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.util.quoting import escape_bytes
lazy from kvstore.cli.common.consequences import warn_about_rollouts
lazy from kvstore.cli.keys.hints import explain_no_match
lazy from kvstore.cli.keys.retained import read_retained


def _revisions(function: Callable[..., None]) -> Callable[..., None]:
    for name, verb in (("create", "created"), ("mod", "last modified")):
        for bound, side in (("max", "or earlier"), ("min", "or later")):
            function = click.option(
                f"--{bound}-{name}-rev",
                type=int,
                default=0,
                metavar="REVISION",
                help=f"Only keys that were {verb} at this revision {side}.",
            )(function)
    return function


@click.command(cls=ClientCommand)
@click.argument("key")
@click.argument("range_end", required=False)
@range_options
@click.option("--rev", "revision", type=int, default=0, help="Read as of this revision.")
@time_option
@click.option("--limit", type=int, default=0, help="Maximum number of keys (0 for all).")
@click.option(
    "--order",
    type=click.Choice(["", "ascend", "descend"], case_sensitive=False),
    default="",
    help="Sort order.",
)
@click.option(
    "--sort-by",
    type=click.Choice(["", "key", "version", "create", "modify", "value"], case_sensitive=False),
    default="",
    help="Sort field.",
)
@click.option(
    "--consistency",
    type=click.Choice(["l", "s"]),
    default="l",
    show_default=True,
    help="l for linearizable, s for serializable (the member's local state).",
)
@_revisions
@click.option("--keys-only", is_flag=True, help="Print only the keys.")
@click.option("--count-only", is_flag=True, help="Print only the number of keys.")
@click.option("--print-value-only", is_flag=True, help="Print only the values.")
@click.option("--required", is_flag=True, help="Fail with exit code 1 if the key is missing.")
@click.option(
    "--stream", is_flag=True, hidden=True, help="Ignored, for compatibility with etcdctl."
)
@client_command
def get(client: Client, *, moment: datetime | None, **options: Any) -> None:
    """Read KEY, or the keys from KEY up to RANGE_END."""
    if options["keys_only"] and options["print_value_only"]:
        raise click.UsageError("--keys-only and --print-value-only are mutually exclusive")
    if options["print_value_only"] and current_options().write_out != "simple":
        raise click.UsageError("--print-value-only requires --write-out=simple")
    request = range_request(options)
    response = _read(client, request, moment)
    # The count ignores the revision filters.
    if options["required"] and not (response.count if request.count_only else response.kvs):
        name = escape_bytes(encoded(options["key"]))
        problem = f"no key matches {name}" if request.range_end else f"key {name} not found"
        raise click.ClickException(problem)

    def simple() -> None:
        if request.count_only:
            write_line(str(response.count).encode())
            return
        for pair in response.kvs:
            write_pair(pair, keys=not options["print_value_only"], values=not request.keys_only)

    show(response, simple)
    if response.more and is_interactive():
        sys.stdout.flush()
        print("more keys match; raise --limit to see them", file=sys.stderr)
    if not response.count and not (request.revision or moment) and is_interactive():
        explain_no_match(client, "get", request.key, request.range_end)
    # A serializable read must work without a leader, which the check needs.
    is_past = request.revision or moment
    if is_interactive() and not (is_past or request.serializable or options["range_end"]):
        warn_about_rollouts(client.transport, encoded(options["key"]))


def _read(client: Client, request: t.RangeRequest, moment: datetime | None) -> t.RangeResponse:
    try:
        request.revision = revision_at(client, request.revision, moment)
    except KvError as error:
        if moment is None or not ErrorKind.COMPACTED.matches(error):
            raise
        return read_retained(client, request, moment, error)
    return client.call(calls.RANGE, request)


def range_request(options: Mapping[str, Any]) -> t.RangeRequest:
    """Build a range request from the options.

    Raises:
        click.UsageError: The options conflict.
    """
    if options["keys_only"] and options["count_only"]:
        raise click.UsageError("--keys-only and --count-only are mutually exclusive")
    for name in ("create", "mod"):
        if 0 < options[f"max_{name}_rev"] < options[f"min_{name}_rev"]:
            raise click.UsageError(f"--min-{name}-rev is greater than --max-{name}-rev")
    start, end = selected_range(options)
    target = {"": "KEY", "modify": "MOD"}.get(options["sort_by"], options["sort_by"].upper())
    return t.RangeRequest(
        start,
        end,
        options["limit"],
        options["revision"],
        t.SortOrder[options["order"].upper() or "NONE"],
        t.SortTarget[target],
        serializable=options["consistency"] == "s",
        keys_only=options["keys_only"],
        count_only=options["count_only"],
        min_mod_revision=options["min_mod_rev"],
        max_mod_revision=options["max_mod_rev"],
        min_create_revision=options["min_create_rev"],
        max_create_revision=options["max_create_rev"],
    )


def selected_range(options: Mapping[str, Any]) -> tuple[bytes, bytes]:
    """Return the ``key`` and ``range_end`` that a command's options select."""
    return key_range(
        options["key"], options["range_end"], prefix=options["prefix"], from_key=options["from_key"]
    )
