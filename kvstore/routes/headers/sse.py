"""Graceful shutdown of server-sent event streams at an event boundary, so that clients reconnect.

An event ends with a blank line, in any newline style (HTML Standard §9.2.5).
"""

import re
from collections.abc import Iterable
from typing import Final

_END: Final = re.compile(rb"\r\n\r\n|\n\n|\r\r")
_END_BYTES_MAX: Final = 4


def is_event_stream(headers: Iterable[tuple[bytes, bytes]]) -> bool:
    """Return whether the response headers indicate server-sent events."""
    return any(
        name == b"content-type" and value.lower().startswith(b"text/event-stream")
        for name, value in headers
    )


class Events:
    """Tracks event boundaries in a response body. It has the same interface as ``Frames``.

    Attributes:
        is_ending: Whether the stream ends after the current event.
    """

    __slots__ = ("_is_over", "_tail", "is_ending")

    def __init__(self) -> None:
        self._tail = b"\n\n"
        """The last bytes forwarded. The start of the stream counts as a boundary."""
        self._is_over = False
        self.is_ending = False

    @property
    def is_over(self) -> bool:
        """Whether the stream has ended at an event boundary."""
        return self._is_over

    def end(self) -> bytes:
        """End the stream after the current event. There is no closing message to return."""
        self.is_ending = True
        self._is_over = self._tail.endswith((b"\n\n", b"\r\n\r\n", b"\r\r"))
        return b""

    def forward(self, data: bytes) -> bytes:
        """Return the part of the server's data to forward to the client."""
        if self._is_over:
            return b""
        known = len(self._tail)
        seen = self._tail + data
        ends = [match.end() for match in _END.finditer(seen)] if self.is_ending else []
        for end in ends:
            if end > known:
                self._is_over = True
                return seen[known:end]
        self._tail = seen[-_END_BYTES_MAX:]
        return data
