"""Reads one prefix from a backup, in memory proportional to that prefix."""

from kvstore.documents.planning.listing import Listing
from kvstore.member.backup.file import read_excerpt
from kvstore.member.backup.streams import Read
from kvstore.store.apply.snapshot_excerpt import Excerpt
from kvstore.types import KeyVersion, Policy
from wal.encryption import NO_KEYS, Keyring


def read_prefix(
    read: Read, path: str, prefix: bytes, keys: Keyring = NO_KEYS
) -> tuple[Listing, list[Policy]]:
    """Verify a whole backup, and return its keys under a prefix and all its policies.

    Raises the same errors as ``read_backup``.
    """
    excerpt = Excerpt(prefix)
    machine = read_excerpt(read, path, excerpt, keys)
    items, hints = {}, {}
    for key, record in sorted(excerpt.records.items()):
        items[key] = KeyVersion(
            revision=record.mod_revision, value=record.value, lease=record.lease
        )
        if hint := excerpt.hint_of(record):
            hints[key] = hint
    return Listing(machine.store.revision, items, hints=hints), list(machine.policies)
