"""Rate limiting with the generic cell rate algorithm (GCRA, ITU-T I.371).

The counters are in memory shared by all workers of a gateway, so it does not matter which worker
has a client's connection. Gateways do not coordinate per request; each admits its share of the
limit.

GCRA keeps one number per client: the time until which its allowance is used up. After that time
there is nothing to remember, and the slot is free for another client::

    8 bytes  hash of the counter's key
    8 bytes  the time, on the machine's monotonic clock

The hash selects a row of four slots. If all are in use, the slot that expires first is evicted,
which resets its client's limit. Two workers that write simultaneously may admit one extra request.
"""

from math import ceil
from mmap import mmap
from typing import TYPE_CHECKING, Final

from kvstore.routes.errors import GatewayError

if TYPE_CHECKING:
    from kvstore.routes.table.policy import RateLimit
    from kvstore.shared.http.request_head import RequestHead

ROWS: Final = 1 << 14
SLOTS_PER_ROW: Final = 4
MEMORY_BYTES: Final = ROWS * SLOTS_PER_ROW * 16


class RateLimits:
    """The rate limit counters of a gateway.

    Args:
        memory: ``MEMORY_BYTES`` of zeroed shared memory, or None for private memory.

    Attributes:
        gateways: The number of gateways that share each limit.
    """

    def __init__(self, memory: mmap | None = None) -> None:
        view = memoryview(memory if memory is not None else bytearray(MEMORY_BYTES))
        self._hashes = view.cast("q")
        self._times = view.cast("d")
        self.gateways = 1

    def take(self, counted: tuple[str, str | bytes], limit: RateLimit, now: float) -> float:
        """Admit a request and return 0, or return the seconds to wait.

        Args:
            counted: The route name and the client's key (see ``counted_by``).
            limit: The route's limit.
            now: The time on the machine's monotonic clock.
        """
        seconds_each = limit.seconds / limit.requests * self.gateways
        burst = max(1.0, limit.burst / self.gateways)
        # Include the limit in the hash, so that changing it resets the counter.
        index, until = self._find(hash((counted, limit)), now)
        wait = until - now - seconds_each * (burst - 1)
        if wait > 0:
            return wait
        self._times[index] = max(until, now) + seconds_each
        return 0.0

    def _find(self, hashed: int, now: float) -> tuple[int, float]:
        """Return the index and value of a counter's time, allocating a slot if needed."""
        hashes, times = self._hashes, self._times
        row = hashed % ROWS * SLOTS_PER_ROW * 2
        first, soonest = row, times[row + 1]
        for at in range(row, row + SLOTS_PER_ROW * 2, 2):
            time = times[at + 1]
            if hashes[at] == hashed:
                return at + 1, time
            if time < soonest:
                first, soonest = at, time
        hashes[first] = hashed
        times[first + 1] = now
        return first + 1, now


def counted_by(limit: RateLimit, head: RequestHead, consumer: str, address: bytes) -> str | bytes:
    """Return a request's counter key. Anonymous consumers are counted by address."""
    if not limit.by:
        return ""
    if limit.by == "consumer" and consumer:
        return consumer
    if limit.by.startswith("header:"):
        return head.first(limit.by.removeprefix("header:").encode()) or b""
    return address


def rate_limit_error(route: str, wait_seconds: float) -> GatewayError:
    """Return the 429 response for a rate-limited request."""
    seconds = ceil(wait_seconds)
    return GatewayError(
        429,
        f"Too many requests for route {route}",
        f"Try again in {seconds} s.",
        b"Retry-After: %d\r\n" % seconds,
    )
