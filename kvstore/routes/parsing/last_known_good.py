"""Lookup of a route's last valid version in the store's history.

A running gateway keeps that version when an invalid one is stored. A gateway that starts later has
never seen it and must search for it. An invalid consumer or issuer admits nobody instead.
"""

import logging
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Final, Protocol

from kvstore.client import KvError
from kvstore.errors import ErrorKind
from kvstore.routes.parsing.document_types import validation_error
from kvstore.types.prefixes import ROUTES

if TYPE_CHECKING:
    from kvstore.client import Item

log = logging.getLogger("kvstore.gateway")

VERSIONS_MAX: Final = 20
"""The number of versions to search. Each costs one request."""


class Versions(Protocol):
    """The part of the store client needed to read history."""

    def get(self, key: bytes, *, revision: int) -> Awaitable[Item | None]:
        """Return a key's item at a revision; 0 means the latest."""


def keeps_last_valid(key: bytes) -> bool:
    """Return whether an earlier version of a document stays in effect while it is invalid."""
    return key.startswith(ROUTES)


async def last_valid_value(db: Versions, key: bytes, revision: int = 0) -> bytes | None:
    """Return a document's newest valid value, or None if no such value can be in effect.

    Raises:
        KvError: The history could not be read, so it is unknown whether there is such a value.
    """
    item = await search_history(db, key, revision) if keeps_last_valid(key) else None
    return None if item is None or validation_error(key, item.value) else item.value


async def search_history(db: Versions, key: bytes, revision: int = 0) -> Item | None:
    """Return a document's newest valid version, or else the oldest version that was read."""
    oldest = None
    for _ in range(VERSIONS_MAX):
        try:
            item = await db.get(key, revision=revision)
        except KvError as error:
            if error != ErrorKind.COMPACTED.error():
                raise
            log.info("%s has no earlier version: %s", key.decode(errors="replace"), error)
            break
        if item is None:
            break
        if not validation_error(key, item.value):
            return item
        oldest, revision = item, item.revision - 1
    return oldest
