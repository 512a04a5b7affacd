"""Parsing and validation of REST requests: keys, headers and query parameters."""

import math
import re
from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple, TypeVar
from urllib.parse import unquote_to_bytes

import msgspec
from multidict import MultiMapping

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.mvcc.keyrange import prefix_end
from kvstore.util.durations import nanoseconds

PATH: Final = "/v1/kv/"

_Body = TypeVar("_Body")

_BAD_ESCAPE: Final = re.compile(r"%(?![0-9A-Fa-f]{2})")
_DECIMAL: Final = re.compile(rb"-?(?:0|[1-9][0-9]{0,18})")
_HEXADECIMAL: Final = re.compile(rb"0[xX][0-9a-fA-F]{1,16}")
_HEXADECIMAL_LETTERS: Final = re.compile(rb"(?=.*[a-fA-F])[0-9a-fA-F]{1,16}")
_PLAIN_SECONDS: Final = re.compile(r"[0-9]{1,18}")
_SECOND: Final = 1_000_000_000
INT64_MAX: Final = (1 << 63) - 1
_PARAMETERS_MAX: Final = 16
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_UNESCAPED_PLUS: Final = re.compile(r" (?=\d\d:?\d\d$)", re.ASCII)
"""Matches the unescaped plus sign of a UTC offset, which a query string decodes as a space."""
_TRUE: Final = frozenset({b"", b"1", b"true"})
_FALSE: Final = frozenset({b"0", b"false"})
_IF_MATCH: Final = (
    "send 'If-Match: \"N\"' to require revision N, or 'If-None-Match: *' to require a new key"
)
_FOREIGN_PARAMETERS: Final = {
    "recurse": "'prefix' lists the keys below a path",
    "recursive": "'prefix' lists the keys below a path",
    "keys": "'prefix&keys_only' lists keys without values",
    "cas": _IF_MATCH,
    "prevIndex": _IF_MATCH,
    "prevExist": "'If-None-Match: *' requires a new key, and 'If-Match: *' an existing one",
    "index": "'wait=30s&revision=N' waits for a change after revision N",
    "waitIndex": "'wait=30s&revision=N' waits for a change after revision N",
    "stale": "'serializable' reads from this member only",
    "acquire": "locks are at /v3/lock/lock",
    "release": "locks are at /v3/lock/unlock",
}
"""Hints that map Consul and etcd v2 parameters to their equivalents here."""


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

    __slots__ = ("body", "headers", "method", "path", "query")

    def __init__(
        self, method: str, path: str, query: str, headers: MultiMapping[str], body: bytes
    ) -> None:
        self.method = method
        self.path = path
        self.query = query
        self.headers = headers
        self.body = body

    def with_body(self, body: bytes) -> "RestRequest":
        """Return a copy with a different body."""
        return RestRequest(self.method, self.path, self.query, self.headers, body)

    def accepted(self) -> list[str]:
        """Return the media types in the Accept header, in order."""
        types = (self.header("Accept") or "").lower().split(",")
        return [text.partition(";")[0].strip() for text in types]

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
    return _decode(path, "the key")


def required_key(path: str) -> bytes:
    """Like ``decode_key``, but reject an empty key."""
    key = decode_key(path)
    if not key:
        raise ErrorKind.EMPTY_KEY.error()
    return key


def _decode(text: str, what: str) -> bytes:
    if _BAD_ESCAPE.search(text):
        raise bad_request(f"a % in {what} must be followed by two hexadecimal digits (%25 is %)")
    return unquote_to_bytes(text.encode("utf-8", "surrogateescape"))


def parse_lease(value: bytes, what: str) -> int:
    """Parse a lease ID, in decimal or in hexadecimal with a 0x prefix.

    Raises:
        KvError: The value is not a lease ID. The message refers to it as ``what``.
    """
    if _DECIMAL.fullmatch(value) and -INT64_MAX - 1 <= int(value) <= INT64_MAX:
        return int(value)
    if _HEXADECIMAL.fullmatch(value) and int(value, 16) <= INT64_MAX:
        return int(value, 16)
    hint = ""
    if _HEXADECIMAL_LETTERS.fullmatch(value):
        hint = f"; for a hexadecimal ID, write 0x{value.decode()}"
    raise bad_request(f"{what} must be a decimal number, or hexadecimal as 0x…{hint}")


