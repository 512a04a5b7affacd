"""``kvstore put`` and ``del``. ``kvstore txn`` parses its requests with these options."""

import os
import sys
from collections.abc import Mapping
from functools import partial
from typing import Any

import click

import kvstore.types as t
from kvstore.changes.client import run_change
from kvstore.cli.common.changing import (
    batch_change,
    force_deletion_option,
    force_option,
    make_change,
    unmask_option,
)
from kvstore.cli.common.dry_run import dry_run_option, preview_deletion
from kvstore.cli.common.escaping import escape_text, write_lines
from kvstore.cli.common.global_options import (
    ClientCommand,
    TtlType,
    client_command,
)
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import is_interactive, show, write_line, write_pair
from kvstore.cli.common.param_types import LEASE_ID, encoded, range_options
from kvstore.cli.rollout.options import optional_rollout
from kvstore.client import Client, prefix_end
from kvstore.client.lowlevel import is_unknown_call, run
from kvstore.client.neighbors import SAMPLE_KEYS
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.prefixes import check_all_keys
lazy from kvstore.changes.permissions import describe_range
lazy from kvstore.changes.policies import Policies
lazy from kvstore.changes.unmasked import describe_neighbors, masking_advice
lazy from kvstore.cli.common.stdin import announce_input
lazy from kvstore.cli.keys.get import selected_range
lazy from kvstore.cli.keys.hints import explain_leading_slash, explain_no_match
lazy from kvstore.cli.rollout.single_key import roll_out_key
lazy from kvstore.client import Store
lazy from kvstore.tools.expiring_put import put_with_ttl


@click.command(cls=ClientCommand)
@click.argument("key")
@click.argument("value", required=False)
@click.option("--lease", type=LEASE_ID, default=0, help="Lease to attach the key to (hexadecimal).")
@click.option(
    "--ttl",
    type=TtlType(minimum=1),
    help="Expire the key after this time, such as 30s. Repeat the command to renew it.",
)
@click.option("--prev-kv", is_flag=True, help="Print the previous value.")
@click.option("--ignore-value", is_flag=True, help="Keep the value, change only the lease.")
@click.option("--ignore-lease", is_flag=True, help="Keep the lease, change only the value.")
@click.option("--secret", is_flag=True, help="First give KEY a policy that masks its value.")
@force_option
@unmask_option
@message_option
@optional_rollout
@client_command
def put(client: Client, **options: Any) -> None:
    """Store VALUE under KEY.

    Without VALUE, or with -, the value is read from standard input. Put -- before a VALUE that
    starts with a dash.
    """
    if options["rollout"]:
        _roll_out_put(client, options)
        return
    if options["ttl"] and (options["lease"] or options["ignore_lease"]):
        raise click.UsageError("--ttl creates a lease: omit --lease and --ignore-lease")
    content = None if options["ignore_value"] else _read_value(options["value"])
    value = options["value"] or ""
    is_file = value.startswith("@") and is_interactive() and os.path.isfile(value[1:])
    if is_file and not options["force"]:
        # Consul and curl read @FILE. etcdctl stores the text.
        raise click.UsageError(
            f"this would store the text {value!r}; to store the file, use "
            "'kvstore put KEY < FILE', or --force if the text is intended"
        )
    request = put_request(options, content)
    if options["secret"]:
        _make_secret(client, request.key, force=options["force"])

    def write(request: t.PutRequest) -> t.PutResponse:
        batch = t.BatchRequest(success=[t.RequestOp(request_put=request)])
        change = batch_change(batch, force=options["force"], unmask=options["unmask"])
        response = _only_result(make_change(client.transport, change)).response_put
        assert response is not None
        return response

    if options["ttl"]:
        response = put_with_ttl(client, request, options["ttl"], write)
    else:
        response = write(request)
    show(response, lambda: show_put(response))
    if is_interactive():
        explain_leading_slash(client, request.key)


def _roll_out_put(client: Client, options: Mapping[str, Any]) -> None:
    if options["ttl"]:
        raise click.UsageError("a rollout cannot write a key that expires: omit --ttl")
    if options["lease"] or options["ignore_value"] or options["prev_kv"]:
        raise click.UsageError("a rollout cannot be used with --lease, --ignore-value or --prev-kv")
    key, value = encoded(options["key"]), _read_value(options["value"])
    if options["secret"] and options["dry_run"]:
        raise click.UsageError("a dry run sets no policy: omit --secret")
    if options["secret"]:
        _make_secret(client, key, force=options["force"])
    roll_out_key(client, options, key, Store(client.transport).get(key), value)


