"""Cross-origin resource sharing for a route (Fetch Standard, "CORS protocol")."""

import re
from typing import Final

import msgspec

from kvstore.routes.errors import GatewayError
from kvstore.routes.table.matchers import shown
from kvstore.shared.http.request_head import RequestHead

ANY_ORIGIN: Final = b"*"
CORS_HEADERS: Final = frozenset(
    {
        b"access-control-allow-credentials",
        b"access-control-allow-headers",
        b"access-control-allow-methods",
        b"access-control-allow-origin",
        b"access-control-max-age",
    }
)
"""The response headers that only the gateway sets on a route with ``cors``."""

_SAFELISTED_METHODS: Final = frozenset({b"GET", b"HEAD", b"POST"})
"""Browsers allow these whatever ``Access-Control-Allow-Methods`` lists."""
_TOKEN: Final = re.compile(rb"[A-Za-z0-9!#$%&'*+.^_`|~-]+")  # RFC 9110 §5.6.2
_SUBDOMAIN: Final = re.compile(rb"[a-z0-9_-]+(\.[a-z0-9_-]+)*")


class Preflight(msgspec.Struct, frozen=True, gc=False):
    """A browser's request for permission to send a cross-origin request.

    Attributes:
        headers: The lowercase names of the headers that the page wants to send.
    """

    origin: bytes
    method: bytes
    headers: tuple[bytes, ...]


def preflight_of(head: RequestHead) -> Preflight | None:
    """Return the preflight that an OPTIONS request carries, or None if it is an ordinary one."""
    origin, method = head.first(b"origin"), head.first(b"access-control-request-method")
    if origin is None or method is None:
        return None
    values = [value for name, value in head.headers if name == b"access-control-request-headers"]
    names = (name.strip() for name in b",".join(values).lower().split(b","))
    return Preflight(origin, method, tuple(dict.fromkeys(filter(None, names))))


class Cors(msgspec.Struct, frozen=True, gc=False):
    """A route's CORS settings.

    Attributes:
        origins: The allowed origins as browsers serialize them, or ``*``.
        wildcards: For each origin such as ``https://*.example.com``, the text around the ``*``.
        methods: The methods that a preflight may request besides the safelisted, or empty for any.
        headers: The lowercase header names that a preflight may request, or empty for any.
        exposed: The response headers that the page may read, besides the safelisted ones.
        max_age_seconds: How long browsers may cache a preflight, or None for their default.
    """

    origins: frozenset[bytes]
    wildcards: tuple[tuple[bytes, bytes], ...] = ()
    methods: frozenset[bytes] = frozenset()
    headers: frozenset[bytes] = frozenset()
    exposed: tuple[bytes, ...] = ()
    allows_credentials: bool = False
    max_age_seconds: int | None = None

    def allows(self, origin: bytes) -> bool:
        """Return whether a page on this origin may read responses."""
        return (
            origin in self.origins
            or ANY_ORIGIN in self.origins
            or any(
                origin.startswith(scheme)
                and origin.endswith(domain)
                and _SUBDOMAIN.fullmatch(origin, len(scheme), len(origin) - len(domain))
                for scheme, domain in self.wildcards
            )
        )

    def response_lines(self, origin: bytes | None) -> bytes:
        """Return the header lines to add to every response for this origin."""
        if ANY_ORIGIN in self.origins:
            lines = b"access-control-allow-origin: *\r\n"
        elif origin is None or not self.allows(origin):
            # A cache must not reuse this response for an allowed origin.
            return b"vary: Origin\r\n"
        else:
            lines = b"vary: Origin\r\naccess-control-allow-origin: %b\r\n" % origin
        if self.allows_credentials:
            lines += b"access-control-allow-credentials: true\r\n"
        # A page needs these two to act on the gateway's own 401 and 429.
        exposed = b", ".join((*self.exposed, b"retry-after", b"www-authenticate"))
        return lines + b"access-control-expose-headers: %b\r\n" % exposed

    def respond(self, preflight: Preflight, route: str) -> GatewayError:
        """Return the response to a preflight, without the ``response_lines``."""
        if reason := self._why_denied(preflight):
            return preflight_error(route, reason)
        lines = b"access-control-allow-methods: %b\r\n" % preflight.method
        if preflight.headers:
            lines += b"access-control-allow-headers: %b\r\n" % b", ".join(preflight.headers)
        if self.max_age_seconds is not None:
            lines += b"access-control-max-age: %d\r\n" % self.max_age_seconds
        lines += b"vary: Access-Control-Request-Method, Access-Control-Request-Headers\r\n"
        detail = "The gateway responds to it without contacting an instance."
        return GatewayError(204, "CORS preflight allowed", detail, lines, route=route)

    def _why_denied(self, preflight: Preflight) -> str:
        if not self.allows(preflight.origin):
            return f"Add {shown(preflight.origin)} to cors.origins"
        if not all(_TOKEN.fullmatch(name) for name in (preflight.method, *preflight.headers)):
            return "Request only valid methods and header names"
        if self.methods and preflight.method not in self.methods | _SAFELISTED_METHODS:
            return f"Add {shown(preflight.method)} to cors.methods"
        for name in preflight.headers if self.headers else ():
            if name not in self.headers:
                return f"Add {shown(name)} to cors.headers"
        return ""


def preflight_error(route: str, fix: str) -> GatewayError:
    """Return the response to a preflight that is not allowed."""
    return GatewayError(403, f"Route {route} denies this CORS preflight", f"{fix}.", route=route)
