"""A member's notes on why a service has no instances: they crashed, could not start, or expired.

A member writes each report of a failure to ``FAILURE_KEY``, so that all members note it at the same
revision. Like those of ``expiries.py``, the notes never affect a result, and are in no snapshot or
hash. A member copies the notes from before its snapshot from its peers. They explain a verdict,
but only ``expiries.py`` decides whether an instance is kept.

A note matters only while its service has no instances, so puts need not look at it. It ends when
its instance is deregistered, or when an instance leaves that has served since: that departure is
now the reason for an empty service. An expiry ends only a failure, so that expiries add up.
"""

from collections import OrderedDict, deque
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from kvstore import types as t
from kvstore.store.apply.expiries import INSTANCES_MAX, LEASE_KEYS_MAX
from kvstore.store.mvcc.store import Store
from kvstore.types.prefixes import SERVICES
from kvstore.types.service_health import READY, registered_status, service_prefix
from kvstore.util.time_slicing import Budget, Sliced

SERVICES_MAX: Final = 1000
LEASES_MAX: Final = 1000

_SERVICES_END: Final = b"services0"
_STEP: Final = 64


class Failure(NamedTuple):
    """The failure of a service's program, or the expiry of an instance that was not draining.

    Attributes:
        key: The key of its instance, which may never have been registered.
        reason: The reported reason, or empty for an expiry.
        time: The time of ``revision``, in Unix milliseconds.
    """

    key: bytes
    reason: str
    revision: int
    time: int


def encode_failure(report: t.HealthReportRequest) -> bytes:
    """Return the value of ``FAILURE_KEY`` for a report."""
    return msgspec.json.encode((report.key, report.lease, report.failure[: t.FAILURE_LENGTH_MAX]))


class FailureLog:
    """The latest failure of each service, and its expired instances.

    Each ``index`` is that of the log entry that is being applied.

    Attributes:
        services: The reported failures by the prefix of their service, oldest first.
        expired: The expiries by the key of their instance, oldest first. The key may exist again.
        clearing_index: The last entry that may have ended a note, even one that is unknown here.
    """

    def __init__(self) -> None:
        self.services: OrderedDict[bytes, Failure] = OrderedDict()
        self.expired: OrderedDict[bytes, Failure] = OrderedDict()
        self.clearing_index = 0
        self._expired_keys: dict[bytes, dict[bytes, None]] = {}
        """The keys of ``expired`` by the prefix of their service. No entry is empty."""
        self._leases: deque[int] = deque(maxlen=LEASES_MAX)
        """The leases of failed instances, which may end after their reports."""

    def on_expiry(self, store: Store, keys: Sequence[bytes]) -> None:
        """Note the keys of a lease, just before its expiry deletes them."""
        for key in keys if len(keys) <= LEASE_KEYS_MAX else ():
            is_instance = key.startswith(SERVICES) and len(key) <= t.INSTANCE_KEY_BYTES_MAX
            item = store.get(key) if is_instance else None
            if item is not None and registered_status(key, item.value) in READY:
                self._add(Failure(key, "", store.revision + 1, store.time), is_newest=True)

    def on_publish(self, store: Store, records: Sequence[t.KeyValue], index: int) -> None:
        """Follow the versions that a transaction, a deletion or the end of a lease has written."""
        if records[0].key == t.FAILURE_KEY:
            self._on_report(records[0], store.time)
            return
        for record in records:
            if _is_departure(record):
                self.clearing_index = index
                self._on_departure(store, record)

    def on_large_revision(self, store: Store, index: int, budget: Budget) -> Sliced[None]:
        """Follow the unpublished versions in slices, if they are too many for ``on_publish``."""
        self.clearing_index = index
        ordinal, end = store.log_end, store.log_end + store.unpublished_count
        while ordinal < end and (self.services or self.expired):
            records, ordinal = store.log_unpublished(ordinal, _STEP)
            for tombstone in filter(_is_departure, records):
                self._on_departure(store, tombstone)
                if budget.spent():
                    yield
            if budget.spent():
                yield

    def on_delete(self, request: t.DeleteRangeRequest, index: int) -> None:
        """Forget the notes of deregistered instances, whose keys are usually gone already."""
        start, end = request.key, request.range_end or request.key + b"\0"
        end = _SERVICES_END if end == b"\0" else end
        if start >= _SERVICES_END or end <= SERVICES:
            return
        self.clearing_index = index
        if request.range_end:
            notes = [*self.services.values(), *self.expired.values()]
            keys = [each.key for each in notes if start <= each.key < end]
        else:
            keys = [start]
        for key in keys:
            self._forget_expiry(key)
            failure = self.services.get(service_prefix(key))
            if failure is not None and failure.key == key:
                del self.services[service_prefix(key)]

    def add_copy(self, note: Failure) -> None:
        """Add a peer's note, which nothing has ended since. Copies arrive newest first."""
        known = self.note_like(note)
        if known is None or known.revision < note.revision:
            self._add(note, is_newest=False)

    def note_like(self, note: Failure) -> Failure | None:
        """Return the current note of the same kind on the same service or expired instance."""
        if note.reason:
            return self.services.get(service_prefix(note.key))
        return self.expired.get(note.key)

    def _add(self, note: Failure, *, is_newest: bool) -> None:
        service = service_prefix(note.key)
        if note.reason:
            self.services[service] = note
            self.services.move_to_end(service, last=is_newest)
            if len(self.services) > SERVICES_MAX:
                self.services.popitem(last=False)
        else:
            self.expired[note.key] = note
            self.expired.move_to_end(note.key, last=is_newest)
            self._expired_keys.setdefault(service, {})[note.key] = None
            if len(self.expired) > INSTANCES_MAX:
                self._forget_expiry(next(iter(self.expired)))

    def _forget_expiry(self, key: bytes) -> None:
        if self.expired.pop(key, None):
            keys = self._expired_keys[service_prefix(key)]
            del keys[key]
            if not keys:
                del self._expired_keys[service_prefix(key)]

    def _on_report(self, record: t.KeyValue, time: int) -> None:
        try:
            key, lease, reason = msgspec.json.decode(record.value, type=tuple[bytes, int, str])
        except ValueError:
            return  # The key was deleted, or no member wrote it.
        if lease:
            self._leases.append(lease)
        self._add(Failure(key, reason, record.mod_revision, time), is_newest=True)

    def _on_departure(self, store: Store, tombstone: t.KeyValue) -> None:
        key, service = tombstone.key, service_prefix(tombstone.key)
        expiry = self.expired.get(key)
        has_expired = expiry is not None and expiry.revision == tombstone.mod_revision
        if not has_expired:
            self._forget_expiry(key)
        if service not in self.services and service not in self._expired_keys:
            return
        last = store.version_at(key, tombstone.mod_revision - 1)
        if last is None or last.lease in self._leases:
            return
        if service in self.services and _has_served_since(last, self.services[service]):
            del self.services[service]
        if not has_expired:
            for other in list(self._expired_keys.get(service, ())):
                note = self.expired[other]
                if note.revision < tombstone.mod_revision and _has_served_since(last, note):
                    self._forget_expiry(other)


def _is_departure(record: t.KeyValue) -> bool:
    return not record.version and record.key.startswith(SERVICES)


def _has_served_since(last: t.KeyValue, note: Failure) -> bool:
    """Return whether an instance, given its last version, has served since a note was made."""
    # A first version that is draining is only the marker of a late deregistration.
    was_drained_since = last.version > 1 and last.mod_revision > note.revision
    return was_drained_since or registered_status(last.key, last.value) in READY
