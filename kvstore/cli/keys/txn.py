"""``kvstore txn``: a transaction read from standard input.

The syntax is etcdctl's: three sections, each ended by an empty line::

    mod("key1") > "0"

    put key1 "overwritten"

    put key1 "created"
"""

import re
import sys
from functools import partial
from typing import BinaryIO, Final

import click

import kvstore.types as t
from kvstore.changes.checks.empty_layers import marked_layers
from kvstore.changes.client import run_change
from kvstore.cli.common.changing import (
    batch_change,
    force_deletion_option,
    make_change,
    unmask_option,
)
from kvstore.cli.common.dry_run import check_message, dry_run_option, preview_deletion
from kvstore.cli.common.escaping import escape_bytes, write_lines
from kvstore.cli.common.global_options import ClientCommand, client_command
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import show, write_line, write_pair
from kvstore.cli.common.pflag import FlagsCommand
from kvstore.cli.common.stdin import announce_input
from kvstore.cli.keys import kv
from kvstore.cli.keys.get import get, range_request
from kvstore.cli.keys.txn_parser import comparison, trimmed, words
from kvstore.cli.rollout.options import ROLLOUT_OPTIONS
from kvstore.client import Client
from kvstore.client.lowlevel import checked
from kvstore.util.text_encoding import decode_text

_RESULTS: Final = {
    "=": t.CompareResult.EQUAL,
    "!=": t.CompareResult.NOT_EQUAL,
    "<": t.CompareResult.LESS,
    ">": t.CompareResult.GREATER,
}
# Maps a target's name to the target and the field that holds its operand.
_TARGETS: Final = {
    "ver": (t.CompareTarget.VERSION, "version"),
    "version": (t.CompareTarget.VERSION, "version"),
    "c": (t.CompareTarget.CREATE, "create_revision"),
    "create": (t.CompareTarget.CREATE, "create_revision"),
    "m": (t.CompareTarget.MOD, "mod_revision"),
    "mod": (t.CompareTarget.MOD, "mod_revision"),
    "val": (t.CompareTarget.VALUE, "value"),
    "value": (t.CompareTarget.VALUE, "value"),
    "lease": (t.CompareTarget.LEASE, "lease"),
}
_PARAMETERS: Final = {
    "get": get.params,
    # A request in a transaction cannot start a rollout.
    "put": [each for each in kv.put.params if each.name not in (*ROLLOUT_OPTIONS, "dry_run")],
    "del": kv.delete.params,
}
_NUMBER: Final = re.compile(r"[+-]?[0-9]+")
_LEASE: Final = re.compile(r"[+-]?[0-9a-fA-F]+")
_INT64_MAX: Final = 2**63 - 1

EXAMPLE: Final = """\b
The input has three sections, each ended by an empty line: comparisons, requests
(get, put, del) to run if all comparisons hold, and requests to run otherwise:

\b
  create("lock") = "0"
  (empty line)
  put lock mine
  (empty line)
  get lock

\b
Compare version (ver), create (c), mod (m), value (val) or lease using =, !=, < or >."""


@click.command(cls=ClientCommand, epilog=EXAMPLE)
@click.option("-i", "--interactive", is_flag=True, help="Prompt for each section.")
@force_deletion_option
@unmask_option
@message_option
@dry_run_option
@client_command
def txn(
    client: Client, message: str, *, interactive: bool, force: bool, unmask: bool, dry_run: bool
) -> None:
    """Run an atomic transaction from standard input."""
    prompts = (
        "compares:",
        "success requests (get, put, del):",
        "failure requests (get, put, del):",
    )
    if not interactive:
        announce_input("the transaction")
    typed = b""
    for prompt in prompts:
        if interactive:
            print(prompt, flush=True)
        typed += _read_part(sys.stdin.buffer)
    if not typed:
        raise click.UsageError("standard input is empty: expected a transaction")
    compares, success, failure = parts_of(decode_text(typed, "standard input"))
    request = t.BatchRequest(
        [compare_of(line) for line in compares],
        [request_of(line) for line in success],
        [request_of(line) for line in failure],
    )
    change = partial(batch_change, request, force=force, unmask=unmask)
    preview = t.ChangeResponse()
    if any(each.request_range is None for each in (*request.success, *request.failure)):
        preview = make_change(client.transport, change(dry_run=True))
    if dry_run:
        _show_dry_run(client, request, message)
        return
    # Only the engine writes types and marks, but its batch has other limits than a transaction.
    if preview.hints or marked_layers(preview):
        response = run_change(client.transport, change()).result
        assert response is not None, "a batch has a result"
    else:
        with checked("", force=force or unmask):
            response = client.txn(request.compare, request.success, request.failure)
    show(response, lambda: _show(response))


