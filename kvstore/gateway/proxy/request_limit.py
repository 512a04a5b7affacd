"""The limit on an instance's concurrent requests, from its metadata ``max_requests``.

As with rate limits, the workers of a gateway count together, and each gateway uses its share. Every
worker has a row of counters in shared memory, which only it writes::

    cell 0           1 while it has requests in a queue
    4,096 cells      how many milliseconds its oldest request has waited, by the request's lane
    the other cells  its requests in flight, by a hash of the instance

An instance's count is the sum of a column, so a worker that replaces a crashed one just clears its
row. Each instance has two columns and uses the smaller sum (a count-min sketch), so that one hash
collision does no harm. Two workers that take the last slot simultaneously admit one extra request.
"""

from collections.abc import Callable, Mapping, Sequence
from hashlib import blake2b
from mmap import mmap
from typing import Final, NamedTuple
from zlib import crc32

from kvstore.gateway.shared_memory import REQUESTS_ROW_BYTES
from kvstore.routes.services.instances import ServiceInstance, instance_id
from kvstore.types.load_options import max_requests

_COLUMNS: Final = REQUESTS_ROW_BYTES // 4
_LANES: Final = 4096
_FIRST_COUNT: Final = 1 + _LANES


class RequestLimit(NamedTuple):
    """An instance's limit for all gateways together, and the columns that count its requests."""

    requests: int
    columns: tuple[int, int]


def limit_of(instance: ServiceInstance) -> RequestLimit | None:
    """Return an instance's limit, or None if it has none."""
    requests = max_requests(instance.metadata)
    if requests is None:
        return None
    digest = blake2b(repr(instance_id(instance)).encode(), digest_size=8).digest()
    first, second = (
        _FIRST_COUNT + int.from_bytes(half) % (_COLUMNS - _FIRST_COUNT)
        for half in (digest[:4], digest[4:])
    )
    return RequestLimit(requests, (first, second))


def lane_of(instances: Sequence[ServiceInstance], retries: int) -> int:
    """Return a column that all workers give to the requests that wait for the same instances."""
    return 1 + crc32(repr((instance_id(instances[0]), len(instances), retries)).encode()) % _LANES


class RequestCounts:
    """The requests in flight to the instances that have a limit.

    Args:
        memory: ``SharedBuffers.requests``, or None for private memory.
        worker: This worker's index.

    Attributes:
        gateways: The number of gateways that share each limit.
    """

    def __init__(self, memory: mmap | None = None, worker: int = 0) -> None:
        if memory is None:
            memory = mmap(-1, REQUESTS_ROW_BYTES)
        else:
            start = worker * REQUESTS_ROW_BYTES
            memory[start : start + REQUESTS_ROW_BYTES] = bytes(REQUESTS_ROW_BYTES)
        self._cells = memoryview(memory).cast("i")
        self._row = self._cells[worker * _COLUMNS : (worker + 1) * _COLUMNS]
        self._waits: Mapping[int, float] = {}
        self.gateways = 1

    def has_room(self, limit: RequestLimit | None) -> bool:
        """Return whether an instance may get another request. A gateway's share is rounded up."""
        return limit is None or min(map(self._sum, limit.columns)) * self.gateways < limit.requests

    def add(self, limit: RequestLimit, requests: int) -> None:
        """Change this worker's count for an instance."""
        for column in limit.columns:
            self._row[column] += requests

    def set_waiting(self, *, is_waiting: bool) -> None:
        """Tell the other workers whether this one has requests in a queue."""
        self._row[0] = is_waiting

    @property
    def are_others_waiting(self) -> bool:
        """Whether another worker has requests in a queue."""
        return self._sum(0) > self._row[0]

    def set_waits(self, waits: Mapping[int, float]) -> None:
        """Tell all workers how many seconds this one's oldest request in each lane has waited."""
        for lane in self._waits.keys() | waits.keys():
            self._row[lane] = int(1000 * waits.get(lane, 0))
        self._waits = waits

    def longest_wait(self, lane: int) -> float:
        """Return how many seconds the oldest request of all workers in a lane has waited."""
        return max(self._cells[lane::_COLUMNS]) / 1000

    def _sum(self, column: int) -> int:
        return sum(self._cells[column::_COLUMNS])


class Slot:
    """One request's part of an instance's limit, taken on creation."""

    __slots__ = ("_counts", "_limit", "_on_released")

    def __init__(
        self, counts: RequestCounts, limit: RequestLimit, on_released: Callable[[], None]
    ) -> None:
        self._counts = counts
        self._limit: RequestLimit | None = limit
        self._on_released = on_released
        counts.add(limit, 1)

    def release(self) -> None:
        """Stop counting the request. Further calls do nothing."""
        limit, self._limit = self._limit, None
        if limit is not None:
            self._counts.add(limit, -1)
            self._on_released()
