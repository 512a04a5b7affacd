"""A formatter that turns bytes into readable YAML scalars that every parser reads as strings."""

from __future__ import annotations

import base64
import json
import re
from typing import Final

SIMPLE_KEY_MAX: Final = 1_000
"""YAML requires the explicit ``?`` syntax for longer keys."""

_PLAIN: Final = re.compile(r"[A-Za-z_/](?:[A-Za-z0-9_./@,;=+(){}-]|[ :](?=[A-Za-z0-9_./@(]))*")
_RESERVED: Final = frozenset(
    {"y", "n", "yes", "no", "on", "off", "true", "false", "null"}
)  # fmt: skip
"""Words that a standard YAML parser does not read as strings."""
_NON_PRINTABLE_ASCII: Final = re.compile(r"[^ -~]")


def entry(key: bytes, value: bytes, indent: str = "") -> str:
    """Format a key and its value, including the final newline."""
    name = _scalar(key)
    text = _text(value)
    formatted = _block(text, indent) if text is not None and "\n" in text else ""
    formatted = formatted or f" {_scalar(value)}\n"
    if len(name) > SIMPLE_KEY_MAX:
        return f"{indent}? {name}\n{indent}:{formatted}"
    return f"{indent}{name}:{formatted}"


def _text(data: bytes) -> str | None:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return None


def _scalar(data: bytes) -> str:
    """Format bytes as a single-line scalar."""
    text = _text(data)
    if text is None:
        return f'!!binary "{base64.b64encode(data).decode()}"'
    if _PLAIN.fullmatch(text) and text.lower() not in _RESERVED:
        return text
    return _NON_PRINTABLE_ASCII.sub(_escaped, json.dumps(text, ensure_ascii=False))


def _escaped(match: re.Match[str]) -> str:
    code = ord(match[0])
    if match[0].isprintable():
        return match[0]
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


def _block(text: str, indent: str) -> str:
    """Format text as a literal block, or return an empty string if it would not round-trip."""
    lines = text.split("\n")
    if not lines[0] or lines[0][0] in " \t" or not text.strip():
        return ""
    if not all(line.replace("\t", "").isprintable() for line in lines):
        return ""
    end = "+" if text.endswith("\n\n") else "" if text.endswith("\n") else "-"
    if text.endswith("\n"):
        lines.pop()
    elif not lines[-1].strip():
        return ""
    return "".join([f" |{end}\n", *(f"{indent}  {line}\n" if line else "\n" for line in lines)])
