"""Recognizes the plain writes that may harm the readers of a layer. This is a hot path."""

from collections.abc import Collection

from kvstore.changes.layout import TOP_FOLDERS
from kvstore.documents.placeholders import is_placeholder
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.nested_keys import is_nested
from kvstore.member.rpc.checks.same_type import is_plain_update, may_lose_type
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.readers.layout import stored_layouts


class LayerWrites:
    """The writes that the checks of layers apply to, beside those of typed keys.

    ===========================  ==========================  ===============================
    In a layer                   of a service or instance    that is known only by its name
    ===========================  ==========================  ===============================
    a new key                    always                      an override, or a nested key
    a new value                  unless it is plain text     if an override may lose its
                                 that keeps its type         type, or was a placeholder
    a deletion                   always                      in a later layer
    ===========================  ==========================  ===============================
    """

    def __init__(self, backend: Backend, readers: CheckedReaders) -> None:
        self._applier = backend.applier
        self._readers = readers

    def applies_to_put(self, key: bytes, value: bytes) -> bool:
        """Return whether a put needs the checks."""
        is_read = self._readers.may_be_read(key)
        if not (is_read or key.startswith(TOP_FOLDERS)):
            return False
        store = self._applier.machine.store
        if (record := store.get(key)) is None:
            return is_read or self._is_override(key) or self._is_nested(key)
        if is_read:
            return not is_plain_update(key, record.value, value)
        is_risky = may_lose_type(record.value, value) or is_placeholder(record.value)
        return is_risky and self._is_override(key)

    def applies_to_deletion(self, deleted: Collection[bytes]) -> bool:
        """Return whether deleting some keys needs the checks."""
        store = self._applier.machine.store
        return any(
            (self._readers.may_be_read(key) or self._is_override(key))
            and store.get(key) is not None
            for key in deleted
        )

    def _is_override(self, key: bytes) -> bool:
        lists = stored_layouts(self._applier.machine.store, key)
        return any(not key.startswith(layers[0]) for layers in lists)

    def _is_nested(self, key: bytes) -> bool:
        store = self._applier.machine.store
        return any(is_nested(store, layers[0], key) for layers in stored_layouts(store, key))
