"""The type of a stored value, which comes from its type marker if it has one, or from its hint."""

from itertools import accumulate
from typing import Final

from kvstore.documents.hints import Hint
from kvstore.documents.type_markers import DOTTED, TypeMarker, marker_keys
from kvstore.store.mvcc.history import version_at
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store
from kvstore.types import KeyValue

_LEVELS_MAX: Final = 16
"""How deep to look for the prefix of a properties file."""


def current_hint(store: Store, key: bytes) -> str:
    """Return the hint that a put of a key inherits."""
    record = store.get(key) if key in store.hints else None
    return "" if record is None else store.hints.of(record)


def current_type(store: Store, key: bytes) -> str:
    """Return the type that a put of a key inherits, or an empty string."""
    start = TypeMarker(key, "").key[:-1]
    if store.known_keys(start, True, prefix_end(start), 1) and (
        kind := marked_type(store, key, store.revision)
    ):
        return kind
    hint = current_hint(store, key)
    return hint and Hint.decode(hint).kind


def marked_type(store: Store, key: bytes, revision: int) -> str:
    """Return the type that a marker gave a key at a revision, or an empty string."""
    markers = marker_keys(key)
    return next((markers[each] for each in markers if _existed(store, each, revision)), "")


def restoring_hint(store: Store, record: KeyValue, revision: int) -> str:
    """Return the hint that restores a version's type without the markers it had at a revision."""

    def is_removed(marker: TypeMarker) -> bool:
        return _existed(store, marker.key, revision) and store.get(marker.key) is None

    hint = Hint.decode(store.hints.of(record))
    kind = marked_type(store, record.key, revision)
    if kind and is_removed(TypeMarker(record.key, kind)):
        hint = hint._replace(kind=kind)
    levels = [name + b"/" for name in record.key.split(b"/", _LEVELS_MAX)[:-1]]
    if any(is_removed(TypeMarker(each, DOTTED)) for each in accumulate(levels, initial=b"")):
        hint = hint._replace(dotted=True)
    return hint.encode()


def _existed(store: Store, key: bytes, revision: int) -> bool:
    version = version_at(store, key, revision)
    return version is not None and version.record.version > 0
