"""The metadata with which an instance limits its load: ``max_requests`` and ``slow_start``.

Metadata is free-form, and may use these names for something else. So an invalid value gets a
warning, and does not make the instance invalid.
"""

import re
from collections.abc import Mapping
from typing import Final

from kvstore.util.durations import nanoseconds

SLOW_START_SECONDS_MAX: Final = 3600


def max_requests(metadata: Mapping[str, str]) -> int | None:
    """Return the limit on concurrent requests, or None if it is missing or invalid."""
    text = metadata.get("max_requests", "")
    return int(text) if re.fullmatch(r"[1-9][0-9]{0,5}", text) else None


def slow_start_seconds(metadata: Mapping[str, str]) -> float | None:
    """Return the slow start period, or None if it is missing or invalid."""
    duration_ns = nanoseconds(metadata.get("slow_start", ""))
    if duration_ns is None or not 0 <= duration_ns <= SLOW_START_SECONDS_MAX * 10**9:
        return None
    return duration_ns / 1e9


def ignored_options(metadata: Mapping[str, str]) -> list[str]:
    """Describe each invalid value."""
    return [
        f"gateways ignore the metadata {name}: expected {expected}, not {metadata[name]!r:.40}"
        for name, parse, expected in (
            ("max_requests", max_requests, "a number from 1 to 999999"),
            ("slow_start", slow_start_seconds, "a duration up to 1h, such as 30s"),
        )
        if name in metadata and parse(metadata) is None
    ]