def _make_secret(client: Client, key: bytes, *, force: bool) -> None:
    """Give a key a secret policy, unless one masks it already.

    Raises:
        KvError: The key is empty, or the caller may not set policies.
        click.ClickException: The policy would cover other stored keys, and is not forced.
    """
    if not key:
        # The policy of an empty prefix covers all keys.
        raise ErrorKind.EMPTY_KEY.error()
    policies = run(Policies.read(client.transport.invoke, key))
    if policies.is_secret(key):
        return
    try:
        request = t.RangeRequest(key, prefix_end(key), SAMPLE_KEYS, keys_only=True)
        covered = [] if force else [each.key for each in client.call(calls.RANGE, request).kvs]
        if neighbors := describe_neighbors(key, covered, policies.is_secret):
            raise click.ClickException(
                f"{neighbors}. Nothing was written; choose a name that no other key starts with, "
                "or pass --force if that is intended"
            )
        warnings = client.policy_set(
            t.Policy(key, secret=True), force=force, may_be_empty=True
        ).warnings
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            error.hint = f"nothing was written; {masking_advice(key)}"
        elif is_unknown_call(error):
            error.hint = "nothing was written; this server has no policies, so omit --secret"
        raise
    write_lines(*(f"warning: {escape_text(each)}" for each in warnings), stream=sys.stderr)


def _read_value(argument: str | None) -> bytes:
    """Return the VALUE argument, or else standard input.

    Raises:
        click.UsageError: There is neither, as when an unquoted variable is unset.
    """
    if argument is not None and argument != "-":
        return encoded(argument)
    announce_input("the value")
    value = sys.stdin.buffer.read()
    if not value and argument is None:
        raise click.UsageError(
            "no VALUE, and standard input is empty; to store an empty value, pass '' as VALUE"
        )
    return value


def put_request(options: Mapping[str, Any], content: bytes | None = None) -> t.PutRequest:
    """Build a put request from the options. ``content`` replaces VALUE.

    Raises:
        click.UsageError: The value is missing, or conflicts with --ignore-value.
    """
    value = options["value"]
    if options["ignore_value"] and value is not None:
        raise click.UsageError("--ignore-value keeps the value: omit VALUE")
    if content is None:
        if value is None and not options["ignore_value"]:
            raise click.UsageError("a put in a transaction requires a value")
        content = encoded(value or "")
    return t.PutRequest(
        encoded(options["key"]),
        content,
        options["lease"],
        prev_kv=options["prev_kv"],
        ignore_value=options["ignore_value"],
        ignore_lease=options["ignore_lease"],
    )


def show_put(response: t.PutResponse) -> None:
    """Print a put response."""
    write_line(b"OK")
    if response.prev_kv is not None:
        write_pair(response.prev_kv)


@click.command("del", cls=ClientCommand)
@click.argument("key", required=False)
@click.argument("range_end", required=False)
@range_options
@click.option("--all", "all_keys", is_flag=True, help="Delete all keys. Omit KEY.")
@click.option("--range", "is_range", is_flag=True, help="Delete up to RANGE_END without asking.")
@click.option("--prev-kv", is_flag=True, help="Print the deleted keys and values.")
@force_deletion_option
@message_option
@dry_run_option
@client_command
def delete(client: Client, *, dry_run: bool, **options: Any) -> None:
    """Delete KEY, or the keys from KEY up to RANGE_END."""
    request = delete_request(options)
    batch = t.BatchRequest(success=[t.RequestOp(request_delete_range=request)])
    change = partial(batch_change, batch, force=options["force"])
    if dry_run:
        make_change(client.transport, change(dry_run=True))
        preview_deletion(client, request, options["message"])
        return
    if options["range_end"] and not options["is_range"] and is_interactive():
        # The notices must come before the question, and only once.
        make_change(client.transport, change(dry_run=True))
        _confirm_range(request)
        done = run_change(client.transport, change())
    else:
        done = make_change(client.transport, change())
    response = _only_result(done).response_delete_range
    assert response is not None
    show(response, lambda: show_delete(response))
    if not response.deleted and is_interactive():
        explain_no_match(client, "del", request.key, request.range_end)


def _confirm_range(request: t.DeleteRangeRequest) -> None:
    """Ask before deleting a range, because its two arguments may have been meant as two keys."""
    keys = describe_range(request.key, request.range_end)
    if not sys.stdin.isatty():
        raise click.UsageError(f"two arguments are a range; to delete {keys}, pass --range")
    if not click.confirm(f"two arguments are a range: delete {keys}?", err=True):
        raise click.ClickException("nothing was deleted; to delete two keys, run 'del' for each")


def _only_result(response: t.ChangeResponse) -> t.ResponseOp:
    assert response.result is not None, "a batch has a result"
    return response.result.responses[0]


def delete_request(options: Mapping[str, Any]) -> t.DeleteRangeRequest:
    """Build a delete request from the options.

    Raises:
        click.UsageError: The options select no key, or all keys without --all.
    """
    key, all_keys = options["key"], options["all_keys"]
    if key is None and not all_keys:
        raise click.UsageError("missing argument KEY")
    if all_keys or options["prefix"] or options["from_key"]:
        try:
            check_all_keys(encoded(key or ""), all_keys=all_keys, spelling="--all")
        except KvError as error:
            raise click.UsageError(error.message) from None
    if all_keys:
        options = {**options, "key": "", "prefix": not options["from_key"]}
    return t.DeleteRangeRequest(*selected_range(options), options["prev_kv"])


def show_delete(response: t.DeleteRangeResponse) -> None:
    """Print a delete response."""
    write_line(str(response.deleted).encode())
    for pair in response.prev_kvs:
        write_pair(pair)
