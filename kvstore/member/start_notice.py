"""Notifies systemd when a member's start has ended."""

import asyncio
from typing import Final

from kvstore.shared.runtime.sd_notify import CLEAR_STATUS, READY, notify

LEADER_WAIT_SECONDS: Final = 20.0


class StartNotice:
    """Reports READY once the member can serve, or after ``LEADER_WAIT_SECONDS``.

    Services on the same machine are ordered after the member, so that they drain before it stops.
    If its start lasted until a quorum returned, they could not start during an outage.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = loop.call_later(LEADER_WAIT_SECONDS, self._stop_waiting)
        self._is_overdue = False

    def on_ready(self) -> None:
        """Report that the member serves clients."""
        self.cancel()
        notify(CLEAR_STATUS if self._is_overdue else READY)

    def cancel(self) -> None:
        """Stop the timer."""
        self._timer.cancel()

    def _stop_waiting(self) -> None:
        self._is_overdue = True
        notify(READY)
        notify("STATUS=not serving yet: waiting for a leader")
