"""Type markers: the empty keys that record which type a value had in its file (decision 17).

::

    db/port                    5432
    db/.types/port=number/     (empty)

Every reader of layers skips an empty key that ends with a slash, as one of Consul's folders.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

DOTTED: Final = "dotted"
"""The kind of the marker for a whole properties file, whose dots separate levels."""
RETYPED_MAX: Final = 256
"""How many unchanged keys can get their first marker in the transaction of a change."""

_MARKER: Final = re.compile(
    rb"(.*)\.types/([^/]*)=(boolean|dotted|json|null|number|string)/", re.DOTALL
)


class TypeMarker(NamedTuple):
    """The type of one key.

    Attributes:
        subject: The key that it describes.
        kind: ``number``, ``boolean``, ``null``, ``string``, ``json`` for a list or an object, or
            ``DOTTED``.
    """

    subject: bytes
    kind: str

    @property
    def key(self) -> bytes:
        """The key that stores this marker."""
        folder, slash, name = self.subject.rpartition(b"/")
        return b"%b%b.types/%b=%b/" % (folder, slash, name, self.kind.encode())


def marker_of(key: bytes, value: bytes = b"") -> TypeMarker | None:
    """Return the marker that a full or relative key stores, or None for an ordinary key."""
    if value or not key.endswith(b"/") or not (match := _MARKER.fullmatch(key)):
        return None
    return TypeMarker(match[1] + match[2], match[3].decode())


def kinds_of(items: Iterable[tuple[bytes, bytes]]) -> dict[bytes, str]:
    """Return the kind of each key that has a marker among some keys and values."""
    return dict(filter(None, (marker_of(key, value) for key, value in items if not value)))


def counted_keys(keys: Sequence[bytes]) -> int:
    """Count keys for ``--max-txn-ops``. Each has room to replace its marker, plus RETYPED_MAX."""
    markers = len(list(filter(marker_of, keys)))
    return max(len(keys) - markers, (markers - RETYPED_MAX + 1) // 2)
