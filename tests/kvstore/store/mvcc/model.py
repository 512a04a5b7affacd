"""A reference model of the store that keeps a full copy of every revision."""

from contextlib import contextmanager
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from kvstore.errors import ErrorKind
from kvstore.types import Compare, KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget

if TYPE_CHECKING:
    from collections.abc import Iterator

SMALL_BLOCK_BITS = 3


@contextmanager
def small_blocks() -> Iterator[None]:
    """Shrink blocks to eight slots, so that small tests fill, thin out and drop many.

    Steps shrink to two keys or versions, and sweeps always trail readers.
    """
    slots = 1 << SMALL_BLOCK_BITS
    with (
        patch("kvstore.store.mvcc.compaction._TRAILING_FRACTION_MAX", 1.0),
        patch.multiple(
            "kvstore.store.mvcc.revision_log",
            BLOCK_BITS=SMALL_BLOCK_BITS,
            BLOCK_SLOTS=slots,
            _SLOT_MASK=slots - 1,
            _SPARSE_RECORDS_MAX=slots // 2,
        ),
        patch.multiple("kvstore.store.mvcc.range_query", SMALL_RANGE_KEYS_MAX=2, BATCH_KEYS=2),
        patch.multiple("kvstore.store.mvcc.key_count", LOG_STEP=2, REVISIONS_MAX=2),
    ):
        yield


def in_range(key: bytes, low: bytes, range_end: bytes) -> bool:
    if not range_end:
        return key == low
    return key >= low and (range_end == b"\0" or key < range_end)


class Model:
    """The keys at every revision, and the list of all changes."""

    def __init__(self) -> None:
        self.states: list[dict[bytes, KeyValue]] = [{}, {}]
        self.log: list[KeyValue] = []
        self.compacted = -1
        self.state: dict[bytes, KeyValue] = {}
        self.pending: list[KeyValue] = []

    @property
    def revision(self) -> int:
        return len(self.states) - 1

    def put(self, key: bytes, value: bytes, lease: int = 0) -> None:
        old = self.state.get(key)
        revision = self.revision + 1
        created, version = (old.create_revision, old.version + 1) if old else (revision, 1)
        self.state[key] = KeyValue(key, created, revision, version, value, lease)
        self.pending.append(self.state[key])

    def delete(self, key: bytes) -> None:
        if self.state.pop(key, None) is not None:
            self.pending.append(KeyValue(key, 0, self.revision + 1))

    def publish(self) -> None:
        if self.pending:
            self.states.append(dict(self.state))
            self.log += self.pending
            self.pending = []

    def readable(self, revision: int) -> int:
        if revision > self.revision:
            raise ErrorKind.FUTURE_REVISION.error()
        if revision <= 0:
            return self.revision
        if revision < self.compacted:
            raise ErrorKind.COMPACTED.error()
        return revision

    def compact(self, revision: int) -> None:
        if revision <= self.compacted:
            raise ErrorKind.COMPACTED.error()
        if revision > self.revision:
            raise ErrorKind.FUTURE_REVISION.error()
        self.compacted = revision

    def range(self, request: RangeRequest) -> RangeResponse:
        state = self.states[self.readable(request.revision)]
        records = [
            state[key] for key in sorted(state) if in_range(key, request.key, request.range_end)
        ]
        return expected_range(records, request)

    def kept(self) -> list[KeyValue]:
        """Return the versions that a finished sweep keeps, in log order."""
        keeper: dict[bytes, KeyValue] = {}
        for record in self.log:
            if record.mod_revision <= self.compacted:
                keeper[record.key] = record
        return [
            record
            for record in self.log
            if record.mod_revision >= self.compacted
            or (keeper[record.key] is record and record.version)
        ]


def expected_range(records: list[KeyValue], request: RangeRequest) -> RangeResponse:
    """Return the expected response for a range that contains these sorted records."""
    count = len(records)
    if request.count_only:
        return RangeResponse(count=count)
    limit = request.limit
    for bound, keep in (
        (request.min_mod_revision, lambda r, n: r.mod_revision >= n),
        (request.max_mod_revision, lambda r, n: r.mod_revision <= n),
        (request.min_create_revision, lambda r, n: r.create_revision >= n),
        (request.max_create_revision, lambda r, n: r.create_revision <= n),
    ):
        if bound:
            records = [record for record in records if keep(record, bound)]
    key = {
        SortTarget.KEY: lambda r: r.key,
        SortTarget.VERSION: lambda r: r.version,
        SortTarget.CREATE: lambda r: r.create_revision,
        SortTarget.MOD: lambda r: r.mod_revision,
        SortTarget.VALUE: lambda r: r.value,
    }[SortTarget(request.sort_target)]
    filtered = any(
        (
            request.min_mod_revision,
            request.max_mod_revision,
            request.min_create_revision,
            request.max_create_revision,
        )
    )
    if request.sort_order == SortOrder.NONE and limit > 0 and not filtered:
        records = records[: limit + 1]
    if request.sort_order == SortOrder.DESCEND:
        records = sorted(records, key=key, reverse=True)
    else:
        records = sorted(records, key=key)
    more = 0 < limit < len(records)
    if more:
        records = records[:limit]
    if request.keys_only:
        by_value = request.sort_target == SortTarget.VALUE
        records = [
            KeyValue(
                r.key,
                r.create_revision,
                r.mod_revision,
                r.version,
                b"",
                r.lease if by_value else 0,
            )
            for r in records
        ]
    return RangeResponse(None, records, more, count)


def holds(compare: Compare, state: dict[bytes, KeyValue]) -> bool:
    """Return whether a compare holds for these records."""
    records = [state[k] for k in state if in_range(k, compare.key, compare.range_end)]
    if not records and compare.target == 3:
        return False
    for record in records or [KeyValue()]:
        sides: dict[int, tuple[Any, Any]] = {
            0: (record.version, compare.version or 0),
            1: (record.create_revision, compare.create_revision or 0),
            2: (record.mod_revision, compare.mod_revision or 0),
            3: (record.value, compare.value or b""),
            4: (record.lease, compare.lease or 0),
        }
        left, right = sides.get(compare.target, (0, 0))
        verdict = {0: left == right, 1: left > right, 2: left < right, 3: left != right}
        if not verdict.get(compare.result, True):
            return False
    return True
