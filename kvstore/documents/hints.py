"""Hints: what a configuration file knew about a value, besides its text (decision 18).

A hint is stored with a key's version as ``kind:rank:slashes:flags``, without trailing colons::

    db/port                       5432    number:G
    labels/example.com/team       shop    string:W:0
    server.port                   8080    :k::dotted
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

HINT_LENGTH_MAX: Final = 1024
BOOLEANS: Final = frozenset({b"true", b"false", b"true\n", b"false\n"})
"""The values that can give a new key the type ``boolean``."""

_HINT: Final = re.compile(
    r"(boolean|json|null|number|string|)"
    r"(?::([0-9A-Za-z]*)(?::([0-9]{1,7}(?:,[0-9]{1,7})*|)(:dotted)?)?)?"
)
_CACHED_MAX: Final = 8192
"""A document is rebuilt after each change, with mostly the same hints."""
_AFTER_ALL_RANKS: Final = "~"


class Hint(NamedTuple):
    """The type and the position of one key's value in its document.

    Attributes:
        kind: ``string``, ``number``, ``boolean``, ``null``, or ``json`` for a list or an object.
            If it is empty, the value has the type of the one that it overrides.
        rank: Sorts the keys into the order of their file (``ranks.py``).
        slashes: The slashes that are part of a name. They are counted from 0 at the end of the
            key, so that they do not depend on its prefix.
        dotted: Whether the key comes from a properties file, whose dots separate levels.
    """

    kind: str = ""
    rank: str = ""
    slashes: tuple[int, ...] = ()
    dotted: bool = False

    @staticmethod
    @lru_cache(_CACHED_MAX)
    def decode(text: str) -> Hint:
        """Parse a hint, ignoring the parts that a newer version may have appended."""
        match = _HINT.match(text)
        assert match is not None, "every part is optional"
        kind, rank, slashes, dotted = match.groups("")
        return Hint(
            kind, rank, tuple(map(int, slashes.split(","))) if slashes else (), bool(dotted)
        )

    def encode(self) -> str:
        """Return the stored form, which is empty if every field is."""
        slashes, flags = ",".join(map(str, self.slashes)), "dotted" if self.dotted else ""
        return f"{self.kind}:{self.rank}:{slashes}:{flags}".rstrip(":")

    @property
    def position(self) -> str:
        """The sort key for the order of a document, in which keys without a rank come last."""
        return self.rank or _AFTER_ALL_RANKS

    def names(self, key: bytes) -> list[bytes]:
        """Split a relative key at the slashes that separate levels."""
        parts = key.split(b"/") if key else []
        if not self.slashes:
            return parts
        names, literal = parts[:1], set(self.slashes)
        for position, part in enumerate(parts[1:], 2):
            if len(parts) - position in literal:
                names[-1] += b"/" + part
            else:
                names.append(part)
        return names


NO_HINT: Final = Hint()


def hint_problem(text: str) -> str:
    """Return why this is not an encoded hint, or an empty string."""
    if len(text) > HINT_LENGTH_MAX:
        return f"a hint can have at most {HINT_LENGTH_MAX} characters"
    if _HINT.fullmatch(text):
        return ""
    return "a hint must be string, number, boolean, null or json, or be copied from a key's history"


def slashes_of(names: Sequence[bytes]) -> tuple[int, ...]:
    """Return ``Hint.slashes`` for the key that joins these names with slashes."""
    slashes: list[int] = []
    position = 0
    for name in reversed(names):
        slashes += range(position, position + name.count(b"/"))
        position += name.count(b"/") + 1
    return tuple(slashes)


def in_document_order(keys: Iterable[bytes], hints: Mapping[bytes, Hint]) -> list[bytes]:
    """Sort keys by rank. Those without one come last, sorted by their names."""
    return sorted(keys, key=lambda key: (hints.get(key, NO_HINT).position, key.split(b"/")))
