"""CRC32C hashes for comparing state across members.

``hash_versions`` covers the versions that a compaction at a given revision would keep. The result
is the same on every member, before and after that compaction. (etcd instead caches the hash at
compaction time for the life of the process.)

``hash_state`` covers all replicated state, and is comparable only at the same applied index.
"""

from typing import TYPE_CHECKING, Final

import google_crc32c

from kvstore.store.apply.rolling_hash import extend_by_version
from kvstore.util.time_slicing import Budget, Sliced

if TYPE_CHECKING:
    from kvstore.store.apply.snapshot_writer import Capture
    from kvstore.store.mvcc.store import Store

_STEP: Final = 64
"""Versions hashed between budget checks."""

_NO_VERSIONS: Final = int(google_crc32c.value(b"no versions"))
"""The initial hash. It is nonzero because JSON responses omit zero fields."""


def hash_versions(store: Store, revision: int, budget: Budget) -> Sliced[int]:
    """Hash the versions up to ``revision`` that a compaction at that revision would keep.

    These are the latest version of each key, plus tombstones written at exactly that revision. The
    revision must be readable; below 1 there are no versions.
    """
    stop = store.log_position(revision + 1)
    pin = store.pin()
    try:
        crc = _NO_VERSIONS
        ordinal = 0
        while ordinal < stop:
            records, ordinal = store.log_slice(ordinal, _STEP, stop)
            for record in store.survivors(records, revision):
                crc = extend_by_version(crc, record)
            pin.read_upto = ordinal
            if budget.spent():
                yield
        return crc
    finally:
        store.unpin(pin)


def hash_state(capture: Capture, budget: Budget) -> Sliced[int]:
    """Hash a captured state and close the capture."""
    try:
        crc = 0
        for chunk in capture.chunks():
            crc = google_crc32c.extend(crc, chunk)
            if budget.spent():
                yield
        return crc
    finally:
        capture.close()
