"""The boundary between hints and type markers, the empty keys that record types without hints.

Version 0.4.0 stored markers, and the console's JSON exports contain them. A marker takes precedence
over its key's hint (decision 18).

Only this module interprets markers. It turns them into hints for documents, history and reverts,
turns hints into markers for exports, and describes writes of markers.
Other code learns at most that a key is a marker, and which key it belongs to.
"""

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import accumulate
from typing import Final

from kvstore.documents.hints import NO_HINT, Hint
from kvstore.documents.marker_format import DOTTED, FOLDER, TypeMarker, marker_of, markers_of
from kvstore.types.prefixes import GATEWAY, SERVICES

RETYPED_MAX: Final = 256
"""How many unchanged keys can get their first type in the transaction of a change."""
SEARCH_TEXT: Final = FOLDER.decode()
"""A search of keys for this text finds every marker."""

may_have_marker: Final = re.compile(rb"[\[{]|(?i:true|false|null|[-+.0-9e]{0,64})\s?\Z").match
"""Matches the values that a marker makes more than a string."""

_DOCUMENTS: Final = (GATEWAY, SERVICES)
"""Gateways would read the marker of a document's text as another, invalid document."""
_LEVELS_MAX: Final = 16
"""How deep to look for the prefix of a properties file."""

type _KeyTest = Callable[[bytes], bool]


def is_marker(key: bytes, value: bytes = b"") -> bool:
    """Check whether a full or relative key records a type instead of holding a value."""
    return marker_of(key, value) is not None


def subject_of(key: bytes, value: bytes = b"") -> bytes:
    """Return the key or prefix that a marker describes. Any other key is its own subject."""
    return marker.subject if (marker := marker_of(key, value)) else key


def is_marker_folder(folder: bytes) -> bool:
    """Check whether a folder is the one that holds the markers of the keys beside it."""
    return folder.endswith(b"/" + FOLDER)


# --- From markers to hints ------------------------------------------------------------------------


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


def marker_prefix(key: bytes) -> bytes:
    """Return the prefix of a key's markers. One lookup of it rules them all out."""
    return TypeMarker(key, "").key[:-1]


def marked_type(key: bytes, exists: _KeyTest) -> str:
    """Return the type that a marker gives a key, or an empty string."""
    return next((each.kind for each in markers_of(key) if exists(each.key)), "")


def restored_hint(
    key: bytes, hint: Hint, existed: _KeyTest, exists: _KeyTest, *, may_have_own: bool = True
) -> Hint:
    """Return a past version's hint, with the types from those of its markers that are gone.

    If ``may_have_own`` is false, the key's ``marker_prefix`` is known to have had no keys.
    """

    def is_removed(marker: bytes) -> bool:
        return existed(marker) and not exists(marker)

    kind = marked_type(key, existed) if may_have_own else ""
    if kind and is_removed(TypeMarker(key, kind).key):
        hint = hint._replace(kind=kind)
    if any(map(is_removed, _dotted_markers(key[: key.rfind(b"/") + 1]))):
        hint = hint._replace(dotted=True)
    return hint


@lru_cache(maxsize=1)
def _dotted_markers(folder: bytes) -> list[bytes]:
    """Return the markers that would make a folder's keys dotted. Keys come folder by folder."""
    levels = [name + b"/" for name in folder.split(b"/", _LEVELS_MAX)[:-1]]
    return [TypeMarker(each, DOTTED).key for each in accumulate(levels, initial=b"")]


def is_restored_as_hint(key: bytes, value: bytes, reverted: Collection[bytes]) -> bool:
    """Check whether a key is a marker that the hints of the other reverted keys replace."""
    if (marker := marker_of(key, value)) is None:
        return False
    return marker.subject in reverted or (marker.kind == DOTTED and len(reverted) > 1)


# --- From hints to markers ------------------------------------------------------------------------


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


# --- Writes of markers ----------------------------------------------------------------------------


def is_implied(key: bytes, written: Collection[bytes]) -> bool:
    """Check whether a key is a marker that adds nothing to a list of its revision's other keys."""
    marker = marker_of(key)
    return marker is not None and (marker.kind == DOTTED or marker.subject in written)


def recorded_type(key: bytes, value: bytes = b"") -> str:
    """Return the type that a marker records for its subject, or an empty string for other keys."""
    return marker.kind if (marker := marker_of(key, value)) else ""


def type_changes(
    markers: Iterable[tuple[bytes, bool]], written: Collection[bytes]
) -> dict[bytes, str]:
    """Return the new type of each key of which only markers change. It is empty if it has none.

    Args:
        markers: The key of each changed marker, and whether it is deleted.
        written: The other keys that change.
    """
    kinds: dict[bytes, str] = {}
    for key, is_deleted in markers:
        marker = marker_of(key)
        if marker and marker.subject not in written and (marker.kind != DOTTED or not written):
            kinds[marker.subject] = kinds.get(marker.subject, "") if is_deleted else marker.kind
    return kinds


def obsolete_markers(
    markers: Sequence[bytes], stored: Collection[bytes], replaced: set[bytes], *, tidies: bool
) -> Iterator[bytes]:
    """Yield the markers on which no key depends after a write.

    Args:
        markers: The stored markers.
        stored: All stored keys.
        replaced: The keys that get a hint, or are deleted.
        tidies: Whether to include the markers of whole files, and of keys that are already gone.
    """
    dependent = set(stored) - replaced - set(markers)
    for key in markers:
        subject = subject_of(key)
        if recorded_type(key) == DOTTED:
            if tidies and not any(each.startswith(subject) for each in dependent):
                yield key
        elif subject in replaced or (tidies and subject not in stored):
            yield key


def counted_keys(keys: Sequence[bytes]) -> int:
    """Count keys for ``--max-txn-ops``. Each has room to replace its marker, plus RETYPED_MAX."""
    markers = len(list(filter(marker_of, keys)))
    return max(len(keys) - markers, (markers - RETYPED_MAX + 1) // 2)
