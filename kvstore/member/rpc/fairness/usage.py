"""Recent usage by client and by prefix, in bounded memory."""

from collections import Counter
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.store.mvcc.store import Store
from kvstore.util.time_slicing import Budget, Sliced

ROWS_KEPT: Final = 256
"""A table keeps this many of its heaviest rows whenever it reaches twice that size."""
PERIOD_SECONDS: Final = 30.0
"""A report covers the current period and the previous one."""
DEPTH_MAX: Final = 3
PREFIX_BYTES_MAX: Final = 256
SAMPLE_KEYS: Final = 20_000
"""The sizes of prefixes in a larger store are estimated from about this many keys."""
_BATCH_KEYS: Final = 256


class Tally(msgspec.Struct, gc=False):
    """The totals of a set of calls, and the address of the last one."""

    reads: int = 0
    writes: int = 0
    size_bytes: int = 0
    cost: float = 0.0
    address: str = ""

    def add(self, other: Tally) -> None:
        """Add later calls."""
        self.reads += other.reads
        self.writes += other.writes
        self.size_bytes += other.size_bytes
        self.cost += other.cost
        self.address = other.address


class HeavyHitters[K]:
    """The costliest keys of a stream. Totals are lower bounds, because light rows are dropped."""

    def __init__(self) -> None:
        self._rows: dict[K, Tally] = {}
        self._previous: dict[K, Tally] = {}

    def __len__(self) -> int:
        return len(self._rows) + len(self._previous)

    def add(self, key: K, tally: Tally) -> None:
        """Count calls under a key."""
        row = self._rows.get(key)
        if row is None:
            if len(self._rows) >= 2 * ROWS_KEPT:
                self._rows = dict(_heaviest(self._rows, ROWS_KEPT))
            row = self._rows[key] = Tally()
        row.add(tally)

    def rotate(self) -> None:
        """Start a new period, and forget the previous one."""
        self._previous, self._rows = self._rows, {}

    def top(self, count: int) -> list[tuple[K, Tally]]:
        """Return the heaviest keys of both periods, in descending order."""
        merged: dict[K, Tally] = {}
        for key, row in (*self._previous.items(), *self._rows.items()):
            merged.setdefault(key, Tally()).add(row)
        return _heaviest(merged, count)


def _heaviest[K](rows: dict[K, Tally], count: int) -> list[tuple[K, Tally]]:
    return sorted(rows.items(), key=lambda row: -row[1].cost)[:count]


class Usage:
    """The usage tables of one member.

    Attributes:
        clients: Keyed by user and address, of which one is empty.
        prefixes: One table per depth, starting with 1.
        since: When the older period began.
    """

    def __init__(self, now: float) -> None:
        self.clients = HeavyHitters[tuple[str, str]]()
        self.prefixes = [HeavyHitters[bytes]() for _ in range(DEPTH_MAX)]
        self.since = self._began = now

    def add(self, client: tuple[str, str], key: bytes | None, tally: Tally) -> None:
        """Count calls, under the prefixes of ``key`` if they have one."""
        self.clients.add(client, tally)
        if key is not None:
            end = 0
            for table in self.prefixes:
                end = _next_level(key, end)
                table.add(key[:end], tally)

    def advance(self, now: float) -> None:
        """Drop the periods that have ended."""
        periods = int((now - self._began) / PERIOD_SECONDS)
        if periods:
            self._began += periods * PERIOD_SECONDS
            self.since = self._began - PERIOD_SECONDS
            for _ in range(min(periods, 2)):
                self.clients.rotate()
                for table in self.prefixes:
                    table.rotate()


def prefix_of(key: bytes, depth: int) -> bytes:
    """Return a key up to its ``depth``-th or last slash, not counting a leading one."""
    end = 0
    for _ in range(depth):
        end = _next_level(key, end)
    return key[:end]


def _next_level(key: bytes, end: int) -> int:
    """Return the position after the next slash, or ``end`` if there is none."""
    return key.find(b"/", end or 1, PREFIX_BYTES_MAX) + 1 or end


def largest_prefixes(
    store: Store, depth: int, count: int, budget: Budget
) -> Sliced[tuple[list[t.PrefixSize], bool]]:
    """Return the largest prefixes, and whether they were estimated from evenly spaced keys."""
    stride = store.key_count // SAMPLE_KEYS + 1
    keys, sizes = Counter[bytes](), Counter[bytes]()
    offset = 0
    batch = store.known_keys(b"", True, None, _BATCH_KEYS)
    while batch:
        for key in batch[offset::stride]:
            record = store.get(key)
            if record is not None:
                prefix = prefix_of(key, depth)
                keys[prefix] += stride
                sizes[prefix] += stride * (len(key) + len(record.value))
        offset = (offset - len(batch)) % stride
        if budget.spent():
            yield
        batch = store.known_keys(batch[-1], False, None, _BATCH_KEYS)
    rows = [t.PrefixSize(prefix, keys[prefix], size) for prefix, size in sizes.most_common(count)]
    return rows, stride > 1
