"""A file that is stored whole: its text is the value of the key that equals the prefix."""

import re
from collections.abc import Callable
from typing import Final

from kvstore.documents.values import ParseError, parse_document
from kvstore.util.text_encoding import TextError, decode_text

KEEP_UNCHANGED: Final = (
    "to give a program the file unchanged, put it in a folder, and use 'kvstore apply FOLDER' "
    "with 'kvstore run --dir'"
)
"""The advice for a file that the merged document cannot reproduce."""

_COMMENT: Final = re.compile(r"(?:\A|\s)#", re.ASCII)


def is_whole_file(key: bytes, value: bytes) -> bool:
    """Return whether a key holds its prefix's file. An empty one is a folder of Consul's."""
    return key.endswith(b"/") and bool(value)


def may_have_comments(data: bytes) -> bool:
    """Return whether a YAML file has a comment, or a string that looks like one."""
    try:
        return _COMMENT.search(decode_text(data, "the file")) is not None
    except TextError:
        return False


def whole_file_problem(data: bytes, tick: Callable[[], None] = lambda: None) -> str:
    """Return why a file cannot be read as a document, if it cannot. It never quotes the file."""
    try:
        document = parse_document(data.decode(), tick)
    except UnicodeDecodeError:
        return "it is not UTF-8 text; save the file as UTF-8"
    except ParseError as error:
        return str(error)
    return "" if isinstance(document, dict) else "it is not a JSON or YAML object"


def whole_file_warning(data: bytes, tick: Callable[[], None] = lambda: None) -> str:
    """Return the warning about a put of such a file, or an empty string."""
    problem = whole_file_problem(data, tick)
    return problem and (
        f"this file cannot be read as the prefix's document, so /v1/config and 'kvstore run' "
        f"fail: {problem}; store one JSON or YAML object, or import the file with 'kvstore apply'; "
        f"{KEEP_UNCHANGED}"
    )
