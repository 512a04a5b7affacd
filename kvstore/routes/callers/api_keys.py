"""API keys: long random strings, stored only as SHA-256 hashes.

In a consumer document::

    keys:
      - sha256: 6b51d431df5d7f141cbececcf79edf3dd861c3b4069f0b11661a3eefacbba918
        note: the nightly job
        expires: 2027-12-31

A key expires at the start of that day in UTC. A timestamp such as ``2027-12-31T18:00+01:00`` also
works.

A fast hash is enough because 32 random bytes cannot be guessed. Keys are looked up by hash, so the
lookup time reveals nothing about other keys.
"""

import re
from base64 import urlsafe_b64encode
from datetime import UTC, datetime
from hashlib import sha256
from math import inf
from typing import Final

import msgspec

from kvstore.routes.sections import Section

PREFIX: Final = "kvg_"
"""The prefix of generated keys, which lets secret scanners find leaked ones."""

RANDOM_BYTES: Final = 32

_HASH: Final = re.compile(r"[0-9a-fA-F]{64}")


class ApiKey(msgspec.Struct, frozen=True, gc=False):
    """A stored API key.

    Attributes:
        expires_at: The expiration time, in Unix time.
    """

    digest: bytes
    expires_at: float = inf


def new_key(random_bytes: bytes) -> str:
    """Return a new API key made from 32 cryptographically random bytes."""
    assert len(random_bytes) == RANDOM_BYTES, "a key requires 32 random bytes"
    return PREFIX + urlsafe_b64encode(random_bytes).decode().rstrip("=")


def hash_of_key(key: str) -> str:
    """Return the value of the ``sha256`` field for a key."""
    return sha256(key.encode()).hexdigest()


def digest(key: bytes) -> bytes:
    """Return the hash by which a key is looked up."""
    return sha256(key).digest()


def read_keys(document: Section) -> tuple[ApiKey, ...]:
    """Parse the API keys of a consumer document.

    Raises:
        ConfigError: A key is invalid.
    """
    keys = []
    for entry in document.sections("keys"):
        value = entry.text("sha256")
        entry.text("note")
        if not _HASH.fullmatch(value):
            # Do not quote the value: it may be the key itself, and messages end up in logs.
            entry.reject("sha256", "expected the key's SHA-256 hash as 64 hexadecimal digits")
        keys.append(ApiKey(bytes.fromhex(value), _expiry(entry)))
        entry.end()
    return tuple(keys)


def _expiry(entry: Section) -> float:
    value = entry.text("expires")
    if not value:
        return inf
    try:
        expiry = datetime.fromisoformat(value)
    except ValueError:
        entry.reject(
            "expires", f"expected a date such as 2027-12-31 or 2027-12-31T18:00Z, not {value!r}"
        )
    return (expiry if expiry.tzinfo else expiry.replace(tzinfo=UTC)).timestamp()
