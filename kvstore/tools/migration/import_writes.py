"""The writes of a live import, which never overwrite a client's write at the destination.

Each transaction has three parts: a condition that its keys are unchanged since the import wrote
them, the changes, and the new progress record. The record reveals whether a transaction with a lost
response was applied, and lets a stopped import resume exactly where it left off.

A key that has changed since then belongs to a client that has switched over. Later changes to it at
the source are ignored.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import NamedTuple

from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError, KvstoreError
from kvstore.tools.common.retry import with_retries
from kvstore.tools.migration.conflict_watch import IMPORT_KEYS, PROGRESS_KEY, ClientWrites
from kvstore.tools.migration.import_leases import ImportedLeases
from kvstore.tools.migration.import_revision import SCRATCH_KEY, DestinationRevision
from kvstore.tools.migration.replicator import PAGE_KEYS
from kvstore.types import (
    SYSTEM_PREFIX,
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    KeyValue,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnResponse,
)


class ImportConflictError(KvstoreError):
    """The import cannot use this destination. The message explains what to do."""


class KeyImport(NamedTuple):
    """A change to one key.

    Attributes:
        key: The key.
        value: The new value, or None for a deletion.
        lease: The lease ID, or 0.
        before: The previous value; None if the key did not exist or the value is unknown.
        lease_before: The previous lease ID.
    """

    key: bytes
    value: bytes | None
    lease: int = 0
    before: bytes | None = None
    lease_before: int = 0


class ImportWriter:
    """Writes an import's changes to the destination.

    Args:
        destination: The cluster to write to.
        clients: Tracks the clients' writes there.
        leases: The imported leases.
        report: Called with status messages.
        pause: Sleeps for a number of seconds.

    Attributes:
        started_empty: Whether this run started with an empty destination, rather than resuming.
        own_until: The revision up to which the destination's data came from a snapshot.
        client_keys: The keys that clients have written or deleted.
        total: The number of changes written.
        revision: The destination's revision.
    """

    def __init__(
        self,
        destination: Client,
        clients: ClientWrites,
        leases: ImportedLeases,
        report: Callable[[str], None],
        pause: Callable[[float], None],
    ) -> None:
        self._destination = destination
        self._clients = clients
        self._leases = leases
        self._report = report
        self._pause = pause
        self._progress_revision = 0
        # The mod revision at which the import left each key; 0 if it is absent.
        self._written_at: dict[bytes, int] = {}
        # Keys that may expire with their lease.
        self._leased: set[bytes] = set()
        self.started_empty = False
        self.own_until = 0
        self.client_keys = clients.keys
        self.total = 0
        self.revision = DestinationRevision(destination, report, pause)

    def progress(self) -> tuple[bytes | None, int]:
        """Return the stored progress record and the destination's current revision."""
        response = self._destination.get(PROGRESS_KEY)
        assert response.header is not None, "a range response has a header"
        record = response.kvs[0] if response.kvs else None
        self._progress_revision = record.mod_revision if record else 0
        self.revision.known = response.header.revision
        return record.value if record else None, response.header.revision

    def watch_clients(self) -> None:
        """Start tracking what clients have written since the import last wrote."""
        self._clients.begin((self._progress_revision or self.revision.known) + 1)

    def has_keys(self) -> bool:
        """Check whether the destination has any keys."""
        pairs = self._destination.get(b"\0", b"\0", limit=2, keys_only=True).kvs
        return any(pair.key != SCRATCH_KEY for pair in pairs)

    def missing(self, changes: Sequence[KeyImport]) -> list[KeyImport]:
        """Return the changes whose keys do not exist at the destination."""
        pairs = self._look_up(change.key for change in changes)
        return [change for change in changes if change.key not in pairs]

    def present(self, after: bytes, last: bytes) -> dict[bytes, KeyValue]:
        """Return the keys in the range (after, last]. An empty ``last`` means no upper bound."""
        pairs: dict[bytes, KeyValue] = {}
        end = last + b"\0"  # On its own, a NUL byte means no upper bound.
        start = after + b"\0"
        while True:
            page = self._retry(partial(self._destination.get, start, end, limit=PAGE_KEYS))
            pairs |= {pair.key: pair for pair in page.kvs}
            if not page.more:
                return pairs
            start = page.kvs[-1].key + b"\0"

    def write(self, changes: Sequence[KeyImport], progress: bytes) -> None:
        """Write changes to distinct keys, together with the new progress record.

        Raises:
            KvError: Either side rejected a request. An outage is retried instead.
            ImportConflictError: Another import is writing to the destination.
        """
        pending = [
            change
            for change in changes
            if change.key not in IMPORT_KEYS and not change.key.startswith(SYSTEM_PREFIX)
        ]
        if not self.started_empty:
            self._load_revisions(pending)
        pending = [change for change in pending if not self._is_lease_expiry(change)]
        while True:
            pending = [
                self._with_lease(change) for change in pending if change.key not in self.client_keys
            ]
            revision = self._try_write(pending, progress)
            if revision:
                break
        self._progress_revision = self.revision.known = revision
        self.total += len(pending)
        for change in pending:
            self._written_at[change.key] = 0 if change.value is None else revision
            if change.lease:
                self._leased.add(change.key)
            else:
                self._leased.discard(change.key)

    # --- keys -------------------------------------------------------------------------------------

    def _try_write(self, changes: Sequence[KeyImport], progress: bytes) -> int:
        """Write if no key has changed. Return the new revision, or 0 to retry."""
        expected = {change.key: self._written_at.get(change.key, 0) for change in changes}
        expected[PROGRESS_KEY] = self._progress_revision
        conditions = [
            Compare(target=CompareTarget.MOD, key=key, mod_revision=revision)
            for key, revision in expected.items()
        ]
        writes = [RequestOp(request_put=PutRequest(PROGRESS_KEY, progress))]
        writes += map(_operation, changes)
        reads = [
            RequestOp(request_range=RangeRequest(key, keys_only=key != PROGRESS_KEY))
            for key in expected
        ]
        try:
            response = self._retry(lambda: self._destination.txn(conditions, writes, reads))
        except KvError as error:
            if error != ErrorKind.LEASE_NOT_FOUND.error():
                raise
            self._leases.forget()
            return 0
        if response.succeeded:
            assert response.header is not None, "a txn response has a header"
            return response.header.revision
        pairs = _pairs(response)
        record = pairs.get(PROGRESS_KEY)
        if record is not None and record.value == progress:
            # An earlier attempt succeeded, but its response was lost.
            return record.mod_revision
        if (record.mod_revision if record else 0) != self._progress_revision:
            raise ImportConflictError(
                "another import writes to the destination, or the destination was restored or "
                "replaced; make sure that only one import runs, and start it again"
            )
        for change in changes:
            pair = pairs.get(change.key)
            if (pair.mod_revision if pair else 0) != expected[change.key]:
                self._classify_conflict(change, pair)
        return 0

    def _classify_conflict(self, change: KeyImport, pair: KeyValue | None) -> None:
        """Decide whether an unexpected change was a lease expiry or a client's write."""
        if pair is None and (change.value is None or change.key in self._leased):
            self._written_at[change.key] = 0
        else:
            self.client_keys.add(change.key)

    def _load_revisions(self, changes: Sequence[KeyImport]) -> None:
        """Load the revisions at which a snapshot or an earlier run left these keys."""
        unknown = [
            change
            for change in changes
            if change.key not in self._written_at and change.key not in self.client_keys
        ]
        if not unknown:
            return
        pairs = self._look_up(change.key for change in unknown)
        own = self._own_revisions({pair.mod_revision for pair in pairs.values()})
        for change in unknown:
            key, pair = change.key, pairs.get(change.key)
            if change.lease_before:
                self._leased.add(key)
            if pair is None and change.before is None:
                self._written_at[key] = 0
            elif pair is None:
                self._classify_conflict(change, pair)
            elif pair.mod_revision <= self.own_until or (
                pair.value == change.before if own is None else pair.mod_revision in own
            ):
                self._written_at[key] = pair.mod_revision
            else:
                self.client_keys.add(key)

    def _own_revisions(self, revisions: set[int]) -> set[int] | None:
        """Return the revisions that an import created, recognized by their progress record. Return
        None if compaction makes that impossible.
        """
        reads = [
            RequestOp(request_range=RangeRequest(PROGRESS_KEY, revision=revision))
            for revision in revisions
        ]
        try:
            reply = self._retry(lambda: self._destination.txn([], reads))
        except KvError as error:
            if error != ErrorKind.COMPACTED.error():
                raise
            return None
        recorded = {
            pair.mod_revision
            for response in reply.responses
            if response.response_range is not None
            for pair in response.response_range.kvs
        }
        return recorded & revisions

    def _look_up(self, keys: Iterable[bytes]) -> dict[bytes, KeyValue]:
        reads = [RequestOp(request_range=RangeRequest(key)) for key in keys]
        return _pairs(self._retry(lambda: self._destination.txn([], reads)))

    # --- leases -----------------------------------------------------------------------------------

    def _is_lease_expiry(self, change: KeyImport) -> bool:
        """Check whether a deletion was a lease expiry at the source. At the destination, the key
        lives for as long as a client renews the lease.
        """
        lease = change.lease_before
        if change.value is not None or not lease:
            return False
        return self._retry(lambda: self._leases.has_ended(lease))

    def _with_lease(self, change: KeyImport) -> KeyImport:
        """Ensure that the change's lease exists, or turn the change into a deletion if it has
        expired.
        """
        lease = change.lease
        if not lease or self._retry(lambda: self._leases.ensure(lease)):
            return change
        return change._replace(value=None, lease=0)

    def _retry[T](self, call: Callable[[], T]) -> T:
        return with_retries(call, self._report, self._pause)


def _operation(change: KeyImport) -> RequestOp:
    if change.value is None:
        return RequestOp(request_delete_range=DeleteRangeRequest(change.key))
    return RequestOp(request_put=PutRequest(change.key, change.value, change.lease))


def _pairs(reply: TxnResponse) -> dict[bytes, KeyValue]:
    """Collect the keys from a transaction's range responses."""
    ranges = [response.response_range for response in reply.responses]
    return {pair.key: pair for pairs in ranges if pairs is not None for pair in pairs.kvs}