def _show_dry_run(client: Client, request: t.TxnRequest, message: str) -> None:
    """Print the requests that would run, and the keys that they would delete."""
    for branch in (request.success, request.failure):
        # Check the permissions for each branch by nesting it in a branch that never runs.
        client.txn([], [], branch)
    response = client.txn(request.compare, [])
    branch = request.success if response.succeeded else request.failure
    puts = [one.request_put for one in branch if one.request_put is not None]
    check_message(client, [put.key for put in puts], message)
    lines = ["SUCCESS" if response.succeeded else "FAILURE"]
    lines += [f"would write {escape_bytes(put.key)}" for put in puts]
    show(response, lambda: write_lines(*lines))
    for one in branch:
        if one.request_delete_range is not None:
            preview_deletion(client, one.request_delete_range, message)


def _read_part(source: BinaryIO) -> bytes:
    """Read only up to the next empty line, because the writer may be waiting for the result.

    Undecoded UTF-16 has no empty line, so it is read to the end.
    """
    lines = []
    for line in source:
        lines.append(line)
        if not line.strip():
            break
    return b"".join(lines)


def parts_of(text: str) -> list[list[str]]:
    """Split the input into three sections of trimmed lines."""
    parts: list[list[str]] = [[]]
    # Classic Mac OS editors end lines with a bare carriage return.
    for line in map(trimmed, text.split("\n" if "\n" in text else "\r")):
        if line:
            parts[-1].append(line)
        elif len(parts) == 3:
            break
        else:
            parts.append([])
    return parts + [[]] * (3 - len(parts))


def compare_of(line: str) -> t.Compare:
    """Parse one comparison.

    Raises:
        click.UsageError: The line is invalid.
    """
    name, key, sign, operand = comparison(line)
    if name not in _TARGETS:
        raise click.UsageError(
            f"{name} is not a comparison target; expected {', '.join(_TARGETS)}: {line}"
        )
    if sign not in _RESULTS:
        raise click.UsageError(
            f"{sign} is not a comparison operator; expected one of {' '.join(_RESULTS)}: {line}"
        )
    target, field = _TARGETS[name]
    value = operand if target is t.CompareTarget.VALUE else _number(operand, target, line)
    compare = t.Compare(_RESULTS[sign], target, key)
    setattr(compare, field, value)
    return compare


def _number(operand: bytes, target: t.CompareTarget, line: str) -> int:
    pattern, base = (_LEASE, 16) if target is t.CompareTarget.LEASE else (_NUMBER, 10)
    text = operand.decode(errors="replace")
    number = int(text, base) if pattern.fullmatch(text) else _INT64_MAX + 1
    if not -_INT64_MAX - 1 <= number <= _INT64_MAX:
        raise click.UsageError(f"{text!r} is not a 64-bit integer: {line}")
    return number


def request_of(line: str) -> t.RequestOp:
    """Parse one request, written like the command of that name without global options.

    Raises:
        click.UsageError: The line is invalid.
    """
    name, *arguments = (word.decode("utf-8", "surrogateescape") for word in words(line) or [b""])
    parameters = _PARAMETERS.get(name)
    if parameters is None:
        raise click.UsageError(f"{name!r} is not get, put or del: {line}")
    try:
        options = FlagsCommand(name, params=parameters).make_context(name, arguments).params
        if options.get("message"):
            raise click.UsageError("a transaction has one message: use 'kvstore txn -m'")
        for flag in filter(options.get, ("force", "unmask")):
            raise click.UsageError(
                f"--{flag} applies to the whole transaction: use 'kvstore txn --{flag}'"
            )
        if options.get("secret"):
            raise click.UsageError("a transaction sets no policy: first run 'kvstore policy set'")
        if options.get("ttl"):
            raise click.UsageError("in a transaction, use --lease with 'kvstore lease grant'")
        if options.get("required"):
            raise click.UsageError('to require a key, add the comparison version("KEY") > "0"')
        if name == "put":
            return t.RequestOp(request_put=kv.put_request(options))
        if options.get("dry_run") or options.get("moment"):
            raise click.UsageError("--dry-run and --time are not supported in a transaction")
        if name == "del":
            return t.RequestOp(request_delete_range=kv.delete_request(options))
        return t.RequestOp(request_range=range_request(options))
    except click.ClickException as error:
        raise click.UsageError(f"{line}: {error.format_message()}") from error


def _show(response: t.TxnResponse) -> None:
    write_line(b"SUCCESS" if response.succeeded else b"FAILURE")
    for one in response.responses:
        write_line()
        if one.response_put is not None:
            kv.show_put(one.response_put)
        elif one.response_delete_range is not None:
            kv.show_delete(one.response_delete_range)
        elif one.response_range is not None:
            for pair in one.response_range.kvs:
                write_pair(pair)
