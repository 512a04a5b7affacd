"""Lists, adds and removes the API keys in a consumer's document, as ``gateway consumer`` does.

The page cannot hash a key itself, because browsers offer SHA-256 only to HTTPS origins. It reads
and stores the document with its own permissions.
"""

import secrets
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from kvstore.routes.callers.api_keys import RANDOM_BYTES, hash_of_key, new_key
from kvstore.routes.parsing.consumer_editor import (
    ListedKey,
    list_keys,
    new_consumer,
    with_key,
    without_key,
)
from kvstore.util.text_encoding import decode_stored


class NewKey(msgspec.Struct, forbid_unknown_fields=True):
    """A key for a stored ``document``, or for a new consumer in ``groups``."""

    document: bytes | None = None
    groups: list[str] = []
    note: str = ""
    expires: str = ""


class StoredConsumer(msgspec.Struct, forbid_unknown_fields=True):
    """A stored consumer."""

    document: bytes


class OldKey(StoredConsumer):
    """A key to remove from a stored consumer."""

    id: str


def add_key(request: NewKey) -> dict[str, str]:
    """Return a new ``key``, and the ``document`` that has its hash."""
    if request.document is None:
        document = new_consumer(request.groups)
    else:
        document = decode_stored(request.document, "the consumer")
    key = new_key(secrets.token_bytes(RANDOM_BYTES))
    return {
        "key": key,
        "document": with_key(
            document, hash_of_key(key), datetime.now(UTC), request.note, request.expires
        ),
    }


def keys_of(request: StoredConsumer) -> dict[str, list[ListedKey]]:
    """Return a consumer's ``keys``."""
    return {"keys": list_keys(decode_stored(request.document, "the consumer"), datetime.now(UTC))}


def remove_key(request: OldKey) -> dict[str, str]:
    """Return the ``document`` without a key."""
    return {"document": without_key(decode_stored(request.document, "the consumer"), request.id)}


KEY_RULES: Final[Mapping[str, tuple[type[msgspec.Struct], Callable[[Any], object]]]] = {
    "consumer-key": (NewKey, add_key),
    "consumer-keys": (StoredConsumer, keys_of),
    "consumer-without-key": (OldKey, remove_key),
}
"""The request type and the function of each conversion, by its name in the URL."""
