"""Writes a plan, atomically if it fits in one transaction, never overwriting concurrent changes."""

from __future__ import annotations

import os.path
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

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
from kvstore.tools.common.permissions import check_writable
from kvstore.tools.gitops.past import read_listing
from kvstore.types import Compare, TxnResponse
from kvstore.util.quoting import escape_bytes

OPERATIONS_MAX: Final = 128
BYTES_MAX: Final = 1024 * 1024
"""Initial batch limits for a plan that must be split: the server defaults, or slightly less."""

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
        self._retry(lambda: check_writable(self._store.transport, keys))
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
        prefix = os.path.commonprefix([change.key for change in batch]) or b""  # noqa: RUF071 # keys
        listing: Listing = self._retry(lambda: read_listing(self._store, prefix))
        items, hints = listing.items, listing.hints
        if not all(each.is_done(items.get(each.key), hints.get(each.key, "")) for each in batch):
            raise ConcurrentChangeError(
                [each.key for each in batch if not each.is_current(items.get(each.key))]
            )


def is_too_large(error: KvError) -> bool:
    """Check whether a request was rejected for its size or its number of operations."""
    return error.message in _TOO_LARGE or error.message.startswith(_TOO_LARGE_TO_READ)
