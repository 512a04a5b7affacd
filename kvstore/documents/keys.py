"""The keys that belong to a document: those under its prefix, except locks and folders."""

from itertools import accumulate
from typing import Final

CHECKED_PUTS_MAX: Final = 32
"""How many of a request's plain puts a member compares with the documents around them."""
PREFIX_LEVELS_MAX: Final = 8
"""How many folders deep those checks look for the prefix of a document."""
LOCK_LEASE_MIN: Final = 0x1000_0000
"""Clients can choose lease IDs, and a short one spells an ordinary name: 0xdb is ``db``."""


def is_lock_key(key: bytes, lease: int) -> bool:
    """Return whether a key is named after its lease, like those of locks and elections."""
    return lease >= LOCK_LEASE_MIN and key.endswith(b"/%x" % lease)


def is_folder_marker(key: bytes, value: bytes) -> bool:
    """Return whether a relative key is one of the empty keys that Consul marks folders with."""
    return not value and key[-1:] in (b"", b"/")


def completed_prefix(prefix: bytes) -> bytes:
    """Complete a prefix that ends with a name, so that ``shop`` does not match ``shopping/``."""
    return prefix + b"/" if prefix[-1:].isalnum() or not prefix[-1:].isascii() else prefix


def possible_prefixes(key: bytes) -> list[bytes]:
    """Return the folders at which a key's document may begin, the outermost first."""
    return list(accumulate(name + b"/" for name in key.split(b"/", PREFIX_LEVELS_MAX)[:-1]))
