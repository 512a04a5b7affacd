"""``kvstore gateway consumer``: create and list consumers, and manage their API keys."""

import secrets
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Final

import click
import msgspec

from kvstore.cli.common.global_options import ClientGroup, client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import write_line, write_table
from kvstore.cli.common.param_types import option_group
from kvstore.cli.common.passwords import new_password
from kvstore.cli.common.text_type import Text
from kvstore.cli.gateway.config import SIMPLE, wait_option, wait_until_applied
from kvstore.cli.gateway.permissions import read_document, read_prefixes, writing
from kvstore.client import Client, ConflictError, Item, Store
from kvstore.errors import ConfigError
from kvstore.routes.callers.api_keys import RANDOM_BYTES, hash_of_key, new_key
from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.callers.passwords import hash_of_password
from kvstore.routes.parsing.consumer_editor import (
    ListedKey,
    list_keys,
    new_consumer,
    with_key,
    without_key,
)
from kvstore.tools.common.terminal import print_escaped
from kvstore.types.prefixes import CONSUMERS_TEXT
from kvstore.util.quoting import command
from kvstore.util.text_encoding import decode_stored

_EXPIRES_HELP: Final = "Expiration date of the key, such as 2027-12-31.  [default: never]"
_key_options: Final = option_group(
    click.option("--expires", type=Text(), default="", metavar="DAY", help=_EXPIRES_HELP),
    click.option("--note", type=Text(), default="", help="Description of the key."),
)
_HEADERS: Final = ("consumer", "groups", "key ID", "note", "added", "expires")


class _ListedConsumer(msgspec.Struct):
    name: str
    groups: tuple[str, ...]
    keys: list[ListedKey]


@click.group(cls=ClientGroup)
def consumer() -> None:
    """Manage consumers, the gateway's authenticated clients.

    Use 'kvstore gateway get consumers/NAME' to print a consumer and 'kvstore gateway delete' to
    remove it.
    """


@consumer.command("add", forms=SIMPLE)
@click.argument("name")
@click.option(
    "--group", "groups", type=Text(), multiple=True, help="Add it to this group. Repeatable."
)
@click.option(
    "--password-stdin",
    is_flag=True,
    help="Read a password from the first line of standard input instead of creating a key.",
)
@_key_options
@wait_option
@message_option
@client_command
def add(
    client: Client,
    name: str,
    groups: tuple[str, ...],
    note: str,
    expires: str,
    *,
    password_stdin: bool,
    wait: bool,
) -> int:
    """Add a consumer and print its API key.

    The key is not stored and cannot be shown again. Clients send it in the X-API-Key header.
    """
    if password_stdin:
        key = ""
        hashed = hash_of_password(new_password(name, from_stdin=True))
        document = new_consumer(groups, hashed)
    else:
        key = new_key(secrets.token_bytes(RANDOM_BYTES))
        document = with_key(
            new_consumer(groups), hash_of_key(key), datetime.now(UTC), note, expires
        )
    store = Store(client.transport)
    try:
        revision = _write(store, name, document, 0)
    except ConflictError as error:
        raise click.ClickException(
            f"consumer {name} already exists; "
            f"run 'kvstore gateway consumer add-key {command(name)}' to add "
            "a key"
        ) from error
    return _print_key(store, name, revision, key, wait=wait)


@consumer.command("add-key", forms=SIMPLE)
@click.argument("name")
@_key_options
@wait_option
@message_option
@client_command
def add_key(client: Client, name: str, note: str, expires: str, *, wait: bool) -> int:
    """Add an API key to a consumer; existing keys stay valid."""
    store = Store(client.transport)
    key = new_key(secrets.token_bytes(RANDOM_BYTES))
    revision = _edit(
        store, name, lambda text: with_key(text, hash_of_key(key), datetime.now(UTC), note, expires)
    )
    return _print_key(store, name, revision, key, wait=wait)


@consumer.command("remove-key", forms=SIMPLE)
@click.argument("name")
@click.argument("key_id", metavar="ID")
@wait_option
@message_option
@client_command
def remove_key(client: Client, name: str, key_id: str, *, wait: bool) -> int:
    """Revoke an API key; 'consumer list' shows its ID."""
    store = Store(client.transport)
    revision = _edit(store, name, lambda text: without_key(text, key_id))
    print_escaped(f"key {key_id} of consumer {name} removed")
    return wait_until_applied(store, {CONSUMERS_TEXT + name: revision}) if wait else 0


@consumer.command("list", forms=("simple", "table", "json"))
@client_command
def list_(client: Client) -> None:
    """List the consumers, with their groups and API keys."""
    consumers = []
    for item in read_prefixes(Store(client.transport), [CONSUMERS_TEXT])[CONSUMERS_TEXT]:
        try:
            consumers.append(_listed(item))
        except ConfigError as error:
            print_escaped(f"warning: skipping an invalid consumer: {error}", is_error=True)
    if current_options().write_out == "json":
        write_line(msgspec.json.encode({"consumers": consumers}))
    else:
        write_table(_HEADERS, [*_rows(each) for each in consumers])


def _listed(item: Item) -> _ListedConsumer:
    name = item.key_bytes.decode(errors="replace").removeprefix(CONSUMERS_TEXT)
    groups = read_consumer(name, item.value).consumer.groups
    return _ListedConsumer(
        name, groups, list_keys(decode_stored(item.value, name), datetime.now(UTC))
    )


def _rows(listed: _ListedConsumer) -> Iterator[list[str]]:
    start = [listed.name, ", ".join(listed.groups)]
    for key in listed.keys:
        expires = f"{key.expires} (expired)" if key.expired else key.expires or "never"
        yield [*start, key.id, key.note, key.added, expires]
    if not listed.keys:
        yield [*start, "", "", "", ""]


def _edit(store: Store, name: str, change: Callable[[str], str]) -> int:
    """Change a consumer's current document, and return the new revision."""
    item = read_document(store, CONSUMERS_TEXT + name)
    if item is None:
        raise click.ClickException(f"consumer {name} not found; create it with 'add'")
    while True:
        try:
            return _write(store, name, change(decode_stored(item.value, item.key)), item.revision)
        except ConflictError as error:
            if error.item is None:
                raise
            item = error.item


def _write(store: Store, name: str, document: str, revision: int) -> int:
    read_consumer(name, document.encode())
    with writing(store, [CONSUMERS_TEXT + name]):
        return store.put(CONSUMERS_TEXT + name, document, if_revision=revision)


def _print_key(store: Store, name: str, revision: int, key: str, *, wait: bool) -> int:
    """Print only the key on standard output, so that scripts can capture it."""
    if key:
        print(key, flush=True)
    return wait_until_applied(store, {CONSUMERS_TEXT + name: revision}) if wait else 0
