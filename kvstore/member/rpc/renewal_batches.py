"""Batching of the lease renewals that clients send in the background."""

import asyncio
from collections.abc import Callable
from typing import Final

from kvstore.member.node.sliced_task import deliver

BATCH_SECONDS: Final = 0.04
"""How long periodic renewals wait for each other. A quorum round costs as much as ten renewals."""
BATCH_MAX: Final = 128


class RenewalBatches:
    """Starts periodic renewals together. One that arrives after a pause starts immediately."""

    def __init__(self) -> None:
        self._waiting: list[Callable[[None], None]] = []
        self._is_open = False

    def add(self, start: Callable[[None], None]) -> None:
        """Call ``start`` within ``BATCH_SECONDS``."""
        self._waiting.append(start)
        if not self._is_open:
            self._on_timer()
        elif len(self._waiting) >= BATCH_MAX:
            self._start_all()

    def _on_timer(self) -> None:
        self._is_open = bool(self._waiting)
        if self._is_open:
            asyncio.get_running_loop().call_later(BATCH_SECONDS, self._on_timer)
            self._start_all()

    def _start_all(self) -> None:
        waiting, self._waiting = self._waiting, []
        for start in waiting:
            deliver(start, None)
