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
PERIODIC_SECONDS: Final = 0.5
"""A request that follows this much silence from its sender is periodic: no caller waits for it."""


class RenewalBatches:
    """Starts periodic renewals together. One that arrives after a pause starts immediately.

    Args:
        slow_seconds: The threshold of the slow request log, which the wait must stay well below.
    """

    def __init__(self, slow_seconds: float = math.inf) -> None:
        self._seconds = min(BATCH_SECONDS, slow_seconds / 3)
        self._senders: set[int] = set()
        self._earlier_senders: set[int] = set()
        """The hashes of the senders in this period of ``PERIODIC_SECONDS``, and in the last."""
        self._waiting: list[Callable[[None], None]] = []
        self._is_open = False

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
        self._waiting.append(start)
        if not self._is_open:
            self._on_timer()
        elif len(self._waiting) >= BATCH_MAX:
            self.flush()

    def _on_timer(self) -> None:
        self._is_open = bool(self._waiting)
        if self._is_open:
            asyncio.get_running_loop().call_later(self._seconds, self._on_timer)
            self.flush()

    def flush(self) -> None:
        """Start the waiting requests now."""
        waiting, self._waiting = self._waiting, []
        for start in waiting:
            deliver(start, None)
