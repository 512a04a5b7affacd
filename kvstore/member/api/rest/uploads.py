"""Guards against the ways in which curl sends something other than a file, or to another prefix."""

import re
from typing import Final
from urllib.parse import unquote_to_bytes

from kvstore.errors import KvError
from kvstore.member.api.rest.request import RestRequest, bad_request
from kvstore.util.quoting import escape_bytes
from kvstore.util.text_encoding import TextError, to_utf8

USE_UPLOAD: Final = "send the file with 'curl -T FILE'"
LOST_LINES: Final = f"'curl -d @FILE' removes line breaks; {USE_UPLOAD}"

_FORM: Final = "application/x-www-form-urlencoded"
_CHARSET: Final = re.compile(r';\s*charset="?([^";\s]*)', re.IGNORECASE)
_FORM_PART: Final = re.compile(rb"--[^\r\n]{1,200}\r\n(?i:content-disposition):")
_FILE_NAME: Final = re.compile(
    rb"(.*/)((?:[^/]*\.(?:ya?ml|jsonc?|toml|ini|properties|env|conf|cfg)|\.env\.[^/]+))", re.I
)


def media_type_of(request: RestRequest) -> str:
    """Return the ``Content-Type`` without its parameters."""
    return (request.header("Content-Type") or "").partition(";")[0].strip().lower()


def utf8_body(request: RestRequest) -> bytes:
    """Convert the body from the ``charset`` of its ``Content-Type``. Raises ``KvError``."""
    charset = _CHARSET.search(request.header("Content-Type") or "")
    try:
        return to_utf8(request.body, "the body", charset[1] if charset else "")
    except TextError as error:
        raise bad_request(str(error)) from None


def check_whole_body(request: RestRequest) -> None:
    """Raise a ``KvError`` if the body is a form, or a part of a file."""
    if media_type_of(request).startswith("multipart/") or _FORM_PART.match(request.body):
        raise bad_request(f"the body is a multipart form, as from 'curl -F'; {USE_UPLOAD}")
    if request.header("Content-Range") is not None:
        # RFC 9110 §14.5.
        raise bad_request(f"'Content-Range' marks a partial body, as from 'curl -C'; {USE_UPLOAD}")


def may_have_lost_lines(request: RestRequest) -> bool:
    """Check whether the body is what ``curl -d`` sends: one line, labeled as a form."""
    has_lines = b"\n" in request.body or b"\r" in request.body
    return media_type_of(request) == _FORM and not has_lines


def flattened_error() -> KvError:
    """Return the error for a body that evidently had several lines."""
    return bad_request(
        f"the body looks like several lines joined into one: {LOST_LINES}. If it is one line, "
        "end it with a line break"
    )


def deleting_line_error() -> KvError:
    """Return the error for a body of one line that would replace more than it sets."""
    return bad_request(
        f"the body has no line break, and would delete keys: {LOST_LINES}. If it is one line, "
        "end it with a line break, or keep the other keys with prune=false"
    )


def check_appended_name(request: RestRequest) -> None:
    """Raise a ``KvError`` if curl 7 may have appended a file's name to a URL that ends in ``/``."""
    name, _, prefix = request.query.rpartition("&")[2].partition("=")
    match = _FILE_NAME.fullmatch(unquote_to_bytes(prefix)) if name == "prefix" else None
    if match and (request.header("User-Agent") or "").startswith("curl/7."):
        raise bad_request(
            f"the prefix ends in the file name {escape_bytes(match[2])}, which curl 7 appends to "
            "a URL that ends in a slash; put another parameter, such as 'format', after 'prefix'"
        )
