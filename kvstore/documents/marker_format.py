"""The keys of type markers. Only ``type_markers`` may import this module.

::

    db/port                    5432
    db/.types/port=number/     (empty)

Every reader of layers skips an empty key that ends with a slash, as one of Consul's folders.
"""

import re
from typing import Final, NamedTuple

FOLDER: Final = b".types/"
DOTTED: Final = "dotted"
"""The kind of the marker for a whole properties file, whose dots separate levels."""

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
        return b"%b%b%b%b=%b/" % (folder, slash, FOLDER, name, self.kind.encode())


def marker_of(key: bytes, value: bytes = b"") -> TypeMarker | None:
    """Return the marker that a full or relative key stores, or None for an ordinary key."""
    if value or not key.endswith(b"/") or not (match := _MARKER.fullmatch(key)):
        return None
    return TypeMarker(match[1] + match[2], match[3].decode())


def markers_of(key: bytes) -> list[TypeMarker]:
    """Return the markers that a key can have. The first one that exists wins."""
    return [TypeMarker(key, kind) for kind in ("string", "number", "null", "json", "boolean")]
