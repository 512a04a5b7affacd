"""Reads and writes whose permission errors name the keys that the user needs."""

from collections.abc import Collection, Iterator
from contextlib import contextmanager

from kvstore.changes.permissions import DENIED, check_writable
from kvstore.cli.common.param_types import encoded
from kvstore.client import Item, KvError, Store
from kvstore.client.lowlevel import run
from kvstore.gateway.config.document_types import READERS
from kvstore.util.quoting import escape_text


@contextmanager
def reading(keys: str) -> Iterator[None]:
    """Name a key or prefix in the block's permission error."""
    try:
        yield
    except KvError as error:
        if error == DENIED:
            error.hint = (
                f"this user may not read {escape_text(keys)}: root can allow it with "
                "'kvstore role grant-permission'"
            )
        raise


@contextmanager
def writing(store: Store, keys: Collection[str]) -> Iterator[None]:
    """Name the key that causes the permission error of a conditional write."""
    try:
        yield
    except KvError as error:
        if error == DENIED:
            run(check_writable(store.transport.invoke, map(encoded, keys)))
            read_documents(store, keys)
        raise


def read_prefix(store: Store, prefix: str, revision: int = 0) -> list[Item]:
    """Return the items under a prefix."""
    with reading(prefix):
        return list(store.items(prefix, revision=revision))


def read_document(store: Store, key: str) -> Item | None:
    """Return a stored document, or None."""
    with reading(key):
        return store.get(key)


def read_documents(store: Store, keys: Collection[str]) -> dict[str, Item | None]:
    """Return the stored document of each key. This needs no permission for other keys."""
    stored: dict[str, Item | None] = dict.fromkeys(keys)
    for prefix in READERS:
        own = [key for key in keys if key.startswith(prefix)]
        if not own:
            continue
        try:
            items = {item.key_bytes: item for item in store.items(prefix)}
            stored |= {key: items.get(encoded(key)) for key in own}
        except KvError as error:
            if error != DENIED:
                raise
            stored |= {key: read_document(store, key) for key in own}
    return stored
