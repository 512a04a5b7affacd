"""Directory-style listing of one level of keys under a prefix.

Keys that contain a separator after the prefix are grouped into one child, named up to that
separator. The index locates both ends of the group, and its keys are counted without being read::

    keys             a/1/x   a/1/y   a/2   a/3/x   b
    level of a/      a/1/ (2 keys)   a/2   a/3/ (1 key)

The cost depends on the number of children, not on the number of keys below them.
"""

from collections import deque
from collections.abc import Iterable
from typing import Final

from kvstore.store.mvcc.key_count import KeyCounter
from kvstore.store.mvcc.key_index import KeyIndex
from kvstore.store.mvcc.keyrange import Area, prefix_area
from kvstore.store.mvcc.policies import PolicyTable
from kvstore.store.mvcc.revision_log import RevisionLog
from kvstore.store.mvcc.search import start_of
from kvstore.types import MASK, Child, ChildrenRequest, ChildrenResponse, KeyValue, is_secret_value
from kvstore.util.time_slicing import Budget, Sliced

SEPARATOR: Final = b"/"
"""The default separator."""

CHILDREN_MAX: Final = 10_000
"""The maximum number of children per response, regardless of the requested limit."""

CHILD_OVERHEAD_BYTES: Final = 64
"""Counted against the response size limit for each child, in addition to its name and preview."""

PREVIEW_BYTES: Final = 120

BATCH_KEYS: Final = 32
"""Keys fetched from the index per step."""


class Level:
    """A listing of one level at one revision.

    Args:
        index: The key index.
        counter: Counts the keys in each group.
        request: The level to list.
        areas: The ranges that the caller may read: disjoint, sorted and under the prefix.
        revision: A readable revision.
        log: Provides the time of each key's last write.
        policies: Determine which values are secret.
    """

    def __init__(
        self,
        index: KeyIndex,
        counter: KeyCounter,
        request: ChildrenRequest,
        areas: Iterable[Area],
        revision: int,
        log: RevisionLog,
        policies: PolicyTable,
    ) -> None:
        self._index = index
        self._counter = counter
        self._request = request
        self._separator = request.separator or SEPARATOR
        self._revision = revision
        self._log = log
        self._policies = policies
        # Areas are dropped as the scan passes them.
        self._areas = deque(areas)

    def read(self, budget: Budget, bytes_max: int) -> Sliced[ChildrenResponse]:
        """Return the children that fit the limit and ``bytes_max``, but at least one."""
        limit = min(self._request.limit, CHILDREN_MAX) if self._request.limit > 0 else CHILDREN_MAX
        count = yield from self._count(b"", None, budget)
        page: list[Child] = []
        next_name = b""
        cursor: bytes | None = self._start_key()
        size = 0
        while cursor is not None and not next_name:
            children, cursor = yield from self._step(cursor, budget)
            for child in children:
                size += len(child.name) + len(child.preview) + CHILD_OVERHEAD_BYTES
                if page and (len(page) == limit or size > bytes_max):
                    next_name = child.name
                    break
                page.append(child)
            if budget.spent():
                yield
        return ChildrenResponse(None, self._revision, count, page, next_name)

    def _start_key(self) -> bytes:
        """Return the first key to scan, rewinding to the start of ``from_name``'s group."""
        prefix, name = self._request.prefix, self._request.from_name
        group = self._group_name(name) if name.startswith(prefix) else None
        return max(prefix, group or name)

    def _group_name(self, key: bytes) -> bytes | None:
        """Return the name of the key's group, or None if the key is a direct child."""
        end = key.find(self._separator, len(self._request.prefix))
        return None if end < 0 else key[: end + len(self._separator)]

    def _step(self, cursor: bytes, budget: Budget) -> Sliced[tuple[list[Child], bytes | None]]:
        """Return the next children, if any, and the key to resume from (None at the end)."""
        areas = self._areas
        while areas and (high := areas[0][1]) is not None and high <= cursor:
            areas.popleft()
        if not areas:
            return [], None
        low, high = areas[0]
        index, revision = self._index, self._revision
        children: list[Child] = []
        keys = index.keys_from(max(low, cursor), True, high, BATCH_KEYS)
        for key in keys:
            group = self._group_name(key)
            if group is not None:
                first, end = prefix_area(group)
                count = yield from self._count(first, end, budget)
                if count:
                    children.append(Child(group, count))
                return children, end
            record = index.at(key, revision)
            if record is not None:
                children.append(self._child(record))
        return children, keys[-1] + b"\0" if len(keys) == BATCH_KEYS else high

    def _count(self, low: bytes, high: bytes | None, budget: Budget) -> Sliced[int]:
        """Count the readable keys in ``[low, high)``."""
        count = 0
        for first, end in self._areas:
            if high is not None and first >= high:
                break
            upto = high if end is None or (high is not None and high < end) else end
            count += yield from self._counter.count(max(first, low), upto, self._revision, budget)
        return count

    def _child(self, record: KeyValue) -> Child:
        child = Child(record.key, 0, record.create_revision, record.mod_revision, record.version)
        child.time = self._log.time_of(record.mod_revision)
        if not self._request.reveal and is_secret_value(self._policies, record.key, record.value):
            child.preview, child.masked = MASK, True
        else:
            child.value_bytes = len(record.value)
            child.preview = start_of(record.value, PREVIEW_BYTES)
        return child
