"""``kvstore readers``: the clients and instances that read the keys under a prefix."""

import os

import click
import msgspec

from kvstore import types as t
from kvstore.cli.common.consequences import print_warnings
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.output import note_skipped, write_line, write_table
from kvstore.cli.rollout.output import write_instances
from kvstore.client import Client
from kvstore.shared.runtime.json_log import timestamp
from kvstore.types import calls
from kvstore.util.quoting import counted, escape_text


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

    The members remember the clients that have read /v1/config. The instances that report their
    revision are listed below them.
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
    if listing.readers:
        headers = ("user", "address", "layers", "format", "last read", "revision")
        write_table(headers, map(_row, listing.readers))
    else:
        print("no readers")
    if since:
        print(f"complete since {since}")
    print()
    write_instances(status)


def _forget(client: Client, prefix: bytes, addresses: list[str]) -> None:
    count = client.call(calls.FORGET_READERS, t.ForgetReadersRequest(prefix, addresses)).forgotten
    if current_options().write_out == "json":
        write_line(msgspec.json.encode({"forgotten": count}))
    else:
        print(f"forgot {counted(count, 'reader')}")


def _row(reader: t.ConfigReader) -> tuple[str, ...]:
    return (
        reader.user,
        reader.address,
        " + ".join(prefix.decode() for prefix in reader.prefixes),
        reader.format,
        (timestamp(reader.time) if reader.time else "unknown")
        + (" (failed)" if reader.failed else ""),
        str(reader.revision or "unknown"),
    )


def _to_object(reader: t.ConfigReader) -> dict[str, object]:
    """Convert a reader to the REST API's fields."""
    fields = msgspec.structs.asdict(reader)
    fields["prefixes"] = [prefix.decode() for prefix in reader.prefixes]
    del fields["time"], fields["is_instance"]
    fields["last_read"] = timestamp(reader.time) if reader.time else None
    return fields
