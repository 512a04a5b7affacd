"""Keeps an import's destination revision from falling behind the source revision.

Clients such as Kubernetes controllers remember the newest revision they saw, and wait silently for
a later one. A running cluster has no call that sets its revision, so the import advances it with
writes to a scratch key. Larger gaps need ``--bump-revision``, which works offline.
"""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError, KvstoreError
from kvstore.tools.common.retry import with_retries
from kvstore.tools.migration.replicator import BUMP_MARGIN

SCRATCH_KEY: Final = b"kvstore/import-revision"
GAP_MAX: Final = 1_000_000
"""The largest gap that is closed by writes. Each one stays in memory until it is compacted."""
_WRITERS: Final = 16
_ROUND_WRITES: Final = 2_000


class RevisionGapError(KvstoreError):
    """The destination is too far behind; the message explains how to bump its revision."""


class DestinationRevision:
    """The revision of the destination.

    Args:
        destination: The cluster that is written to.
        report: Called with status messages.
        pause: Sleeps for a number of seconds.

    Attributes:
        known: A revision that the destination has reached.
        target: The revision that it is being advanced to, or 0.
    """

    def __init__(
        self,
        destination: Client,
        report: Callable[[str], None],
        pause: Callable[[float], None] = time.sleep,
    ) -> None:
        self._destination = destination
        self._report = report
        self._pause = pause
        self.known = 0
        self.target = 0

    def check_gap(self, revision: int) -> None:
        """Reject a revision that would take too many writes to reach.

        Raises:
            RevisionGapError: The gap exceeds ``GAP_MAX``.
        """
        if revision - self.known > GAP_MAX:
            raise RevisionGapError(
                f"the destination is at revision {self.known} and must reach {revision}. A "
                "lower revision freezes clients such as Kubernetes controllers, and the import "
                f"closes gaps of up to {GAP_MAX:,} only. Save the destination with 'kvstore "
                "snapshot save FILE', stop it, restore each member into a new directory with "
                f"'kvstore snapshot restore FILE --bump-revision={revision + BUMP_MARGIN} "
                "--mark-compacted', start it, and run this command again "
                "(see docs/guides/migrating.md)"
            )

    def advance(self, revision: int) -> None:
        """Write until the destination has reached a revision.

        Raises:
            RevisionGapError: The destination is too far behind.
            KvError: The destination rejected a write. An outage is retried instead.
        """
        if self.known >= revision:
            return
        self.check_gap(revision)
        self.target = revision
        with ThreadPoolExecutor(_WRITERS) as writers:
            while self.known < revision:
                # The delete below creates the final revision.
                count = min(max(revision - self.known - 1, 1), _ROUND_WRITES)
                list(writers.map(self._put, range(count)))
                header = self._retry(lambda: self._destination.delete(SCRATCH_KEY)).header
                assert header is not None, "a response has a header"
                self.known = header.revision
        self.target = 0

    def start_at(self, revision: int) -> None:
        """Advance an empty destination to a revision, and compact everything before it.

        A client that resumes a watch from an earlier revision of the source then reloads its
        keys, instead of missing the deletions in between.
        """
        self.advance(revision)
        try:
            self._retry(lambda: self._destination.compact(revision))
        except KvError as error:
            if error == ErrorKind.PERMISSION_DENIED.error():
                self._report(
                    f"this user may not compact; run 'kvstore compaction {revision}' as root "
                    "before clients switch, or a resumed watch may miss deletions"
                )
            elif error != ErrorKind.COMPACTED.error():
                raise

    def _put(self, _: int) -> None:
        self._retry(lambda: self._destination.put(SCRATCH_KEY, b""))

    def _retry[T](self, call: Callable[[], T]) -> T:
        return with_retries(call, self._report, self._pause)
