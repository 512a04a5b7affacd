"""Detection of files written by etcd.

etcd uses the same ``member/wal`` and ``member/snap`` layout and the same snapshot names, so a name
alone does not always identify a file's owner.
"""

import re
from typing import Final

HEAD_BYTES: Final = 20
"""The number of leading bytes needed to identify a file."""

_SEGMENT: Final = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}\.wal")
_BBOLT_MAGIC: Final = (0xED0CDAED).to_bytes(4, "little")
_BBOLT_MAGIC_OFFSET: Final = 16
_SNAPSHOT: Final = re.compile(rb"\x08[\x80-\xff]{0,4}[\x00-\x7f]\x12")
"""A protobuf message whose field 1 is a 32-bit checksum and field 2 is bytes."""


def is_etcd_segment(name: str) -> bool:
    """Return whether a name is an etcd WAL segment, which has two numbers instead of one."""
    return _SEGMENT.fullmatch(name) is not None


def is_etcd_database(head: bytes) -> bool:
    """Return whether a file is a bbolt database, such as ``member/snap/db`` or an etcd backup."""
    return head[_BBOLT_MAGIC_OFFSET:].startswith(_BBOLT_MAGIC)


def is_etcd_snapshot(head: bytes) -> bool:
    """Return whether a file is a snapshot of etcd's v2 store."""
    return _SNAPSHOT.match(head) is not None
