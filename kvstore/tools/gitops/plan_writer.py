"""Writes a plan, atomically if it fits in one transaction, never overwriting concurrent changes."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from kvstore.client import Item, Outcome, Store, op
from kvstore.errors import ErrorKind, KvError, KvstoreError
from kvstore.tools.common.permissions import check_writable
from kvstore.tools.common.quoting import escape_bytes
from kvstore.tools.gitops.apply_plan import PlannedChange, always_false, in_batches, size_of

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
                if not self._txn(batch, [change.condition() for change in batch], writes=False):
                    self._check_done(batch)
        for batch in batches:
            outcome = self._txn(batch, [change.condition() for change in batch], writes=True)
            if not outcome:
                # An earlier attempt may have succeeded, and its response was lost.
                self._check_done(batch)
            yield outcome.revision

    def _txn(self, batch: Sequence[PlannedChange], when: list[Any], *, writes: bool) -> Outcome:
        then = [change.operation() for change in batch] if writes else []
        outcome: Outcome = self._retry(lambda: self._store.txn(when=when, then=then))
        return outcome

    def _size_error(self, batch: Sequence[PlannedChange]) -> KvError | None:
        """Return the server's error if the batch is too large for one transaction."""
        conditions = [always_false(batch[0].key), *(change.condition() for change in batch[1:])]
        try:
            self._txn(batch, conditions, writes=True)
        except KvError as error:
            if is_too_large(error):
                return error
            raise
        return None

    def _check_done(self, batch: Sequence[PlannedChange]) -> None:
        """Raise an error unless every change in the batch is already in the store."""
        reads = [op.get(change.key) for change in batch]
        items: list[Item | None] = self._retry(lambda: self._store.txn(then=reads)).items
        pairs = list(zip(batch, items, strict=True))
        if not all(change.is_done(item) for change, item in pairs):
            raise ConcurrentChangeError(
                [change.key for change, item in pairs if not change.is_current(item)]
            )


def is_too_large(error: KvError) -> bool:
    """Check whether a request was rejected for its size or its number of operations."""
    return error.message in _TOO_LARGE or error.message.startswith(_TOO_LARGE_TO_READ)
