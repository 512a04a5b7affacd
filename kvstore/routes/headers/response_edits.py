"""The header edits that a route's ``cors`` and ``response_headers`` make to a response."""

from typing import Final

from kvstore.routes.headers.response_headers import HeaderEdits
from kvstore.routes.table.cors import CORS_HEADERS, preflight_of
from kvstore.routes.table.routes import GatewayRoute
from kvstore.shared.http.request_head import RequestHead

_PROXY_CACHING: Final = frozenset({b"cdn-cache-control", b"surrogate-control", b"x-accel-expires"})
"""CDNs (RFC 9213 §2.2) and nginx obey these instead of ``Cache-Control``."""

NOT_ON_OWN_RESPONSES: Final = HeaderEdits(
    _PROXY_CACHING
    | {b"cache-control", b"content-disposition", b"content-encoding", b"content-type", b"expires"}
)
"""A route sets these for its instances' content. A client would cache or misread an error."""

PRIVATE: Final = HeaderEdits(_PROXY_CACHING, b"Cache-Control: private\r\n")
"""Keeps a response out of shared caches."""


def private_if_cookies(head: bytes) -> bytes:
    """Keep a rejection out of shared caches if it sets a cookie, which may be a session."""
    return PRIVATE.apply(head) if b"\nset-cookie:" in head.lower() else head


def response_edits(route: GatewayRoute | None, head: RequestHead) -> HeaderEdits | None:
    """Return the edits to the response to a request, or None if its route makes none."""
    policy = route.policy.response if route else None
    if policy is None:
        return None
    if policy.cors is None:
        return HeaderEdits(policy.removed, policy.lines)
    # The gateway generates the response to a preflight, so its CORS headers stay.
    is_preflight = head.method == b"OPTIONS" and preflight_of(head)
    removed = policy.removed if is_preflight else policy.removed | CORS_HEADERS
    return HeaderEdits(removed, policy.lines + policy.cors.response_lines(head.first(b"origin")))
