"""Writes a plan, atomically if it fits in one transaction, never overwriting concurrent changes."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from kvstore.changes.permissions import check_writable
from kvstore.client import Store
from kvstore.client.batch import write_batch
from kvstore.client.lowlevel import run
from kvstore.documents.planning.changes import (
    PlannedChange,
    always_false,
    batch_of,
    in_batches,
    size_of,
)
from kvstore.documents.planning.listing import Listing
from kvstore.errors import ErrorKind, KvError, KvstoreError
from kvstore.tools.gitops.past import read_listing
from kvstore.types import Compare, TxnResponse
from kvstore.util.prefixes import common_prefix
from kvstore.util.quoting import escape_bytes

OPERATIONS_MAX: Final = 128
BYTES_MAX: Final = 1024 * 1024
"""Initial batch limits for a plan that must be split: the server defaults, or slightly less."""
ATTEMPTS_MAX: Final = 3
"""How often a batch with busy keys is tried before it is halved."""

_TOO_LARGE: Final = (ErrorKind.TOO_MANY_OPS.message, ErrorKind.REQUEST_TOO_LARGE.message)
_TOO_LARGE_TO_READ: Final = ("grpc: received message larger than", "kvstore: more than")


class ConcurrentChangeError(KvstoreError):
    """Some keys changed after the plan was made.

    Attributes:
        keys: The keys that changed.
    """

    def __init__(self, keys: Sequence[bytes]) -> None:
        super().__init__(f"{len(keys)} keys were modified concurrently")
        self.keys = keys


class PlanWriter:
    """Writes changes to a store.

    Args:
        store: The store to write to.
        retry: Calls a function until a member responds. A transaction may therefore be sent twice,
            but its conditions hold only once.
    """

    def __init__(self, store: Store, retry: Callable[[Callable[[], Any]], Any]) -> None:
        self._store = store
        self._retry = retry

    def split(self, changes: Sequence[PlannedChange]) -> list[Sequence[PlannedChange]]:
        """Split changes into transactions that the server accepts. Nothing is written.

        Args:
            changes: At least one change.

        Raises:
            KvError: The user may not write these keys, or a value is too large.
        """
        # Check all keys first, so that a later transaction cannot fail with the plan half applied.
        keys = [change.key for change in changes]
        self._retry(lambda: run(check_writable(self._store.transport.invoke, keys)))
        if self._size_error(changes) is None:
            return [changes]
        operations_max, bytes_max = OPERATIONS_MAX, BYTES_MAX
        while True:
            batches = in_batches(changes, operations_max, bytes_max)
            for batch in (max(batches, key=size_of), max(batches, key=len)):
                if rejection := self._size_error(batch):
                    break
            else:
                return batches
            if batch[0].subject == batch[-1].subject:
                rejection.hint = f"{escape_bytes(batch[0].key)} is too large: {rejection.hint}"
                raise rejection
            operations_max, bytes_max = max(operations_max // 2, 1), bytes_max // 2

    def write(self, batches: Sequence[Sequence[PlannedChange]]) -> Iterator[int]:
        """Run the transactions in order, and yield the revision of each.

        Raises:
            ConcurrentChangeError: Keys have changed. Nothing was written unless a revision was
                yielded.
        """
        if len(batches) > 1:
            for batch in batches:
                if not self._send([], [change.condition() for change in batch]).succeeded:
                    self._check_done(batch)
        for batch in batches:
            response = self._send(batch, [change.condition() for change in batch])
            if not response.succeeded:
                # An earlier attempt may have succeeded, and its response was lost.
                self._check_done(batch)
            assert response.header is not None, "response has no header"
            yield response.header.revision

    def write_unchanged(
        self, batches: Sequence[Sequence[PlannedChange]], skipped: set[bytes]
    ) -> Iterator[int]:
        """Like ``write``, but add the keys that have changed to ``skipped``, and write the rest."""
        for batch in batches:
            yield self._write_unchanged(batch, skipped)

    def _write_unchanged(self, batch: Sequence[PlannedChange], skipped: set[bytes]) -> int:
        revision = 0
        for _ in range(ATTEMPTS_MAX):
            response = self._send(batch, [change.condition() for change in batch])
            assert response.header is not None, "response has no header"
            revision = response.header.revision
            if response.succeeded:
                return revision
            batch = self._without_changed(batch, skipped)
            if not batch:
                return revision
        subjects = {change.subject for change in batch}
        if len(subjects) == 1:
            skipped |= subjects
            return revision
        # A smaller batch is quicker to check, and has fewer keys that can change concurrently.
        halves = in_batches(batch, (len(subjects) + 1) // 2, BYTES_MAX)
        return max(self.write_unchanged(halves, skipped))

    def _without_changed(
        self, batch: Sequence[PlannedChange], skipped: set[bytes]
    ) -> list[PlannedChange]:
        """Return the changes that are still needed and possible. A key's markers go with it."""
        listing = self._read(batch)
        pending = _pending(batch, listing)
        skipped.update(it.subject for it in pending if not it.is_current(listing.items.get(it.key)))
        return [change for change in pending if change.subject not in skipped]

    def _send(self, changes: Sequence[PlannedChange], conditions: list[Compare]) -> TxnResponse:
        request = batch_of(changes, conditions)
        response: TxnResponse = self._retry(
            lambda: run(write_batch(self._store.transport, request))
        )
        return response

    def _size_error(self, batch: Sequence[PlannedChange]) -> KvError | None:
        """Return the server's error if the batch is too large for one transaction."""
        conditions = [always_false(batch[0].key), *(change.condition() for change in batch[1:])]
        try:
            self._send(batch, conditions)
        except KvError as error:
            if is_too_large(error):
                return error
            raise
        return None

    def _check_done(self, batch: Sequence[PlannedChange]) -> None:
        """Raise an error unless every change in the batch is already in the store."""
        listing = self._read(batch)
        if _pending(batch, listing):
            raise ConcurrentChangeError(
                [each.key for each in batch if not each.is_current(listing.items.get(each.key))]
            )

    def _read(self, batch: Sequence[PlannedChange]) -> Listing:
        prefix = common_prefix([change.key for change in batch])
        listing: Listing = self._retry(lambda: read_listing(self._store, prefix))
        return listing


def _pending(batch: Sequence[PlannedChange], listing: Listing) -> list[PlannedChange]:
    """Return the changes that are not in the store yet."""
    items, hints = listing.items, listing.hints
    return [it for it in batch if not it.is_done(items.get(it.key), hints.get(it.key, ""))]


def is_too_large(error: KvError) -> bool:
    """Check whether a request was rejected for its size or its number of operations."""
    return error.message in _TOO_LARGE or error.message.startswith(_TOO_LARGE_TO_READ)
