"""The keys that belong to a document: those under its prefix, except locks and folders."""

from typing import Final

CHECKED_PUTS_MAX: Final = 32
"""How many of a request's plain puts a member compares with the documents around them."""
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
