"""Retained history: the versions that policies keep after compaction.

Only the history RPCs read it, so etcd's API sees ordinary compaction. A key's retained
versions always directly precede its versions in the log: they are dropped oldest first.

A version counts the same against quotas here as in the log, and only in one of them at a time, so
compaction never increases usage.
"""

from collections.abc import Iterator
from heapq import merge
from itertools import islice
from typing import Final
from weakref import WeakSet

import msgspec
from sortedcontainers import SortedList

from kvstore.store.mvcc.keyrange import prefix_area
from kvstore.store.mvcc.policies import PolicyTable, keeps_history
from kvstore.store.mvcc.revision_log import (
    VERSION_OVERHEAD_BYTES,
    Attribution,
    prefix_quota_bytes,
    version_bytes,
)
from kvstore.types import KeyValue, Policy
from kvstore.util.time_slicing import Budget, Sliced

RETAINED_OVERHEAD_BYTES: Final = 512
"""The memory used by a retained version besides its key, value and message."""

_STEP: Final = 32
"""Versions handled between budget checks."""
_NO_REVISION: Final = 1 << 63
"""Sorts after every revision."""


class PastVersion(msgspec.Struct, gc=False):
    """A version or tombstone with the details of its revision.

    Attributes:
        time: When it was written, in Unix milliseconds, or 0 if unknown.
        replaced: When its retention period started: the time of the key's next write or, for a
            tombstone, its own time.
        expires: When the period ends under the current policy, or 0 for never.
        in_log: Whether it is a put that the sweep has yet to remove from the log.
    """

    record: KeyValue
    time: int
    attribution: Attribution | None
    replaced: int = 0
    expires: int = 0
    in_log: bool = False

    @property
    def size_bytes(self) -> int:
        """The size that retaining it counts against the store's quota."""
        return 0 if self.in_log else version_bytes(self.record)

    @property
    def prefix_bytes(self) -> int:
        """The size that retaining it counts against the quotas of its prefixes."""
        return 0 if self.in_log else prefix_quota_bytes(self.record)

    @property
    def memory_bytes(self) -> int:
        """The memory that retaining it uses."""
        if self.in_log:
            return RETAINED_OVERHEAD_BYTES - VERSION_OVERHEAD_BYTES
        text_bytes = 0 if self.attribution is None else self.attribution.size_bytes
        return len(self.record.key) + len(self.record.value) + text_bytes + RETAINED_OVERHEAD_BYTES


type _Item = tuple[bytes, int, PastVersion]
"""A key, a revision and the version. The first two are unique, so versions are never compared."""
type _Position = tuple[bytes, int]
"""Sorts directly before the item with this key and revision."""


class RetainedView:
    """An iterator over batches of the versions that were retained when it was created.

    Copying them would stall the event loop, so it tracks later changes instead.
    """

    def __init__(self, items: SortedList[_Item | _Position]) -> None:
        self._items = items
        self._next: _Position = (b"", 0)
        self._added: set[_Position] = set()
        self._removed: SortedList[_Item | _Position] = SortedList()
        self._rewound: dict[_Position, PastVersion] = {}

    def on_add(self, item: _Item) -> None:
        """Hide a version that was retained later."""
        self._added.add(item[:2])

    def on_remove(self, item: _Item) -> None:
        """Keep a dropped version until it has been read."""
        if item > self._next and item[:2] not in self._added:
            self._removed.add(item)

    def on_rewind(self, version: PastVersion) -> None:
        """Keep a copy of a version whose times are about to change."""
        position = version.record.key, version.record.mod_revision
        self._rewound.setdefault(position, msgspec.structs.replace(version))

    def __iter__(self) -> Iterator[list[PastVersion]]:
        while True:
            sources = _from(self._items, self._next), _from(self._removed, self._next)
            batch = list(islice(merge(*sources), _STEP))
            if not batch:
                return
            self._next = batch[-1][0], batch[-1][1] + 1
            yield [
                self._rewound.get(item[:2], item[2])
                for item in batch
                if item[:2] not in self._added
            ]


