"""Adds an API key to a consumer's document, as ``kvstore gateway consumer`` does.

The page cannot hash the key itself, because browsers offer SHA-256 only to HTTPS origins. It stores
the resulting document with its own permissions.
"""

import secrets

import msgspec

from kvstore.routes.callers.api_keys import RANDOM_BYTES, hash_of_key, new_key
from kvstore.routes.parsing.consumer_editor import new_consumer, with_key
from kvstore.util.text_encoding import decode_stored


class NewKey(msgspec.Struct, forbid_unknown_fields=True):
    """A key for a stored ``document``, or for a new consumer in ``groups``."""

    document: bytes | None = None
    groups: list[str] = []
    note: str = ""
    expires: str = ""


def add_key(request: NewKey) -> dict[str, str]:
    """Return a new ``key``, and the ``document`` that has its hash."""
    if request.document is None:
        document = new_consumer(request.groups)
    else:
        document = decode_stored(request.document, "the consumer")
    key = new_key(secrets.token_bytes(RANDOM_BYTES))
    return {
        "key": key,
        "document": with_key(document, hash_of_key(key), request.note, request.expires),
    }
