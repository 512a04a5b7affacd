"""``kvstore gateway consumer``: create consumers and API keys."""

import secrets
from typing import Final

import click

from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.message import message_option
from kvstore.cli.common.param_types import option_group
from kvstore.cli.common.passwords import new_password
from kvstore.cli.common.text_type import Text
from kvstore.cli.gateway.config import SIMPLE, wait_option, wait_until_applied
from kvstore.cli.gateway.permissions import read_document, writing
from kvstore.client import Client, ConflictError, Store
from kvstore.routes.callers.api_keys import RANDOM_BYTES, hash_of_key, new_key
from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.callers.passwords import hash_of_password
from kvstore.routes.parsing.consumer_editor import new_consumer, with_key
from kvstore.types.prefixes import CONSUMERS_TEXT
from kvstore.util.quoting import command
from kvstore.util.text_encoding import decode_stored

_EXPIRES_HELP: Final = "Expiration date of the key, such as 2027-12-31.  [default: never]"
_key_options: Final = option_group(
    click.option("--expires", type=Text(), default="", metavar="DAY", help=_EXPIRES_HELP),
    click.option("--note", type=Text(), default="", help="Description of the key."),
)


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
        key, document = _with_new_key(new_consumer(groups), note, expires)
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
    item = read_document(store, CONSUMERS_TEXT + name)
    if item is None:
        raise click.ClickException(f"consumer {name} not found; create it with 'add'")
    while True:
        key, document = _with_new_key(decode_stored(item.value, item.key), note, expires)
        try:
            return _print_key(
                store, name, _write(store, name, document, item.revision), key, wait=wait
            )
        except ConflictError as error:
            if error.item is None:
                raise
            item = error.item


def _with_new_key(document: str, note: str, expires: str) -> tuple[str, str]:
    key = new_key(secrets.token_bytes(RANDOM_BYTES))
    return key, with_key(document, hash_of_key(key), note, expires)


def _write(store: Store, name: str, document: str, revision: int) -> int:
    read_consumer(name, document.encode())
    with writing(store, [CONSUMERS_TEXT + name]):
        return store.put(CONSUMERS_TEXT + name, document, if_revision=revision)


def _print_key(store: Store, name: str, revision: int, key: str, *, wait: bool) -> int:
    """Print only the key on standard output, so that scripts can capture it."""
    if key:
        print(key, flush=True)
    return wait_until_applied(store, {CONSUMERS_TEXT + name: revision}) if wait else 0
