"""The type of a stored value, which comes from its type marker if it has one, or from its hint."""

from functools import partial

from kvstore.documents.hints import Hint
from kvstore.documents.type_markers import is_marker, marked_type, marker_prefix, restored_hint
from kvstore.store.mvcc.history import version_at, versions_of
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store
from kvstore.types import KeyValue


def current_hint(store: Store, key: bytes) -> str:
    """Return the hint that a put of a key inherits."""
    record = store.get(key) if key in store.hints else None
    return "" if record is None else store.hints.of(record)


def current_type(store: Store, key: bytes) -> str:
    """Return the type that a put of a key inherits, or an empty string."""
    start = marker_prefix(key)
    if store.known_keys(start, True, prefix_end(start), 1) and (
        kind := _marked_type(store, key, store.revision)
    ):
        return kind
    hint = current_hint(store, key)
    return hint and Hint.decode(hint).kind


def had_markers(store: Store, key: bytes) -> bool:
    """Check whether a key's history may have types that its hints lack."""
    return bool(marked_type(key, lambda each: bool(versions_of(store, each, 0, 1))))


def type_and_hint(store: Store, record: KeyValue) -> tuple[str, str]:
    """Return a version's type, and the hint that restores it.

    Markers count as of now for the current version, and as of its write for a past one.
    """
    revision = store.revision if store.get(record.key) is record else record.mod_revision
    kind = _marked_type(store, record.key, revision) or Hint.decode(store.hints.of(record)).kind
    return kind, _restoring_hint(store, record, revision)


def reverting_hint(store: Store, record: KeyValue, revision: int) -> str | None:
    """Return the hint that restores a version as of a revision, or None for a type marker."""
    return None if is_marker(record.key, record.value) else _restoring_hint(store, record, revision)


def _marked_type(store: Store, key: bytes, revision: int) -> str:
    return marked_type(key, partial(_existed, store, revision=revision))


def _restoring_hint(store: Store, record: KeyValue, revision: int) -> str:
    hint = Hint.decode(store.hints.of(record))
    existed = partial(_existed, store, revision=revision)
    start = marker_prefix(record.key)
    end = prefix_end(start)
    is_known = bool(
        store.known_keys(start, True, end, 1) or store.retained.keys_from(start, end, 1)
    )
    restored = restored_hint(
        record.key, hint, existed, lambda key: store.get(key) is not None, may_have_own=is_known
    )
    return restored.encode()


def _existed(store: Store, key: bytes, revision: int) -> bool:
    version = version_at(store, key, revision)
    return version is not None and version.record.version > 0
