"""Identity and forwarding headers that only the gateway may set.

Instances trust these headers, so clients must not be able to send them. Many servers follow CGI's
rules (RFC 3875 §4.1.18), where ``X_Consumer`` and ``X-Consumer`` both become ``HTTP_X_CONSUMER``,
and some map all punctuation to underscores. Names are therefore compared in a normalized form in
which all punctuation is equal.
"""

import re
from collections.abc import Iterable
from typing import Final
from urllib.parse import quote

from kvstore.routes.errors import GatewayError

type Fields = tuple[tuple[bytes, bytes], ...]
"""Headers as (name, value) pairs."""

CONSUMER: Final = b"x-consumer"
GROUPS: Final = b"x-consumer-groups"
CLAIM_PREFIX: Final = b"x-consumer-claim-"
REQUEST_ID: Final = b"x-request-id"

ALWAYS_SET: Final = (
    CONSUMER,
    GROUPS,
    REQUEST_ID,
    b"x-forwarded-for",
    b"x-forwarded-host",
    b"x-forwarded-prefix",
    b"x-forwarded-proto",
)

PROXY_HEADERS: Final = (b"x-forwarded-port", b"x-forwarded-server", b"x-real-ip")
"""Headers that the gateway does not set, but that instances commonly trust."""

IDENTITY_PREFIXES: Final = (
    *(b"remote-", b"x-auth-request-", b"x-authentik-", b"x-vouch-", b"x-webauth-"),
    *(b"x-remote-user", b"x-remote-group", b"x-remote-extra-"),
    *(b"x-forwarded-user", b"x-forwarded-preferred-username", b"x-forwarded-email"),
    *(b"x-forwarded-group", b"x-forwarded-role", b"x-forwarded-access-token"),
    *(b"x-forwarded-client-cert", b"x-forwarded-tls-client-cert"),
)
"""The starts of the names in which sign-in proxies identify a user. Applications trust them, so an
auth service, a route or a trusted proxy may send them, but a client may not.
"""

_CACHE_SIZE_MAX: Final = 1_000
"""The cache size, bounded because clients choose the names."""

_NORMALIZE: Final = bytes(
    ord(chr(code).lower()) if code < 128 and chr(code).isalnum() else ord("-")
    for code in range(256)
)

# Commas separate groups and percent signs start escapes. Trailing spaces would be stripped in
# transit.
_UNESCAPED: Final = "".join(chr(code) for code in range(0x21, 0x7F) if chr(code) not in "%,")
_is_unescaped: Final = re.compile(f"[{re.escape(_UNESCAPED)}]*").fullmatch


class ReservedHeaders(dict[bytes, bytes]):
    """The headers that only the gateway may send to an instance.

    ``reserved[name]`` is the reserved name that an instance could confuse ``name`` with, or empty.
    The check costs one dictionary lookup per header.

    Args:
        added: Additional names that a route sets, in any spelling.
        passed: The names that an auth service passes, in any spelling.
        prefixes: The normalized starts of further names, which are treated like ``passed``.
    """

    __slots__ = ("_names", "_passed", "_prefixes")

    def __init__(
        self,
        added: Iterable[bytes] = (),
        passed: Iterable[bytes] = (),
        prefixes: Iterable[bytes] = IDENTITY_PREFIXES,
    ) -> None:
        super().__init__()
        self._passed = frozenset(map(normalized, passed))
        self._prefixes = (CLAIM_PREFIX, *prefixes)
        self._names = {
            normalized(name): name.lower() for name in (*added, *ALWAYS_SET, *PROXY_HEADERS)
        }

    def __missing__(self, name: bytes) -> bytes:
        if len(self) >= _CACHE_SIZE_MAX:
            self.clear()
        normal = normalized(name)
        if normal in self._passed or normal.startswith(self._prefixes):
            reserved = self[name] = name.lower()
        else:
            reserved = self[name] = self._names.get(normal, b"")
        return reserved

    def strip(self, headers: Fields) -> Fields | GatewayError:
        """Remove reserved names from a client's headers or trailers.

        An exact match is dropped, because proxies and tools legitimately send ``x-request-id``. Any
        other spelling has no legitimate use and is rejected with 400. Claim headers, identity
        headers and passed headers are dropped in every spelling.
        """
        kept = tuple([field for field in headers if not self[field[0]]])
        if len(kept) != len(headers):
            for name, _ in headers:
                if self[name] and self[name] != name.lower():
                    return _shadowing_error(name, self[name])
        return kept


def normalized(name: bytes) -> bytes:
    """Return the form that all spellings of a header name share."""
    return name.translate(_NORMALIZE)


def is_claim_header(name: bytes) -> bool:
    """Return whether an instance could read a header as one that holds a verified claim."""
    return normalized(name).startswith(CLAIM_PREFIX)


def without_claims(fields: Fields, names: Iterable[bytes]) -> Fields:
    """Omit a consumer's claims and passed headers that have one of these names, in any spelling."""
    omitted = set(map(normalized, names)) - {CONSUMER, GROUPS}
    return tuple([field for field in fields if normalized(field[0]) not in omitted])


def encoded_list(items: Iterable[str]) -> bytes:
    """Return a comma-separated header value, with each item percent-encoded."""
    return b",".join(map(_encoded, items))


def consumer_fields(name: str, groups: Iterable[str]) -> Fields:
    """Return the headers that identify a consumer, percent-encoding all but visible ASCII."""
    listed = encoded_list(groups)
    fields = ((CONSUMER, _encoded(name)),)
    return (*fields, (GROUPS, listed)) if listed else fields


def as_lines(fields: Fields) -> bytes:
    """Encode headers in HTTP/1 wire format."""
    return b"".join([b"%b: %b\r\n" % field for field in fields])


def _encoded(text: str) -> bytes:
    if _is_unescaped(text):
        return text.encode()
    return quote(text, safe=_UNESCAPED, errors="surrogatepass").encode()


def _shadowing_error(name: bytes, reserved: bytes) -> GatewayError:
    return GatewayError(
        400,
        "A header shadows a reserved header",
        f"Some servers read {name.decode('latin-1')} as {reserved.decode('latin-1')}, which only "
        "the gateway may set. Remove the header.",
    )
