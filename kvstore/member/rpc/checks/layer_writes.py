"""Recognizes the plain writes that may harm the readers of a layer. This is a hot path."""

from collections.abc import Collection

from kvstore.documents.placeholders import is_placeholder
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.nested_keys import is_nested, parents_of
from kvstore.member.rpc.checks.secret_holders import secrets_inside
from kvstore.member.rpc.checks.writes import GateReads
from kvstore.member.rpc.prefix_reads import range_of
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.readers.layout import has_keys_under
from kvstore.store.mvcc.footprint import Detail
lazy from kvstore.changes.layout import TOP_FOLDERS, folder_of, layouts_of
lazy from kvstore.member.rpc.checks.same_type import is_plain_update, may_lose_type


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

    An unmasked key in a layer with a secret may be another spelling of it, or a list that holds it.
    Its first real value is therefore checked, and each value of such a list.
    """

    def __init__(self, backend: Backend, readers: CheckedReaders) -> None:
        self._applier = backend.applier
        self._readers = readers

    def applies_to_put(self, key: bytes, value: bytes, reads: GateReads) -> bool:
        """Return whether a put needs the checks."""
        is_read = self._readers.may_be_read(key)
        if not (is_read or key.startswith(TOP_FOLDERS)):
            return False
        store = self._applier.machine.store
        if (record := store.get(key)) is None:
            return (
                is_read
                or self._is_override(key, reads)
                or self._is_nested(key, reads)
                or self._is_beside_secret(key, reads)
            )
        if store.policies.secrets and (
            secrets_inside(store, key)
            or (is_placeholder(record.value) and self._is_beside_secret(key, reads))
        ):
            return True
        is_override = self._is_override(key, reads)
        reads.append((Detail.TYPES if is_read or is_override else Detail.NAMES, key, b""))
        if is_read:
            return not is_plain_update(key, record.value, value)
        return is_override and (may_lose_type(record.value, value) or is_placeholder(record.value))

    def applies_to_deletion(self, deleted: Collection[bytes], reads: GateReads) -> bool:
        """Return whether deleting some keys needs the checks."""
        for key in deleted:
            if self._readers.may_be_read(key) or self._is_override(key, reads):
                if self._applier.machine.store.get(key) is not None:
                    return True
                reads.append((Detail.NAMES, key, b""))
        return False

    def _is_override(self, key: bytes, reads: GateReads) -> bool:
        for first, *_ in layouts_of(key):
            if not key.startswith(first):
                if has_keys_under(self._applier.machine.store, first):
                    return True
                reads.append((Detail.NAMES, *range_of(first)))
        return False

    def _is_nested(self, key: bytes, reads: GateReads) -> bool:
        for first, *_ in layouts_of(key):
            if key.startswith(first):
                reads += [(Detail.NAMES, each, b"") for each in parents_of(first, key)]
                reads.append((Detail.NAMES, *range_of(key + b"/")))
                if is_nested(self._applier.machine.store, first, key):
                    return True
        return False

    def _is_beside_secret(self, key: bytes, reads: GateReads) -> bool:
        if not (layer := folder_of(key)):
            return False
        policies, (start, end) = self._applier.machine.policies, range_of(layer)
        # This member may not have applied the layer's first secret policy yet.
        reads.append((Detail.POLICIES, start, end))
        if not policies.secrets or policies.is_secret(key):
            return False
        return any(each.secret for each in policies.overlapping(start, end))
