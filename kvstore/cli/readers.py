"""``kvstore readers``: the clients and instances that read the keys under a prefix."""

import os
from collections.abc import Iterator
from typing import Final

import click
import msgspec

from kvstore import types as t
from kvstore.cli.common.consequences import print_warnings
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.output import note_skipped, write_line, write_table
from kvstore.client import Client
from kvstore.shared.runtime.json_log import timestamp
from kvstore.types import calls
from kvstore.util.quoting import counted, escape_text

_COLUMNS: Final = ("user", "address", "layers", "format", "last read", "revision", "instance")


@click.command(cls=ClientCommand, forms=("simple", "json"))
@click.argument("prefix", default="")
@click.option(
    "--forget",
    metavar="ADDRESS",
    multiple=True,
    help="Forget the readers of PREFIX at this address, until they read again.",
)
@client_command
def readers(client: Client, prefix: str, forget: tuple[str, ...]) -> None:
    """Show who reads the configuration under PREFIX.

    The list has the running instances, such as those of 'kvstore run', and the clients that have
    read /v1/config.
    """
    if forget:
        _forget(client, os.fsencode(prefix), list(forget))
        return
    listing = client.call(calls.CONFIG_READERS, t.ConfigReadersRequest(os.fsencode(prefix)))
    status = client.call(calls.ROLLOUT_STATUS, t.RolloutStatusRequest(os.fsencode(prefix)))
    since = timestamp(listing.complete_since) if listing.complete_since else None
    note_skipped(listing.skipped)
    print_warnings(
        [f"the list lacks the readers of {escape_text(each)}" for each in listing.missing_members]
    )
    if current_options().write_out == "json":
        fields = {
            "complete_since": since,
            "missing_members": listing.missing_members,
            "readers": list(map(_to_object, listing.readers)),
            "instances": [instance.described() for instance in status.instances],
        }
        write_line(msgspec.json.encode(fields))
        return
    if rows := list(_rows(listing.readers, status.instances)):
        write_table(_COLUMNS, rows)
    else:
        print("no readers")
    if since:
        print(f"complete since {since}")


def _forget(client: Client, prefix: bytes, addresses: list[str]) -> None:
    count = client.call(calls.FORGET_READERS, t.ForgetReadersRequest(prefix, addresses)).forgotten
    if current_options().write_out == "json":
        write_line(msgspec.json.encode({"forgotten": count}))
    else:
        print(f"forgot {counted(count, 'reader')}")


def _rows(
    clients: list[t.ConfigReader], instances: list[t.InstanceReport]
) -> Iterator[tuple[str, ...]]:
    """Yield a row for each instance, and for each client that is not one of them."""
    # An instance that polls /v1/config is a client too, and may name no format in its reports.
    by_identity = {
        (each.user, each.address, name, *each.prefixes): each
        for each in clients
        for name in (each.format, "")
    }
    shown: set[int] = set()
    for each in instances:
        client = by_identity.get((each.user, each.address, each.format, *each.prefixes))
        shown.add(id(client))
        state = f" (rejected revision {each.revision})" if each.error else ""
        yield (
            *_cells(client or each),
            _last_read(client) if client else "running",
            str(each.applied_revision or ("none" if each.error else "starting")),
            each.name + state,
        )
    for client in clients:
        if id(client) not in shown:
            yield (*_cells(client), _last_read(client), str(client.revision or "unknown"), "")


def _cells(reader: t.ConfigReader | t.InstanceReport) -> tuple[str, ...]:
    layers = " + ".join(prefix.decode(errors="replace") for prefix in reader.prefixes)
    return reader.user, reader.address, layers, reader.format


def _last_read(client: t.ConfigReader) -> str:
    time = timestamp(client.time) if client.time else "unknown"
    return f"{time} (failed)" if client.failed else time


def _to_object(reader: t.ConfigReader) -> dict[str, object]:
    """Convert a reader to the REST API's fields."""
    fields = msgspec.structs.asdict(reader)
    fields["prefixes"] = [prefix.decode() for prefix in reader.prefixes]
    for name in (
        "time",
        "is_instance",
        "service",
        "optional",
        "env_separator",
        "is_layout",
        "keep_case",
        "expand",
    ):
        del fields[name]
    fields["last_read"] = timestamp(reader.time) if reader.time else None
    return fields
