"""Request matchers for a route's host, path, method and header conditions."""

from collections.abc import Sequence
from typing import Final
from urllib.parse import unquote_to_bytes

import msgspec

from kvstore.routes.callers.headers import CONSUMER, normalized
from kvstore.routes.path_normalization import normal_path
from kvstore.shared.http.request_head import RequestHead

PATH_PARTS_MAX: Final = 64
HOST_CHARACTERS_MAX: Final = 253
_SHOWN_BYTES_MAX: Final = 100
PERCENT: Final = ord("%")
"""Searching bytes for an integer is much faster than searching them for bytes."""

ANY_VALUE: Final = b"*"

METHODS: Final = (
    *("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "QUERY", "PURGE"),
    *("PROPFIND", "PROPPATCH", "MKCOL", "COPY", "MOVE", "LOCK", "UNLOCK", "SEARCH", "REPORT"),
    *("ACL", "BIND", "REBIND", "UNBIND", "CHECKOUT", "MERGE", "MKACTIVITY", "MKCALENDAR"),
    *("LINK", "UNLINK", "SUBSCRIBE", "UNSUBSCRIBE", "NOTIFY", "M-SEARCH", "SOURCE"),
)
"""The methods that the request parser supports, except CONNECT."""

type Fields = tuple[tuple[bytes, bytes], ...]
"""Required headers and their values; ``*`` matches any value."""


def host_of(head: RequestHead) -> bytes:
    """Return a request's host in lowercase, without the port and trailing dot."""
    host = head.first(b"host") or b""
    name, colon, port = host.rpartition(b":")
    if colon and (not port or port.isdigit()):
        host = name
    return host.lower().removesuffix(b".") if len(host) <= HOST_CHARACTERS_MAX else b""


def is_identity_header(name: bytes) -> bool:
    """Return whether a header is named like those in which the gateway identifies a consumer."""
    return normalized(name).startswith(CONSUMER)


def has_fields(head: RequestHead, fields: Fields) -> bool:
    """Return whether a request has all of these headers. It cannot have an identity header."""
    return all(
        ((name, value) in head.headers or (value == ANY_VALUE and head.first(name) is not None))
        and not is_identity_header(name)
        for name, value in fields
    )


def cookie_of(head: RequestHead, name: bytes) -> bytes | None:
    """Return the first cookie with this name (RFC 6265 §4.2.1; HTTP/2 may split the header)."""
    for header, value in head.headers:
        if header == b"cookie":
            for pair in value.split(b";"):
                cookie_name, equals, text = pair.strip().partition(b"=")
                if equals and cookie_name == name:
                    return text
    return None


def folded(part: bytes) -> bytes:
    """Return a key that is equal for path segments that differ only in case.

    Servers compare in uppercase or lowercase, and both map some other letters to ASCII: U+017F is
    an "s", and U+0130 and U+0131 are an "i".
    """
    if PERCENT not in part:
        return part.lower()
    text = unquote_to_bytes(part).decode(errors="surrogateescape").replace("\u0130", "i")
    return text.casefold().upper().casefold().encode(errors="surrogateescape")


class PathPattern(msgspec.Struct, frozen=True, gc=False):
    """A route's path pattern.

    Attributes:
        parts: The normalized segments; None matches any segment.
        names: The name and index of each parameter segment.
        is_open: Whether the pattern ends in ``*``, which matches any remainder.
    """

    text: str
    parts: tuple[bytes | None, ...]
    names: tuple[tuple[str, int], ...]
    is_open: bool

    def matches(self, parts: Sequence[bytes | None]) -> bool:
        """Return whether the pattern matches these path segments."""
        return (
            len(parts) == len(self.parts) or (self.is_open and len(parts) > len(self.parts))
        ) and all(
            known is None or known == part for known, part in zip(self.parts, parts, strict=False)
        )

    def contains(self, other: PathPattern) -> bool:
        """Return whether the pattern matches every path that another one matches."""
        return (self.is_open or not other.is_open) and self.matches(other.parts)

    def matches_ignoring_case(self, parts: Sequence[bytes]) -> bool:
        """Return whether the pattern matches these segments for a server that ignores case."""
        pattern = msgspec.structs.replace(self, parts=self.folded_parts())
        return pattern.matches([folded(part) for part in parts[: len(self.parts) + 1]])

    def folded_parts(self) -> tuple[bytes | None, ...]:
        """Return ``parts`` with each literal case-folded."""
        return tuple(part and folded(part) for part in self.parts)

    def rank(self) -> tuple[int, ...]:
        """Return a sort key. Of two matching patterns, the one with the lower rank wins.

        Segments are compared in order: a literal beats a parameter, which beats ``*``.
        """
        return (*(int(part is None) for part in self.parts), 2 if self.is_open else 0)


def read_path(text: str) -> PathPattern:
    """Parse a pattern such as ``/health``, ``/users/{id}`` or ``/api/*``.

    Raises:
        ValueError: The pattern is invalid.
    """
    if not text.startswith("/"):
        raise ValueError(f"{text!r} must begin with /")
    segments = text[1:].split("/") if text != "/" else []
    is_open = segments[-1:] == ["*"]
    before_wildcard = segments[:-1] if is_open else segments
    parts: list[bytes | None] = []
    names: list[tuple[str, int]] = []
    for part in before_wildcard:
        if part.startswith("{") and part.endswith("}") and part[1:-1].isidentifier():
            if part[1:-1] in dict(names):
                raise ValueError(f"duplicate path parameter {part}")
            names.append((part[1:-1], len(parts)))
            parts.append(None)
            continue
        parts.append(_fixed(part, text))
    if len(parts) > PATH_PARTS_MAX:
        raise ValueError(f"a path may have at most {PATH_PARTS_MAX} segments, not {len(parts)}")
    return PathPattern(text, tuple(parts), tuple(names), is_open)


def _fixed(part: str, text: str) -> bytes:
    if not part:
        raise ValueError(
            f"{text!r} has an empty segment; use {text.rstrip('/')}/* to match a prefix, or "
            f"{text.rstrip('/')} for an exact match"
            if text.endswith("/")
            else f"{text!r} has an empty segment; remove the extra /"
        )
    if set(part) & set("*{}"):
        raise ValueError(
            f"{part!r} is not supported; * must be the last segment, and a parameter such as "
            "{id} must be a whole segment"
        )
    if ";" in part:
        raise ValueError(f"{part!r}: routes ignore everything after a ; in a segment, so remove it")
    segment = normal_path(b"/" + part.encode())[1:]
    if not segment:
        raise ValueError(f"{text!r} must not contain . or .. segments")
    return segment


class Conditions(msgspec.Struct, frozen=True, gc=False):
    """A route's match conditions, all of which must hold.

    Attributes:
        hosts: The accepted hosts, or empty for any. ``*.example.com`` matches all subdomains.
        methods: The accepted methods, or empty for any.
    """

    hosts: tuple[bytes, ...]
    path: PathPattern
    methods: frozenset[bytes] = frozenset()
    headers: Fields = ()

    def failing(self, host: bytes, parts: Sequence[bytes], head: RequestHead) -> tuple[int, str]:
        """Return the number of conditions that pass before the first failure, and its reason.

        The reason is empty if all conditions pass.
        """
        if self.host_rank(host) is None:
            return 0, f"it requires host {_either(self.hosts)}, not {shown(host)}"
        if not self.path.matches(parts):
            return 1, f"it requires path {self.path.text}"
        if self.methods and head.method not in self.methods:
            return 2, f"it requires {_either(sorted(self.methods))}, not {shown(head.method)}"
        for index, (name, value) in enumerate(self.headers):
            if is_identity_header(name):
                return 3 + index, f"it requires {name.decode()}, which only the gateway may set"
            if not has_fields(head, ((name, value),)):
                given = head.first(name)
                actual = "which is missing" if given is None else f"not {shown(given)}"
                return 3 + index, f"it requires {name.decode()}: {shown(value)}, {actual}"
        return 3 + len(self.headers), ""

    def host_rank(self, host: bytes) -> tuple[int, int] | None:
        """Return a sort key for the host match (lower wins), or None if it does not match."""
        if host in self.hosts:
            return 0, 0
        wildcards = [
            (1, -len(known))
            for known in self.hosts
            if known.startswith(b"*.") and host.endswith(known[1:]) and len(host) >= len(known)
        ]
        return min(wildcards) if wildcards else None if self.hosts else (2, 0)

    def matches_rest(self, head: RequestHead) -> bool:
        """Return whether the method and headers match."""
        return (not self.methods or head.method in self.methods) and (
            not self.headers or has_fields(head, self.headers)
        )

    def rest_rank(self) -> tuple[int, bool]:
        """Return a sort key that prefers the more specific of two routes with equal host
        and path.
        """
        return -len(self.headers), not self.methods


def _either(names: Sequence[bytes]) -> str:
    return " or ".join(shown(name) for name in names)


def shown(value: bytes) -> str:
    """Format untrusted request bytes as a short, printable string."""
    text = value[:_SHOWN_BYTES_MAX].decode("utf-8", "replace")
    return text if text and text.isprintable() else repr(text)
