"""A watch that tracks the keys that clients write at an import's destination.

Every revision that the import creates also changes one of its own keys. Any other revision is a
client's write or a lease expiry.
"""

import itertools
import threading
from collections.abc import Callable
from typing import Final

from kvstore.client import WatchCanceledError
from kvstore.errors import KvError
from kvstore.tools.migration.import_revision import SCRATCH_KEY
from kvstore.tools.migration.replicator import SourcePrefix, revision_of
from kvstore.types import Event, EventType

PROGRESS_KEY: Final = b"kvstore/import"
"""The key that stores an import's progress."""
IMPORT_KEYS: Final = (PROGRESS_KEY, SCRATCH_KEY)
"""The keys that the import itself uses; they are never copied."""


class ClientWrites:
    """Watches the destination for client writes, in a background thread.

    Args:
        destination: The cluster to watch.
        report: Called with a warning when writes may have been missed.

    Attributes:
        keys: The keys that clients have written or deleted.
    """

    def __init__(self, destination: SourcePrefix, report: Callable[[str], None]) -> None:
        self._destination = destination
        self._report = report
        self._caught_up = threading.Event()
        self._error: KvError | None = None
        self.keys: set[bytes] = set()

    def begin(self, revision: int) -> None:
        """Start watching from a revision, and return once caught up.

        Raises:
            KvError: The destination rejected the watch.
        """
        last = self._destination.revision()
        if revision > last:
            self._caught_up.set()
        thread = threading.Thread(target=self._follow, args=(revision, last), daemon=True)
        thread.start()
        self._caught_up.wait()
        if self._error is not None:
            raise self._error

    def _follow(self, revision: int, last: int) -> None:
        try:
            try:
                self._record_all(revision, last)
            except WatchCanceledError as error:
                if not error.compact_revision:
                    raise
                self._report(
                    "the destination compacted some client writes made while no import was "
                    "running: keys that were deleted then may reappear"
                )
                self._record_all(error.compact_revision, last)
        except KvError as error:
            if self._caught_up.is_set():
                self._report(f"cannot track client deletions at the destination: {error.message}")
            self._error = error
            self._caught_up.set()

    def _record_all(self, revision: int, last: int) -> None:
        for events, next_revision in self._destination.changes(revision, prev_kv=True):
            for _, group in itertools.groupby(events, revision_of):
                by_key = {event.kv.key: event for event in group if event.kv is not None}
                if by_key.keys().isdisjoint(IMPORT_KEYS):
                    self.keys |= {key for key, event in by_key.items() if not _is_expiry(event)}
            if next_revision > last:
                self._caught_up.set()


def _is_expiry(event: Event) -> bool:
    """Check whether the event may be a lease expiry."""
    before = event.prev_kv
    return event.type is EventType.DELETE and before is not None and before.lease != 0
