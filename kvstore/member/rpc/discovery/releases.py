"""Distinguishes a service's releases from its restarts, by the versions in its registrations.

A registration starts a version unless it repeats the version of a registered instance, of the same
instance's previous registration, or of the service's previous registration. The last case is a sole
instance that returns under a new name. Only replicated history is read, so all members agree.
"""

from collections import Counter
from operator import attrgetter
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.store.mvcc.keyrange import prefix_area
from kvstore.store.mvcc.store import Store
from kvstore.types.service_instance import stored_instance
from kvstore.util.time_slicing import Budget, Sliced

RECORDS_MAX: Final = 10_000
"""A service with more keys and writes in its history is treated as having no history."""

_STEP: Final = 256


class Start(msgspec.Struct, frozen=True, gc=False):
    """The registration with which an instance's code began to run, as far as history shows.

    Attributes:
        released: Its version, if the service is known to have run another one before. If it is
            empty, the registration may be a release or only a restart.
    """

    revision: int
    key: bytes
    released: str = ""


def version_of(record: t.KeyValue) -> str:
    """Return the version in a registration, or an empty string."""
    instance = stored_instance(record.key, record.value)
    return instance.version if instance else ""


def version_starts(
    store: Store, prefix: bytes, revision: int, budget: Budget
) -> Sliced[dict[str, Start]]:
    """Return the latest start of each version that was registered under a service's prefix."""
    compacted = store.compacted_revision
    starts: dict[str, Start] = {}
    last_versions: dict[bytes, str] = {}
    registered: dict[bytes, str] = {}
    running: Counter[str] = Counter()
    previous: str | None = None
    for record in (yield from _history(store, prefix, compacted, revision, budget)):
        key = record.key
        if record.version:
            version = version_of(record)
            if not running[version] and version not in (previous, last_versions.get(key)):
                # Compaction may have removed earlier registrations of the same version.
                is_release = previous is not None and record.mod_revision > compacted
                starts[version] = Start(record.mod_revision, key, version if is_release else "")
            previous = last_versions[key] = version
        if key in registered:
            running[registered.pop(key)] -= 1
        if record.version:
            registered[key] = last_versions[key]
            running[registered[key]] += 1
        if budget.spent():
            yield
    return starts


def _history(
    store: Store, prefix: bytes, compacted: int, revision: int, budget: Budget
) -> Sliced[list[t.KeyValue]]:
    """Return the writes and deletions in order, without those that a member may have swept."""
    start, end = prefix_area(prefix)
    records: list[t.KeyValue] = []
    for step in range(RECORDS_MAX // _STEP + 1):
        keys = store.known_keys(start, not step, end, _STEP)
        for key in keys:
            if (oldest := store.version_at(key, compacted)) and oldest.version:
                records.append(oldest)
            later = store.history(key, compacted + 1, RECORDS_MAX + 1)
            records += [each for each in later if each.mod_revision <= revision]
            if len(records) > RECORDS_MAX:
                return []
            if budget.spent():
                yield
        if len(keys) < _STEP:
            return sorted(records, key=attrgetter("mod_revision"))
        start = keys[-1]
    return []
