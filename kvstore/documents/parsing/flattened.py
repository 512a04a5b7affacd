"""Recognizes a file whose line breaks were removed, as ``curl -d @FILE`` does.

Such a file often still parses, as one long value or comment.
"""

import re
from typing import Final

_SCANNED_BYTES: Final = 4096
"""A flattened file shows within its first lines."""
_QUOTED: Final = re.compile(rb"""(?<!\w)(?:"(?:[^"\\]|\\.)*+"|'[^']*+')""")
_JOINED_YAML: Final = re.compile(rb"\A---\S|(?:\A|\s)#.*:\s|#\s.*:\s")
"""A document marker without its line break, or a name and its value inside a comment."""
_COMMENTED_ASSIGNMENT: Final = re.compile(rb"(?:(?:\A|[\s\]])[#;]|#\s).*=")
_JOINED: Final = {
    **dict.fromkeys(("env", "dotenv"), re.compile(rb"(?:[\w/.]|\bexport )[A-Z][A-Z0-9_]*\Z")),
    "properties": re.compile(rb"(?:[0-9]|true|false)[A-Za-z][\w.-]*\s*\Z|\w\.[A-Za-z][\w-]*\s*\Z"),
    "ini": re.compile(rb"(?:[0-9]|true|false)[A-Za-z][\w.-]*\s*\Z|\[[\w. -]+\]\w+\s*\Z"),
}
"""The text between two equal signs, if it is a value that runs into the next name."""
_PARAMETER: Final = re.compile(rb"(?:[?&;,]|(?:\A|\s)-)[\w.-]*\Z")
"""The end of such text in a query, a connection string or an option: ``?ssl``, ``-Dlog.level``."""


def is_flattened(line: bytes, file_format: str) -> bool:
    """Check whether a body without line breaks evidently had several lines."""
    text = _QUOTED.sub(b'""', line[:_SCANNED_BYTES])
    if file_format == "yaml":
        return _JOINED_YAML.search(text) is not None
    if _COMMENTED_ASSIGNMENT.search(text):
        return True
    if (joined := _JOINED.get(file_format)) is None:
        return False
    between = (each[-256:] for each in text.rstrip(b"=").split(b"=")[1:-1])
    return any(joined.search(each) and not _PARAMETER.search(each) for each in between)


def first_value(line: bytes, file_format: str) -> bytes:
    """Return the start of the value in a flat format's line, if it may hide an assignment."""
    _, *values = re.split(rb"[=:]", line[:_SCANNED_BYTES], maxsplit=1)
    value = _QUOTED.sub(b'""', b"".join(values))
    return value if file_format in _JOINED and re.search(rb"=|:\s", value) else b""


def may_assign(value: bytes) -> bool:
    """Check whether the result of ``first_value`` could contain an assignment to any name."""
    return bool(_heads(value.rstrip(b"=")))


def _heads(value: bytes) -> list[bytes]:
    """Return the text before each separator in a value, unless it names a parameter."""
    heads = (head.rstrip()[-256:] for head in re.split(rb"=|:\s", value)[:-1])
    return [head for head in heads if not _PARAMETER.search(head)]
