"""Parses and formats durations: Go's, such as ``1h30m``, ``1.5s`` and ``0``, and days (``1d``)."""

import re
from functools import lru_cache
from typing import Final
lazy from fractions import Fraction

_UNITS: Final = {
    "ns": 1,
    "us": 1_000,
    # Go accepts both the micro sign and the Greek letter mu.
    "\u00b5s": 1_000,
    "\u03bcs": 1_000,
    "ms": 1_000_000,
    "s": 1_000_000_000,
    "m": 60_000_000_000,
    "h": 3_600_000_000_000,
    "d": 86_400_000_000_000,
}
_PART: Final = re.compile(rf"(\d+(?:\.\d*)?|\.\d+)({'|'.join(_UNITS)})", re.ASCII)
_CHARACTERS_MAX: Final = 100
_LARGE_UNITS: Final = ((86_400, "days"), (3600, "hours"), (60, "minutes"))

NANOSECONDS_MAX: Final = 2**63 - 1
"""The maximum Go duration, about 292 years."""


def nanoseconds(text: str) -> int | None:
    """Parse a duration into nanoseconds, or return None if it is invalid or too long."""
    return _parse(text) if len(text) <= _CHARACTERS_MAX else None


@lru_cache(maxsize=128)
def _parse(text: str) -> int | None:
    # Cached because exact arithmetic is slow, and every long poll and report has a duration.
    if text == "0":
        return 0
    parts = _PART.findall(text)
    if not parts or "".join(number + unit for number, unit in parts) != text:
        return None
    total = int(sum(Fraction(number.rstrip(".")) * _UNITS[unit] for number, unit in parts))
    return total if total <= NANOSECONDS_MAX else None


def whole_seconds(text: str) -> int | None:
    """Parse a duration, rounding up to seconds, or return None if it is invalid."""
    duration_ns = nanoseconds(text)
    return None if duration_ns is None else -(-duration_ns // 10**9)


def format_duration(seconds: float, *, exact: bool = False) -> str:
    """Format a duration in its largest unit: ``3 hours``, ``1.3 seconds`` or ``250 ms``.

    With ``exact``, use the syntax that the parser reads: ``90d12h``, ``1.25s`` or ``2.500ms``.
    """
    if seconds < 1:
        return f"{seconds * 1000:.3f}ms" if exact else f"{seconds * 1000:.0f} ms"
    text = ""
    for length, name in _LARGE_UNITS:
        if exact and seconds >= length:
            count, seconds = divmod(seconds, length)
            text += f"{count:.0f}{name[0]}"
        elif seconds >= 2 * length:
            return f"{seconds // length:.0f} {name}"
    if exact:
        return f"{text}{round(seconds, 3):g}s" if seconds else text
    number = round(seconds, 1 if seconds < 2 else 0)
    return "1 second" if number == 1 else f"{number:g} seconds"
