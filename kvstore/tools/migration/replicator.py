"""Replicates keys, and all later changes in order, from one cluster to another.

Both sides are accessed through etcd's v3 API, so either may be etcd. Each source revision becomes
one transaction at the destination, or several if it has too many changes.

``live_import`` also reads through ``SourcePrefix``, but has its own writer.
"""

import heapq
import itertools
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from operator import itemgetter
from typing import Final

from kvstore.client import Client, ClusterChangedError, prefix_end
from kvstore.errors import Code, KvError
from kvstore.tools.common.retry import may_repeat, with_retries
from kvstore.types import (
    SYSTEM_PREFIX,
    DeleteRangeRequest,
    Event,
    EventType,
    KeyValue,
    PutRequest,
    RangeRequest,
    RequestOp,
    ResponseHeader,
    calls,
)
from kvstore.util.quoting import NAMES_MAX, counted, escape_bytes

PAGE_KEYS: Final = 500
"""Keys per page during the initial copy."""
PAGE_NAMES: Final = 10_000
"""Keys per page when values are not read."""

BATCH_BYTES: Final = 512 * 1024
"""Bytes per transaction during the initial copy. Servers accept up to 1.5 MiB."""

BUMP_MARGIN: Final = 1_000_000_000
"""Added to a suggested ``--bump-revision``, to cover what is written until clients switch."""


class ClusterReplacedError(KvError):
    """The source or destination was replaced by a different cluster during a copy.

    Copying again automatically could overwrite the only good data with an empty or older state.
    """

    def __init__(self, side: str) -> None:
        super().__init__(
            Code.FAILED_PRECONDITION,
            f"the {side} has another cluster ID or a lower revision than expected: it was replaced "
            "or restored from a backup, or --rev is too high. Copying has stopped. Check which "
            "side has the data that you want, then copy it into an empty cluster or prefix",
        )


