"""Decides when a member's start has ended, and notifies systemd."""

import asyncio
import logging
from typing import Final

from kvstore.member.node.node import Node
from kvstore.member.node.transport.http import REDIAL_SECONDS_MAX
from kvstore.shared.runtime.sd_notify import CLEAR_STATUS, READY, notify

log = logging.getLogger("kvstore.server")

LEADER_WAIT_SECONDS: Final = 20.0
LINK_WAIT_SECONDS: Final = 2 * REDIAL_SECONDS_MAX
"""Long enough for every peer to dial again. A broken link must not block the start."""
_LINK_POLL_SECONDS: Final = 0.05


async def wait_started(node: Node) -> None:
    """Wait until a member serves requests, and then until it is linked with every running voter.

    A script that restarts a member may run ``doctor`` or stop the next member as soon as the start
    has ended. Both need those links, and the notes that the member copies over them.
    """
    await node.ready.wait()
    await _wait_linked(node)
    await node.notes.wait_copied()


async def _wait_linked(node: Node) -> None:
    # Unlike a future, a queue accepts a reply that arrives after the timeout.
    problems: asyncio.Queue[str] = asyncio.Queue()
    problem = ""
    try:
        async with asyncio.timeout(LINK_WAIT_SECONDS):
            while True:
                node.coordination.peer_links.check(problems.put_nowait)
                if not (problem := await problems.get()):
                    return
                await asyncio.sleep(_LINK_POLL_SECONDS)
    except TimeoutError:
        log.warning("do not stop another member until /readyz passes: %s", problem)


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
