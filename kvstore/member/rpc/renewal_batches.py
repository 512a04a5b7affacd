"""Batching of the renewals and polls that clients send in the background."""

import asyncio
import math
from collections.abc import Callable
from typing import Final

from kvstore.member.node.sliced_task import deliver
from kvstore.member.rpc.context import CallContext

BATCH_SECONDS: Final = 0.1
"""How long periodic renewals wait for each other. A quorum round costs as much as ten renewals."""
BATCH_MAX: Final = 128
BATCH_MIN: Final = 3
"""A smaller batch was not worth its wait, so it ends the batching."""
UNBATCHED_PER_SECOND: Final = 20
UNBATCHED_BURST: Final = 64
"""Batching begins when requests exceed that rate by this number."""
PERIODIC_SECONDS: Final = 0.5
"""A request that follows this much silence from its sender is periodic: no caller waits for it."""


class RenewalBatches:
    """Starts periodic renewals together while there are many, and otherwise immediately.

    A batch shares one quorum round. Batching begins once requests have exceeded
    ``UNBATCHED_PER_SECOND`` by ``UNBATCHED_BURST`` in total, for example after 84 requests in one
    second. It ends with the first batch of fewer than ``BATCH_MIN``.

    A renewal skips the wait if its sender made another within ``PERIODIC_SECONDS``. A sender is a
    gRPC stream, or else an address with a token.

    Args:
        slow_seconds: The threshold of the slow request log, which the wait must stay well below.
    """

    def __init__(self, slow_seconds: float = math.inf) -> None:
        self._seconds = min(BATCH_SECONDS, slow_seconds / 3)
        self._senders: set[int] = set()
        self._earlier_senders: set[int] = set()
        """The hashes of the senders in this period of ``PERIODIC_SECONDS``, and in the last."""
        self._waiting: list[Callable[[None], None]] = []
        self._is_batching = False
        self._batch_size = 0
        """The requests since the timer was set, including those that were flushed."""
        self._quiet_at = -math.inf
        """When the unbatched requests so far would have ended at ``UNBATCHED_PER_SECOND``."""

    def is_periodic(self, kind: str, caller: CallContext) -> bool:
        """Record a request, and return False if it has a deadline or is one of a series."""
        if not (self._senders or self._earlier_senders):
            asyncio.get_running_loop().call_later(PERIODIC_SECONDS, self._end_period)
        name = hash((kind, caller.address, caller.token))
        is_recent = name in self._senders or name in self._earlier_senders
        self._senders.add(name)
        return not is_recent and caller.timeout_seconds is None

    def _end_period(self) -> None:
        self._earlier_senders, self._senders = self._senders, set()
        if self._earlier_senders:
            asyncio.get_running_loop().call_later(PERIODIC_SECONDS, self._end_period)

    def add(self, start: Callable[[None], None]) -> None:
        """Call ``start`` within ``BATCH_SECONDS``."""
        if self._is_batching:
            self._waiting.append(start)
            self._batch_size += 1
            if len(self._waiting) >= BATCH_MAX:
                self.flush()
            return
        now = asyncio.get_running_loop().time()
        self._quiet_at = max(self._quiet_at, now) + 1 / UNBATCHED_PER_SECOND
        if round((self._quiet_at - now) * UNBATCHED_PER_SECOND) >= UNBATCHED_BURST:
            self._begin_batch()
        deliver(start, None)

    def _begin_batch(self) -> None:
        self._is_batching, self._batch_size = True, 0
        asyncio.get_running_loop().call_later(self._seconds, self._end_batch)

    def _end_batch(self) -> None:
        if self._batch_size >= BATCH_MIN:
            self._begin_batch()
        else:
            self._is_batching, self._quiet_at = False, -math.inf
        self.flush()

    def flush(self) -> None:
        """Start the waiting requests now."""
        waiting, self._waiting = self._waiting, []
        for start in waiting:
            deliver(start, None)