class SourcePrefix:
    """Reads and watches the keys under a prefix, except those in the reserved namespace.

    Args:
        client: A client for the cluster.
        prefix: The key prefix.
        report: Called with status messages.
        pause: Sleeps for a number of seconds.
        side: The name of this cluster in messages.

    Attributes:
        error: Why ``changes`` is not following the cluster; None while it is.
    """

    def __init__(
        self,
        client: Client,
        prefix: bytes,
        report: Callable[[str], None],
        pause: Callable[[float], None] = time.sleep,
        side: str = "source",
    ) -> None:
        self._client = client
        self._side = side
        self._cluster_id = 0
        self.error: KvError | None = None
        self._prefix = prefix
        self._start = prefix or b"\0"
        self._end = prefix_end(prefix)
        self._tally: tuple[int, int] | None = None
        """The next revision that ``changes`` expects, and the number of keys before it."""
        self._report = report
        self._pause = pause

    def revision(self) -> int:
        """Return the current revision."""
        header = self._client.get(self._start, self._end, limit=1, keys_only=True).header
        assert header is not None, "a range response has a header"
        self._check_cluster(header)
        return header.revision

    def _check_cluster(self, header: ResponseHeader | None) -> None:
        if header is None:
            return
        self._cluster_id = self._cluster_id or header.cluster_id
        if header.cluster_id != self._cluster_id:
            raise ClusterReplacedError(self._side)

    def _on_status(self, error: KvError | None) -> None:
        if error is not None and self.error is None:
            self._report(f"not following the {self._side}: {error.message}")
        elif error is None and self.error is not None:
            self._report(f"following the {self._side} again")
        self.error = error

    def count(self, revision: int, after: bytes) -> int:
        """Count the keys after a given key at a revision."""
        start = after + b"\0" if after else self._start
        return self._client.get(start, self._end, revision=revision, count_only=True).count

    def pages(
        self, revision: int, after: bytes = b"", *, keys_only: bool = False
    ) -> Iterator[list[KeyValue]]:
        """Yield pages of the keys after a given key, in order, at a revision.

        Raises:
            KvError: The source rejected the request, or has compacted the revision.
        """
        start = after + b"\0" if after else self._start
        limit = PAGE_NAMES if keys_only else PAGE_KEYS
        get = partial(self._client.get, revision=revision, limit=limit, keys_only=keys_only)
        while True:
            page = with_retries(partial(get, start, self._end), self._report, self._pause)
            self._check_cluster(page.header)
            yield [pair for pair in page.kvs if not pair.key.startswith(SYSTEM_PREFIX)]
            if not page.more:
                return
            start = page.kvs[-1].key + b"\0"

    def names(self) -> Iterator[bytes]:
        """Yield all current keys in order, without the prefix.

        Raises:
            KvError: The source rejected the request.
        """
        for page in self.pages(self.revision(), keys_only=True):
            yield from (pair.key.removeprefix(self._prefix) for pair in page)

    def is_empty(self) -> bool:
        """Return whether the prefix has no keys."""
        return next(self.names(), None) is None

    def start_tally(self, revision: int) -> None:
        """Count the keys before the revision at which ``changes`` starts, for ``skip_quiet``."""
        try:
            self._tally = revision, self.count(revision - 1, b"")
        except KvError as error:
            # The watch decides whether it can start there.
            if error.code != Code.OUT_OF_RANGE and not may_repeat(error):
                raise

    def skip_quiet(self, next_revision: int) -> int:
        """Return the cluster's next revision if the keys are as before this one, or else this one.

        A watch reports progress only periodically, and the history may be compacted. But if no key
        is newer and their number is the same, then none was written or deleted.
        """
        if self._tally is None or self._tally[0] != next_revision or self.error is not None:
            return next_revision
        try:
            revision = self.revision()
            request = RangeRequest(
                self._start, self._end, 1, revision, keys_only=True, min_mod_revision=next_revision
            )
            newer = self._client.call(calls.RANGE, request).kvs
            is_quiet = not newer and self.count(revision, b"") == self._tally[1]
        except KvError:
            return next_revision
        return max(next_revision, revision + 1) if is_quiet else next_revision

    def changes(
        self, revision: int, *, prev_kv: bool = False, reports_idle: bool = False
    ) -> Iterator[tuple[Sequence[Event], int]]:
        """Yield batches of events from a revision onward, each with the next revision to expect.

        With ``reports_idle``, a quiet prefix yields an empty batch every few seconds.

        Raises:
            KvError: The source rejected the watch. An outage is retried instead.
            ClusterReplacedError: The source was replaced or restored from a backup.
        """
        try:
            with self._client.watch(
                self._start,
                self._end,
                start_revision=revision,
                prev_kv=prev_kv,
                # Advances the next revision even when only other keys change.
                progress_notify=True,
                reports_idle=reports_idle,
                cluster_id=self._cluster_id,
                on_status=self._on_status,
            ) as watch:
                # After an error, a new iterator resumes where the watch stopped.
                while response := with_retries(
                    lambda: next(iter(watch), None), self._report, self._pause
                ):
                    self._check_cluster(response.header)
                    if self._tally is not None:
                        added = sum(map(_keys_added, response.events))
                        self._tally = watch.next_revision, self._tally[1] + added
                    yield list(filter(_is_copied, response.events)), watch.next_revision
        except ClusterChangedError as error:
            raise ClusterReplacedError(self._side) from error


def compare_keys(
    source: SourcePrefix, destination: SourcePrefix
) -> Iterator[tuple[bytes, tuple[int, ...]]]:
    """Yield every key with the sides that have it: 0 for the source, 1 for the destination."""
    sides = zip(source.names(), itertools.repeat(0)), zip(destination.names(), itertools.repeat(1))
    for name, group in itertools.groupby(heapq.merge(*sides), itemgetter(0)):
        yield name, tuple(side for _, side in group)


