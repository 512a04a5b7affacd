"""The keys that a check has read, and the later versions that invalidate its result.

A check rarely depends on every byte of a range. If any write invalidated it, one busy key would
starve every change beside it. Each range therefore has a ``Detail``::

    write                             HINTS   NAMES   TYPES   VALUES
    a key gets or loses a hint          x       x       x       x
    a key is created or deleted                 x       x       x
    "80" becomes "http"                                 x       x
    "80" becomes "81"                                           x

The state machine uses these rules from state format 10, so changing one needs a new format.
"""

import enum
import re
from collections.abc import Iterable, Iterator
from typing import Final

from kvstore.store.mvcc.keyrange import KeyRanges, prefix_end, upper_bound
from kvstore.store.mvcc.policy_changes import ChangedKeys
from kvstore.store.mvcc.revision_log import is_named_after_lease
from kvstore.store.mvcc.store import Store
from kvstore.types import SYSTEM_PREFIX, KeyValue
from kvstore.types.prefixes import GATEWAYS, SERVICES

VOLATILE: Final = (SYSTEM_PREFIX, SERVICES, GATEWAYS)
"""Reports, registrations and status change constantly, so no range covers them, nor any lock."""

_LAST_KEY: Final = b"\xff" * 64
_SCALAR: Final = re.compile(
    rb"(?P<boolean>true|false)"
    rb"|(?P<number>-?(?:0|[1-9][0-9]{0,14})(?:\.[0-9]{1,15})?)"
    rb"|(?P<text>(?!(?i:true|false|yes|no|on|off|null|[0-9.e+-]+)\Z)(?!.*(?:[-:] |[-: ]\Z))"
    rb"[\w/][ -&(-\[\]-~]*)"
)
"""Text is printable ASCII that needs no quoting, and that YAML reads as a string."""
_SCALAR_BYTES_MAX: Final = 256


class Detail(enum.IntEnum):
    """How much a check has read of some keys. Each includes the ones before it."""

    POLICIES = 1
    HINTS = 2
    NAMES = 3
    TYPES = 4
    VALUES = 5


type Ranges = tuple[tuple[int, bytes, bytes], ...]
"""Each has a ``Detail``, a key and a range end, which is empty for a single key."""


class Footprint:
    """A set of keys and ranges, each with the detail in which it was read."""

    __slots__ = ("_keys", "_ranges")

    def __init__(self, ranges: Iterable[tuple[int, bytes, bytes]] = ()) -> None:
        self._keys: dict[bytes, int] = {}
        self._ranges: dict[int, KeyRanges] = {}
        for each in ranges:
            self.add(*each)

    def __iter__(self) -> Iterator[tuple[int, bytes, bytes]]:
        for key, detail in self._keys.items():
            yield int(detail), key, b""
        for detail, ranges in self._ranges.items():
            for low, high in ranges.ranges():
                yield int(detail), low, high

    def add(self, detail: int, key: bytes, range_end: bytes = b"") -> None:
        """Add a key or a range."""
        if not range_end:
            self._keys[key] = max(detail, self._keys.get(key, 0))
            return
        if detail not in self._ranges:
            self._ranges[detail] = KeyRanges()
        self._ranges[detail].add(key, upper_bound(key, range_end) or _LAST_KEY)

    def add_prefix(self, detail: int, prefix: bytes) -> None:
        """Add all keys under a prefix."""
        self.add(detail, prefix, prefix_end(prefix))

    def detail_of(self, key: bytes) -> int:
        """Return the detail in which a key was read, or 0."""
        most = self._keys.get(key, 0)
        for detail, ranges in self._ranges.items():
            if detail > most and key in ranges and not key.startswith(VOLATILE):
                most = detail
        return most

    def is_changed_by(self, store: Store, version: KeyValue) -> bool:
        """Return whether a version changes what was read. The revision before must be readable."""
        detail = self.detail_of(version.key)
        if detail <= Detail.POLICIES:
            return False
        previous = store.get(version.key, version.mod_revision - 1)
        current = version if version.version else None
        if version.key not in self._keys and _is_lock(previous) and _is_lock(current):
            return False
        return detail >= _least_detail(store, previous, current)

    def overlaps(self, changed: ChangedKeys) -> bool:
        """Return whether the policies of any key that was read have changed."""
        return changed.is_everything or any(changed.overlaps(key, end) for _, key, end in self)


def differs_since(store: Store, key: bytes, revision: int, detail: int) -> bool:
    """Return whether a key now differs in some detail from a revision, which must be readable."""
    current = store.get(key)
    if current is not None and current.mod_revision <= revision:
        return False
    previous = store.get(key, revision)
    return previous is not current and detail >= _least_detail(store, previous, current)


def hint_of(store: Store, record: KeyValue | None) -> str:
    """Return the hint of a key that may not exist."""
    return "" if record is None else store.hints.of(record)


def scalar_type(value: bytes) -> str | None:
    """Return ``boolean``, ``number`` or ``text``, or None if a reader may see more in a value."""
    match = _SCALAR.fullmatch(value) if len(value) <= _SCALAR_BYTES_MAX else None
    return None if match is None else match.lastgroup


def _least_detail(store: Store, previous: KeyValue | None, current: KeyValue | None) -> Detail:
    """Return the least detail in which two versions of a key differ."""
    if hint_of(store, previous) != hint_of(store, current):
        return Detail.HINTS
    if previous is None or current is None:
        return Detail.NAMES
    if previous.value == current.value:
        return Detail.VALUES
    kind = None if current.key.endswith(b"/") else scalar_type(current.value)
    return Detail.VALUES if kind and kind == scalar_type(previous.value) else Detail.TYPES


def _is_lock(record: KeyValue | None) -> bool:
    """Return whether a key is absent, or is that of a lock or an election."""
    return record is None or is_named_after_lease(record.key, record.lease)
