"""Write coalescing for responses sent in the same event loop iteration.

Applying a batch of writes or finishing a round of reads produces many responses, often for the same
client. Sent one by one, each would wake that client separately, which costs more than producing the
response. So responses are held until the iteration ends. If the previous iteration had only one
response, the first is sent immediately.

The gateway holds its requests to instances in the same way, and for the same reason.
"""

from asyncio import Transport
from collections.abc import Callable
from typing import Final

RESPONSES_HELD_MAX: Final = 32
"""Flush early at this many held responses, so that their clients can send new requests."""
BYTES_MAX: Final = 8 * 1024
"""A response of this size is sent immediately, to bound the held bytes."""


class Batching:
    """Holds responses until the end of the loop iteration.

    Args:
        call_soon: Schedules a function for the next iteration.
    """

    __slots__ = ("_call_soon", "_held", "_is_due", "_sent", "_was_single")

    def __init__(self, call_soon: Callable[[Callable[[], None]], object]) -> None:
        self._call_soon = call_soon
        self._held: list[tuple[Transport, bytes]] = []
        self._sent = 0
        """The number of responses sent in this iteration."""
        self._is_due = False
        self._was_single = True
        """Whether the last iteration with responses had exactly one."""

    def write(self, transport: Transport, data: bytes) -> None:
        """Send data soon. Call ``flush`` before any other use of the transport."""
        if not self._is_due:
            self._is_due = True
            self._call_soon(self._on_next_iteration)
            if self._was_single:
                self._sent = 1
                transport.write(data)
                return
        held = self._held
        held.append((transport, data))
        if len(held) >= RESPONSES_HELD_MAX or len(data) >= BYTES_MAX:
            self.flush()

    def flush(self) -> None:
        """Send all held responses now."""
        if not self._held:
            return
        held, self._held = self._held, []
        self._sent += len(held)
        for transport, data in held:
            if not transport.is_closing():
                transport.write(data)

    def _on_next_iteration(self) -> None:
        # Reset this first, so that later responses are still scheduled if a write fails.
        self._is_due = False
        self._was_single = self._sent + len(self._held) == 1
        self.flush()
        self._sent = 0
