"""The decoder of reports, which reuses its results because instances repeat their requests."""

import time
from collections.abc import Callable
from typing import Final

from kvstore.member.api.json.decode import decode
from kvstore.types import ConfigReportRequest

BODY_BYTES_MAX: Final = 1024
GENERATION_BYTES_MAX: Final = 8 * 1024 * 1024
"""Enough for 6,000 instances at one member, each of which alternates between two bodies."""
GENERATION_SECONDS: Final = 30.0
"""Each body of an instance with a TTL of up to 30 s returns within this time."""
ENTRY_BYTES: Final = 200
"""Added to each body's size, so that tiny bodies cannot make the cache large."""


class ReportDecoder:
    """A cache whose size follows the fleet's, and which forgets the bodies that no longer arrive.

    Instances send in rotation, so an LRU cache that is smaller than the fleet would never hit.
    """

    def __init__(self, values_max: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._values_max = values_max
        self._clock = clock
        self._recent: dict[bytes, ConfigReportRequest] = {}
        self._earlier: dict[bytes, ConfigReportRequest] = {}
        """The requests that have not arrived in this generation, which the next one drops."""
        self._size_bytes = 0
        self._ends_at = clock() + GENERATION_SECONDS

    def decode(self, body: bytes) -> ConfigReportRequest:
        """Return the request, which the caller must not modify."""
        if len(body) > BODY_BYTES_MAX:
            return decode(ConfigReportRequest, body, values_max=self._values_max)
        body = bytes(body)
        if (now := self._clock()) >= self._ends_at or self._size_bytes >= GENERATION_BYTES_MAX:
            self._earlier, self._recent = self._recent, {}
            self._size_bytes, self._ends_at = 0, now + GENERATION_SECONDS
        if (request := self._recent.get(body)) is None:
            if (request := self._earlier.pop(body, None)) is None:
                request = decode(ConfigReportRequest, body, values_max=self._values_max)
            self._recent[body] = request
            self._size_bytes += len(body) + ENTRY_BYTES
        return request
