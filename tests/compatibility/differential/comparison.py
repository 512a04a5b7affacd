"""The rule for a compatible result: it is equal, except that JSON objects may gain fields."""

import json
import re
from collections.abc import Iterator
from typing import Any, Final

_VARIABLE: Final = {
    r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d)?(\.\d+)?(Z|\+00:00)?": "TIME",
    r"127\.0\.0\.1:\d{5}": "ADDRESS",
    r"\b(0x)?[0-9a-f]{10,20}\b": "1",
}
"""The times, ports and random IDs that differ between two runs of one release."""


def parse(text: str) -> Any:
    """Return output without its variable parts, decoded if it is JSON or lines of JSON."""
    for pattern, replacement in _VARIABLE.items():
        text = re.sub(pattern, replacement, text)
    for documents in ([text], text.splitlines()) if text.startswith(("{", "[")) else ():
        try:
            return list(map(json.loads, documents))
        except ValueError:
            continue
    return text


def shape(value: Any) -> Any:
    """Reduce a result that holds measurements or secrets to its fields and types, or its words."""
    if isinstance(value, str):
        return re.sub(
            r"(\S{30,}|\S*\d\S*)( ?[kMm]?(i?B|s)\b)?", "N", re.sub(r"([ -])\1+", r"\1", value)
        )
    return _types(value)


def _types(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _types(each) for name, each in value.items()}
    if isinstance(value, list):
        return list(map(_types, value[:1]))
    return "number" if type(value) in (int, float) else type(value).__name__


def differences(old: Any, new: Any, where: str = "") -> Iterator[str]:
    """Yield each change that a program written for the old result could notice."""
    if isinstance(old, dict) and isinstance(new, dict):
        for name, value in old.items():
            if name in new:
                yield from differences(value, new[name], f"{where}.{name}")
            else:
                yield f"{where}.{name} is missing"
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for before, after in zip(old, new, strict=True):
            yield from differences(before, after, where)
    elif old != new or type(old) is not type(new):
        yield f"{where}: {old!r} became {new!r}"
