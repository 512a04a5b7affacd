"""The parser and the formatter for sizes such as ``500000``, ``100MB`` and ``1.5GiB``."""

import math
import re
from typing import Final
lazy from fractions import Fraction

_SIZE: Final = re.compile(r"([0-9]{1,12}(?:\.[0-9]{1,6})?) ?(?:([kmg])(i)?)?b?")
_BINARY_UNITS: Final = ("bytes", "KiB", "MiB", "GiB")
_DECIMAL_UNITS: Final = ("B", "kB", "MB", "GB")


def size_bytes(text: str) -> int | None:
    """Parse a size, rounding up to bytes, or return None if it is invalid."""
    match = _SIZE.fullmatch(text.lower())
    if match is None:
        return None
    unit: int = (1024 if match[3] else 1000) ** " kmg".index(match[2] or " ")
    return math.ceil(Fraction(match[1]) * unit)


def format_size(size: float, *, decimal: bool = False) -> str:
    """Format bytes as ``1.5 GiB``, or as ``1.6 GB``, which etcdctl and the commands print."""
    base, units = (1000, _DECIMAL_UNITS) if decimal else (1024, _BINARY_UNITS)
    power = sum(size >= base**each for each in range(1, len(units)))
    return f"{size / base**power:.{1 if power else 0}f} {units[power]}"