class Parameters:
    """Validated query parameters.

    Args:
        query: The undecoded query string.
        known: The parameters that the endpoint supports.

    Raises:
        KvError: A name is unknown or repeated, or an escape is invalid. Ignoring a misspelled
            parameter would silently change the meaning of the request.
    """

    __slots__ = ("_values",)

    def __init__(self, query: str, known: Mapping[str, str]) -> None:
        self._values: dict[str, bytes] = {}
        if not query:
            return
        pairs = query.split("&", _PARAMETERS_MAX)
        if len(pairs) > _PARAMETERS_MAX:
            raise bad_request(f"more than {_PARAMETERS_MAX} parameters")
        for pair in pairs:
            if not pair:
                continue
            name, _, value = pair.partition("=")
            if name not in known:
                names = ", ".join(known) or "no parameters"
                hint = f"{_FOREIGN_PARAMETERS[name]}; " if name in _FOREIGN_PARAMETERS else ""
                raise bad_request(f"unknown parameter {name!r}; {hint}supported: {names}")
            if name in self._values:
                raise bad_request(f"duplicate parameter {name!r}")
            # As in forms, a plus sign is a space, and a literal plus is %2B.
            self._values[name] = _decode(value.replace("+", " "), f"parameter {name!r}")

    def __contains__(self, name: str) -> bool:
        return name in self._values

    def flag(self, name: str) -> bool:
        """Return a boolean parameter: false if absent, true if present without a value."""
        value = self._values.get(name, b"0")
        if value in _TRUE:
            return True
        if value in _FALSE:
            return False
        raise bad_request(f"parameter {name!r} must be true or false")

    def number(self, name: str, minimum: int) -> int:
        """Return a 64-bit decimal parameter, or 0 if absent."""
        value = self._values.get(name)
        if value is None:
            return 0
        number = int(value) if _DECIMAL.fullmatch(value) else None
        if number is None or not minimum <= number <= INT64_MAX:
            raise bad_request(f"parameter {name!r} must be a decimal number of at least {minimum}")
        return number

    def numbers(self, name: str) -> list[int]:
        """Return a comma-separated list of positive 64-bit numbers, which is empty if absent."""
        items = self._values[name].split(b",") if self._values.get(name) else []
        if not all(_DECIMAL.fullmatch(item) and 0 < int(item) <= INT64_MAX for item in items):
            raise bad_request(f"parameter {name!r} must be positive numbers separated by commas")
        return list(map(int, items))

    def lease(self) -> int:
        """Return the ``lease`` parameter, or 0 if absent."""
        return parse_lease(self._values.get("lease", b"0"), "parameter 'lease'")

    def seconds(self, name: str, longest: float = math.inf) -> float | None:
        """Return a positive duration such as ``30``, ``30s`` or ``1m30s``, or None if absent."""
        if name not in self._values:
            return None
        text = self._values[name].decode("utf-8", "replace")
        plain = _PLAIN_SECONDS.fullmatch(text)
        duration = int(text) * _SECOND if plain else nanoseconds(text) or 0
        if not 0 < duration <= longest * _SECOND:
            limit = f" of at most {longest:.0f} seconds" if longest < math.inf else ""
            message = f"parameter {name!r} must be a duration{limit} such as 30, 30s or 1m30s"
            raise bad_request(message)
        return duration / _SECOND

    def reject(self, names: Iterable[str], other: str) -> None:
        """Reject the parameters in ``names``, which conflict with ``other``.

        Raises:
            KvError: One of them is present.
        """
        for name in names:
            if name in self._values:
                raise bad_request(f"parameter {name!r} cannot be combined with {other!r}")

    def reject_others(self, names: Container[str], other: str) -> None:
        """Reject all parameters except ``names``, which are compatible with ``other``.

        Raises:
            KvError: Another parameter is present.
        """
        self.reject([name for name in self._values if name not in names], other)

    def moment(self, name: str) -> int:
        """Return a time such as ``2026-12-22T14:03:00Z`` in Unix milliseconds, or 0 if absent."""
        value = self._values.get(name)
        if value is None:
            return 0
        text = _UNESCAPED_PLUS.sub("+", value.decode("utf-8", "replace"))
        moment: datetime | None = None
        with suppress(ValueError):
            moment = datetime.fromisoformat(text)
        if moment is None or moment.tzinfo is None:
            raise bad_request(
                f"parameter {name!r} must be a time with a time zone, such as 2026-12-22T14:03:00Z"
            )
        # Zero means absent, so clamp earlier times to just after the epoch.
        return max((moment - _EPOCH) // timedelta(milliseconds=1), 1)

    def raw(self, name: str) -> bytes:
        """Return a parameter's bytes, or b"" if absent."""
        return self._values.get(name, b"")


def after_revision(request: RestRequest, parameters: Parameters) -> int | None:
    """Return the revision after which to report changes, or None for the current one.

    A reconnecting browser repeats the URL and sends the last event ID that it saw in a header.
    """
    last = request.header("Last-Event-ID")
    if last:
        if (
            not _DECIMAL.fullmatch(last.encode("utf-8", "replace"))
            or not 0 <= int(last) < INT64_MAX
        ):
            raise bad_request("Last-Event-ID must be a revision from an event's id field")
        return int(last)
    return parameters.number("revision", 0) if "revision" in parameters else None


def watched_range(request: RestRequest, parameters: Parameters) -> Range:
    """Return the key in the path, or its whole prefix if ``prefix`` is set."""
    if parameters.flag("prefix"):
        return below(decode_key(request.path))
    return Range(required_key(request.path))


def below(prefix: bytes) -> Range:
    """Return the range of all keys with a prefix."""
    return Range(prefix or b"\0", prefix_end(prefix))


def decode_body(data: bytes, kind: type[_Body]) -> _Body:
    """Decode a JSON request body, or raise a 400 error."""
    try:
        return msgspec.json.decode(data.decode(), type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise bad_request(f"invalid JSON body: {error}") from None