class RetainedHistory:
    """The retained versions, indexed by key, revision and expiry time.

    Attributes:
        size_bytes: The size of all retained versions, including overhead.
        used_bytes: The part of it that counts against the store's quota.
    """

    __slots__ = (
        "_by_expiry",
        "_by_key",
        "_by_revision",
        "_policies",
        "_views",
        "size_bytes",
        "used_bytes",
    )

    def __init__(self, policies: PolicyTable) -> None:
        self._policies = policies
        self._by_key: SortedList[_Item | _Position] = SortedList()
        self._by_revision: SortedList[tuple[int, bytes]] = SortedList()
        self._by_expiry: SortedList[tuple[int, bytes, int]] = SortedList()
        self._views: WeakSet[RetainedView] = WeakSet()
        self.size_bytes = self.used_bytes = 0

    def __len__(self) -> int:
        return len(self._by_key)

    # --- Reading --------------------------------------------------------------------------------

    def since(self, key: bytes, revision: int, count: int) -> list[PastVersion]:
        """Return up to ``count`` versions of a key from a revision onward, oldest first."""
        items = _from(self._by_key, (key, revision), (key, _NO_REVISION))
        return [item[2] for item in islice(items, count)]

    def before(self, key: bytes, revision: int) -> PastVersion | None:
        """Return a key's newest version below a revision."""
        item = next(_from(self._by_key, (key, 0), (key, revision), reverse=True), None)
        return None if item is None else item[2]

    def written_at(self, revision: int, count: int) -> list[PastVersion]:
        """Return up to ``count`` of the versions that a revision wrote, sorted by key."""
        pairs = self._by_revision.irange((revision, b""), (revision + 1, b""))
        return [self.since(key, revision, 1)[0] for _, key in islice(pairs, count)]

    def under(self, prefix: bytes) -> Iterator[list[PastVersion]]:
        """Yield the versions under a prefix in batches, between which they may be dropped."""
        high = prefix_area(prefix)[1]
        start, stop = (prefix, 0), None if high is None else (high, 0)
        while batch := list(islice(_from(self._by_key, start, stop), _STEP)):
            start = batch[-1][0], batch[-1][1] + 1
            yield [item[2] for item in batch]

    def keys_from(self, low: bytes, high: bytes | None, count: int) -> list[bytes]:
        """Return up to ``count`` keys in ``[low, high)`` that have retained versions, in order."""
        keys: list[bytes] = []
        start, stop = (low, 0), None if high is None else (high, 0)
        while len(keys) < count and (item := next(_from(self._by_key, start, stop), None)):
            keys.append(item[0])
            start = item[0], _NO_REVISION
        return keys

    def newest_first(self, revision: int) -> Iterator[list[tuple[int, bytes]]]:
        """Yield the revisions and keys up to a revision in batches, in descending order."""
        stop = (revision + 1, b"")
        while batch := list(
            islice(self._by_revision.irange(None, stop, (True, False), reverse=True), 8 * _STEP)
        ):
            stop = batch[-1]
            yield batch

    def is_full(self, key: bytes, count: int) -> bool:
        """Return whether a limit of ``count`` may have dropped versions of a key."""
        return bool(self.since(key, 0, 1)) and self._excess(key, count) >= 0

    @property
    def oldest_time(self) -> int:
        """The timestamp of the oldest version, or 0 if there is none or it is unknown."""
        return self.written_at(self._by_revision[0][0], 1)[0].time if self._by_revision else 0

    def view(self) -> RetainedView:
        """Return the current versions, sorted by key and revision, unaffected by later changes."""
        view = RetainedView(self._by_key)
        self._views.add(view)
        return view

    # --- Changing -------------------------------------------------------------------------------

    def add(self, version: PastVersion, policy: Policy) -> None:
        """Retain a version that is newer than the other retained versions of its key."""
        key, revision = version.record.key, version.record.mod_revision
        item = (key, revision, version)
        self._by_key.add(item)
        self._by_revision.add((revision, key))
        self._schedule(version, policy.keep_seconds)
        self._count(version, 1)
        for view in self._views:
            view.on_add(item)

    def take_over(self, record: KeyValue) -> None:
        """Start counting a version that was swept from the log, if it is retained."""
        items = self._by_key
        position = record.key, record.mod_revision
        item = next(_from(items, position), None) if items else None
        if item is not None and item[2].in_log and item[2].record is record:
            self._count(item[2], -1)
            item[2].in_log = False
            self._count(item[2], 1)

    def limit_count(self, key: bytes, count: int) -> None:
        """Drop a key's oldest versions beyond ``count``. Call it after every ``add``."""
        for _ in range(self._excess(key, count)):
            self._remove(self.since(key, 0, 1)[0])

    def expire(self, now: int, budget: Budget) -> Sliced[None]:
        """Drop the versions whose retention period has ended."""
        steps = 0
        while self._by_expiry and self._by_expiry[0][0] <= now:
            # The key's oldest version goes first, even if it has a later deadline.
            self._remove(self.since(self._by_expiry[0][1], 0, 1)[0])
            steps += 1
            if not steps % _STEP and budget.spent():
                yield

    def rewind(self, time: int, budget: Budget) -> Sliced[None]:
        """Lower the times after ``time`` to it. A retention period then starts at that time."""
        for batch in self.under(b""):
            for version in batch:
                if max(version.time, version.replaced) > time:
                    for view in self._views:
                        view.on_rewind(version)
                    period = version.expires and version.expires - version.replaced
                    version.time = min(version.time, time)
                    version.replaced = min(version.replaced, time)
                    self._schedule(version, period // 1000)
            if budget.spent():
                yield

    def reconsider(self, prefix: bytes, budget: Budget) -> Sliced[None]:
        """Apply the current policies to the versions under a prefix. Call ``expire`` next."""
        for batch in self.under(prefix):
            for version in batch:
                key = version.record.key
                policy = self._policies.match(key)
                if (
                    policy is None
                    or not keeps_history(policy)
                    or (policy.keep_versions and self._excess(key, policy.keep_versions) > 0)
                ):
                    self._remove(version)
                else:
                    self._schedule(version, policy.keep_seconds)
            if budget.spent():
                yield

    def drop(self, prefix: bytes, budget: Budget) -> Sliced[None]:
        """Drop all versions under a prefix."""
        for batch in self.under(prefix):
            for version in batch:
                self._remove(version)
            if budget.spent():
                yield

    def dismantle(self, budget: Budget) -> Sliced[None]:
        """Free the versions incrementally. The history is unusable once this starts."""
        for index in (self._by_expiry, self._by_revision, self._by_key):
            while index:
                for _ in range(min(len(index), 8 * _STEP)):
                    index.pop()
                if budget.spent():
                    yield

    def _excess(self, key: bytes, count: int) -> int:
        """Return how many more than ``count`` versions a key has.

        A final tombstone does not count, because it is the key's current state.
        """
        newest = self.before(key, _NO_REVISION)
        if newest is None:
            return 0
        items = self._by_key
        total = items.bisect_left((key, _NO_REVISION)) - items.bisect_left((key, 0))
        if newest.record.version == 0:
            total -= 1
        return total - count

    def _schedule(self, version: PastVersion, keep_seconds: int) -> None:
        expires = version.replaced + 1000 * keep_seconds if keep_seconds else 0
        if expires == version.expires:
            return
        key, revision = version.record.key, version.record.mod_revision
        if version.expires:
            self._by_expiry.remove((version.expires, key, revision))
        if expires:
            self._by_expiry.add((expires, key, revision))
        version.expires = expires

    def _remove(self, version: PastVersion) -> None:
        key, revision = version.record.key, version.record.mod_revision
        item = (key, revision, version)
        self._by_key.remove(item)
        self._by_revision.remove((revision, key))
        self._schedule(version, 0)
        self._count(version, -1)
        for view in self._views:
            view.on_remove(item)

    def _count(self, version: PastVersion, sign: int) -> None:
        self.size_bytes += sign * version.memory_bytes
        if size := version.size_bytes:
            share = 0 if version.attribution is None else version.attribution.share_bytes
            self.used_bytes += sign * (size + share)
            self._policies.add_bytes(version.record.key, sign * version.prefix_bytes)


def _from(
    items: SortedList[_Item | _Position],
    start: _Position,
    stop: _Position | None = None,
    *,
    reverse: bool = False,
) -> Iterator[_Item]:
    """Iterate over the items between two positions."""
    # Positions are only used for searching, and never stored.
    return items.irange(start, stop, reverse=reverse)  # type: ignore[return-value]
