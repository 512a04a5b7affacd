"""The redirects that the gateway sends itself."""

from string import punctuation
from typing import Final
from urllib.parse import quote_from_bytes

from kvstore.routes.errors import GatewayError
from kvstore.routes.table.matchers import host_of
from kvstore.shared.http.request_head import RequestHead

_HTTPS_PORT: Final = 443
_SAFE_METHODS: Final = (b"GET", b"HEAD")


def is_navigation(head: RequestHead) -> bool:
    """Return whether a browser is loading a page."""
    if head.method not in _SAFE_METHODS or head.first(b"upgrade") is not None:
        return False
    # Browsers send Sec-Fetch-Mode only to HTTPS origins and localhost.
    mode = head.first(b"sec-fetch-mode")
    if mode is not None:
        return mode == b"navigate"
    return b"text/html" in (head.first(b"accept") or b"").lower()


def slash_redirect(path: bytes, query: bytes, service: str, route: str = "") -> GatewayError:
    """Return the redirect from a prefix such as ``/web`` to ``/web/``.

    It is temporary because a browser would apply a cached one to its scripts' requests too.
    """
    detail = "Without the trailing slash, the page's relative links would leave the prefix."
    return _redirect(302, path + b"/" + query, detail, service, route)


def https_redirect(head: RequestHead, port: int, proxy_prefix: bytes = b"") -> GatewayError:
    """Return the redirect to the same URL with HTTPS."""
    host = host_of(head)
    if not host:
        return GatewayError(400, "This address requires HTTPS", "Use an https:// URL.")
    authority = host if port == _HTTPS_PORT else b"%b:%d" % (host, port)
    target = proxy_prefix + (head.target if head.target.startswith(b"/") else b"/")
    # After a 301, clients repeat other methods as GET (RFC 9110 §15.4.2).
    status = 301 if head.method in _SAFE_METHODS else 308
    return _redirect(status, b"https://" + authority + target, "Use an https:// URL.")


def _redirect(
    status: int, url: bytes, detail: str, service: str = "", route: str = ""
) -> GatewayError:
    location = quote_from_bytes(url, punctuation)
    lines = b"location: %b\r\n" % location.encode()
    return GatewayError(status, f"Redirect to {location}", detail, lines, service, route)