class ClusterMirror:
    """Mirrors the keys under a prefix from one cluster to another.

    Args:
        source: The cluster to read and watch.
        destination: The cluster to write to.
        prefix: The key prefix at the source.
        new_prefix: The prefix that replaces it at the destination.
        operations_max: The maximum number of operations per transaction.
        report: Called with status messages.
        pause: Sleeps for a number of seconds.

    Attributes:
        source: The keys that are copied.
        destination: The keys under the new prefix.
        destination_revision: The revision of the last write, or 0.
        next_revision: All changes before this source revision are copied; 0 during the initial
            copy.
        total: The number of changes written.
    """

    def __init__(
        self,
        source: Client,
        destination: Client,
        prefix: bytes,
        new_prefix: bytes,
        operations_max: int,
        report: Callable[[str], None],
        pause: Callable[[float], None] = time.sleep,
    ) -> None:
        self.source = SourcePrefix(source, prefix, report, pause)
        self.destination = SourcePrefix(destination, new_prefix, report, pause, "destination")
        self.destination_revision = 0
        self._destination = destination
        self._prefix = prefix
        self._new_prefix = new_prefix
        self._operations_max = operations_max
        self._report = report
        self._pause = pause
        self._last_write: ResponseHeader | None = None
        self.next_revision = 0
        self.total = 0

    def copy(self, revision: int = 0) -> None:
        """Copy all keys at one revision of the source, by default the current one.

        Raises:
            KvError: Either side rejected a request, or the source compacted the revision.
        """
        revision = revision or self.source.revision()
        for page in self.source.pages(revision):
            puts = (self._put(pair.key, pair.value) for pair in page)
            for batch in self._batches(puts):
                self._write(batch)
        self.next_revision = revision + 1

    def report_extra_keys(self) -> None:
        """Name the destination's keys that the source does not have, if there are any.

        Raises:
            KvError: Either side rejected a request.
        """
        if self.destination.is_empty():
            return
        extra = self._extra_keys()
        names = list(map(escape_bytes, itertools.islice(extra, NAMES_MAX)))
        if count := len(names) + sum(1 for _ in extra):
            more = f" and {count - len(names):,} more" if count > len(names) else ""
            self._report(
                f"warning: the destination has {counted(count, 'key')} that the source does not "
                f"have: {', '.join(names)}{more}. Without a saved position, the mirror cannot tell "
                "the destination's own keys from those that the source has deleted, and keeps "
                "them. To delete them all, run this with --prune"
            )

    def _extra_keys(self) -> Iterator[bytes]:
        for name, sides in compare_keys(self.source, self.destination):
            if sides == (1,):
                yield self._new_prefix + name

    def prune(self) -> None:
        """Delete the destination's keys that the source does not have, and report their number.

        Raises:
            KvError: Either side rejected a request.
        """
        deletes = (
            RequestOp(request_delete_range=DeleteRangeRequest(key)) for key in self._extra_keys()
        )
        before = self.total
        try:
            while batch := list(itertools.islice(deletes, self._operations_max)):
                self._write(batch)
        finally:
            self._report(f"keys deleted at the destination: {self.total - before:,}")

    def follow(self, revision: int, on_progress: Callable[[], None] = lambda: None) -> None:
        """Replay changes from a revision onward until an error occurs.

        Raises:
            KvError: Either side rejected a request. An outage is retried instead.
        """
        changes = self.source.changes(revision, reports_idle=True)
        self.next_revision = revision
        for events, next_revision in changes:
            self._replay(events)
            self.next_revision = next_revision
            on_progress()

    def _replay(self, events: Iterable[Event]) -> None:
        for revision, changes in itertools.groupby(events, revision_of):
            operations = [self._operation(event) for event in changes]
            for begin in range(0, len(operations), self._operations_max):
                self._write(operations[begin : begin + self._operations_max])
            self.next_revision = revision + 1

    def _batches(self, operations: Iterable[RequestOp]) -> Iterator[list[RequestOp]]:
        """Split puts into batches that each fit in one transaction."""
        batch: list[RequestOp] = []
        size = 0
        for operation in operations:
            put = operation.request_put
            assert put is not None, "only puts are batched"
            put_size = len(put.key) + len(put.value)
            if batch and (len(batch) == self._operations_max or size + put_size > BATCH_BYTES):
                yield batch
                batch, size = [], 0
            batch.append(operation)
            size += put_size
        if batch:
            yield batch

    def _write(self, operations: list[RequestOp]) -> None:
        # The operations are idempotent, so retrying after an unknown outcome is safe.
        response = with_retries(
            lambda: self._destination.txn([], operations), self._report, self._pause
        )
        last, header = self._last_write, response.header
        if (
            last
            and header
            and (header.cluster_id != last.cluster_id or header.revision < last.revision)
        ):
            raise ClusterReplacedError("destination")
        self._last_write = header
        self.destination_revision = header.revision if header else 0
        self.total += len(operations)

    def _operation(self, event: Event) -> RequestOp:
        pair = event.kv
        assert pair is not None, "an event has a key"
        if event.type is EventType.PUT:
            return self._put(pair.key, pair.value)
        return RequestOp(request_delete_range=DeleteRangeRequest(self._renamed(pair.key)))

    def _put(self, key: bytes, value: bytes) -> RequestOp:
        return RequestOp(request_put=PutRequest(self._renamed(key), value))

    def _renamed(self, key: bytes) -> bytes:
        return self._new_prefix + key.removeprefix(self._prefix)


def _keys_added(event: Event) -> int:
    assert event.kv is not None, "an event has a key"
    return int(event.kv.version == 1) if event.type is EventType.PUT else -1


def _is_copied(event: Event) -> bool:
    return event.kv is None or not event.kv.key.startswith(SYSTEM_PREFIX)


def revision_of(event: Event) -> int:
    """Return the revision of an event."""
    assert event.kv is not None, "an event has a key"
    return event.kv.mod_revision
