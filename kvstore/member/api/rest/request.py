"""Parsing and validation of REST requests: keys, headers and bodies."""

import re
from typing import Any, Final, NamedTuple
from urllib.parse import unquote_to_bytes

from multidict import MultiMapping

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.rest.fields import INT64_MAX
from kvstore.store.mvcc.keyrange import prefix_end

PATH: Final = "/v1/kv/"

_BAD_ESCAPE: Final = re.compile(r"%(?![0-9A-Fa-f]{2})")
DECIMAL: Final = re.compile(rb"-?(?:0|[1-9][0-9]{0,18})")
_HEXADECIMAL: Final = re.compile(rb"0[xX][0-9a-fA-F]{1,16}")
_HEXADECIMAL_LETTERS: Final = re.compile(rb"(?=.*[a-fA-F])[0-9a-fA-F]{1,16}")


class Range(NamedTuple):
    """A key range, or a single key if ``range_end`` is empty."""

    key: bytes
    range_end: bytes = b""


class RestRequest:
    """A REST request as received.

    Args:
        method: The HTTP method.
        path: The undecoded path after the route's prefix.
        query: The undecoded query string.
        headers: The request headers.
        body: The complete body.
    """

    __slots__ = (
        "body", "headers", "login_seconds", "method", "parsed", "path", "query", "stream_error",
        "waited_seconds",
    )  # fmt: skip

    def __init__(
        self, method: str, path: str, query: str, headers: MultiMapping[str], body: bytes
    ) -> None:
        self.method = method
        self.path = path
        self.query = query
        self.headers = headers
        self.body = body
        self.parsed: Any = None
        """The ``Query``, once the route has parsed it."""
        self.waited_seconds = 0.0
        """How long an overloaded member left the request unread."""
        self.login_seconds: float | None = 0.0
        """How long its Basic credentials took to check; None during a check, or if one failed."""
        self.stream_error: KvError | None = None
        """Why a stream failed to open, if its response reports that with status 200."""

    def with_body(self, body: bytes) -> RestRequest:
        """Return a copy with a different body."""
        return RestRequest(self.method, self.path, self.query, self.headers, body)

    def accepted(self) -> list[str]:
        """Return the media types in the Accept header, in order."""
        accept = (self.header("Accept") or "").lower()
        if "," not in accept and ";" not in accept:
            return [accept.strip()]
        return [text.partition(";")[0].strip() for text in accept.split(",")]

    def header(self, name: str) -> str | None:
        """Return a header's lines joined into one list (RFC 9110 §5.3), or None if absent."""
        lines = self.headers.getall(name, [])
        return ", ".join(lines) if lines else None


def bad_request(message: str) -> KvError:
    """Create an INVALID_ARGUMENT error."""
    return KvError(Code.INVALID_ARGUMENT, message)


def decode_key(path: str) -> bytes:
    """Percent-decode the key in a path.

    Raises:
        KvError: The path has an invalid percent escape.
    """
    return percent_decoded(path, "the key")


def required_key(path: str) -> bytes:
    """Like ``decode_key``, but reject an empty key."""
    key = percent_decoded(path, "the key")
    if not key:
        raise ErrorKind.EMPTY_KEY.error()
    return key


def percent_decoded(text: str, what: str) -> bytes:
    """Percent-decode text, or raise a 400 error that refers to it as ``what``."""
    if "%" not in text:
        return text.encode("utf-8", "surrogateescape")
    if _BAD_ESCAPE.search(text):
        raise bad_request(f"a % in {what} must be followed by two hexadecimal digits (%25 is %)")
    return unquote_to_bytes(text.encode("utf-8", "surrogateescape"))


def parse_lease(value: bytes, what: str) -> int:
    """Parse a lease ID, in decimal or in hexadecimal with a 0x prefix.

    Raises:
        KvError: The value is not a lease ID. The message refers to it as ``what``.
    """
    if DECIMAL.fullmatch(value) and -INT64_MAX - 1 <= int(value) <= INT64_MAX:
        return int(value)
    if _HEXADECIMAL.fullmatch(value) and int(value, 16) <= INT64_MAX:
        return int(value, 16)
    hint = ""
    if _HEXADECIMAL_LETTERS.fullmatch(value):
        hint = f"; for a hexadecimal ID, write 0x{value.decode()}"
    raise bad_request(f"{what} must be a decimal number, or hexadecimal as 0x…{hint}")


def below(prefix: bytes) -> Range:
    """Return the range of all keys with a prefix."""
    return Range(prefix or b"\0", prefix_end(prefix))
