"""Type markers: the empty keys that record a value's type where hints are unavailable.

::

    db/port                    5432
    db/.types/port=number/     (empty)

Every reader of layers skips an empty key that ends with a slash, as one of Consul's folders.
A marker takes precedence over its key's hint, because older clients still write them (decision 18).

This module is the boundary between markers and hints. ``folded`` turns markers into hints, so the
code that merges, edits or checks a document never sees one. ``markers_for`` and ``view_markers``
turn hints into markers, for clusters and clients that predate hints.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from kvstore.documents.hints import NO_HINT, Hint

DOTTED: Final = "dotted"
"""The kind of the marker for a whole properties file, whose dots separate levels."""
RETYPED_MAX: Final = 256
"""How many unchanged keys can get their first marker in the transaction of a change."""

_DOCUMENTS: Final = (b"gateway/", b"services/")
"""Gateways would read the marker of a document's text as another, invalid document."""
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


def folded(
    values: Mapping[bytes, bytes],
    hints: Mapping[bytes, Hint],
    tick: Callable[[], None] = lambda: None,
) -> tuple[dict[bytes, bytes], dict[bytes, Hint]]:
    """Return the values without markers, and their hints with the types that markers record."""
    plain, merged, folders = {}, dict(hints), []
    for key, value in values.items():
        if value or (marker := marker_of(key)) is None:
            plain[key] = value
            continue
        tick()
        if marker.kind == DOTTED:
            folders.append(marker.subject)
        elif marker.subject in values:
            merged[marker.subject] = Hint(marker.kind, *hints.get(marker.subject, NO_HINT)[1:])
    if dotted := tuple(folders):
        for key in plain:
            tick()
            if key.startswith(dotted):
                merged[key] = merged.get(key, NO_HINT)._replace(dotted=True)
    return plain, merged


def markers_for(hints: Mapping[bytes, Hint], prefix: bytes = b"") -> list[bytes]:
    """Return the keys of the markers that stand for the hints of the keys under a prefix."""
    markers = [
        TypeMarker(key, hint.kind)
        for key, hint in hints.items()
        if hint.kind and not (hint.kind == "string" and prefix and key.startswith(_DOCUMENTS))
    ]
    if hints and all(hint.dotted for hint in hints.values()):
        markers.append(TypeMarker(prefix, DOTTED))
    return [marker.key for marker in markers]


def view_markers(
    prefix: bytes, key: bytes, hint: Hint, values: Mapping[bytes, bytes | None]
) -> Iterator[bytes]:
    """Yield the markers that stand for a key's hint in a view, unless a stored one does."""
    if hint.kind and all(values.get(each) is None for each in marker_keys(key)):
        yield prefix + TypeMarker(key[len(prefix) :], hint.kind).key
    if hint.dotted:
        yield prefix + TypeMarker(b"", DOTTED).key


def marker_keys(key: bytes) -> dict[bytes, str]:
    """Return the keys of the markers that a key can have, with their kinds. The first one wins."""
    kinds = ("string", "number", "null", "json", "boolean")
    return {TypeMarker(key, kind).key: kind for kind in kinds}


def counted_keys(keys: Sequence[bytes]) -> int:
    """Count keys for ``--max-txn-ops``. Each has room to replace its marker, plus RETYPED_MAX."""
    markers = len(list(filter(marker_of, keys)))
    return max(len(keys) - markers, (markers - RETYPED_MAX + 1) // 2)
