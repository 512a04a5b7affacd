"""The page behind a browser's request, for protection against cross-site request forgery.

A browser attaches cookies, a cached password and a client certificate to a request, whichever page
sends it. It identifies that page in headers that scripts cannot set: ``Origin`` (RFC 6454 §7) and
``Sec-Fetch-Site`` (Fetch Metadata). Other clients normally send neither.

A site can also point its own name at 127.0.0.1 (DNS rebinding). Its page then has the server's own
origin, and only the ``Host`` header gives it away.
"""

import socket
from typing import Final
from urllib.parse import urlsplit

from multidict import MultiMapping, istr

from kvstore.shared.http.addresses import is_ip_address, is_loopback

OTHER_SITES: Final = ("same-site", "cross-site")
"""The values of ``Sec-Fetch-Site`` for a page on another origin."""

LOCAL_PAGES_ONLY: Final = "KVSTORE_INTERNAL_LOCAL_PAGES_ONLY"
"""Set in a container whose ports are published on loopback, which the container cannot see."""

_DESTINATION: Final = istr("Sec-Fetch-Dest")
_FORWARDED_HOST: Final = istr("X-Forwarded-Host")
_HOST: Final = istr("Host")
_MODE: Final = istr("Sec-Fetch-Mode")
_ORIGIN: Final = istr("Origin")
_REFERER: Final = istr("Referer")
_SITE: Final = istr("Sec-Fetch-Site")
_UPGRADE: Final = istr("Upgrade")
_USER_AGENT: Final = istr("User-Agent")

_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


def is_read(method: str, headers: MultiMapping[str]) -> bool:
    """Check whether a request only reads. A WebSocket opens with a GET, but can write."""
    return method in ("GET", "HEAD") and "websocket" not in headers.get(_UPGRADE, "").lower()


def foreign_origin(headers: MultiMapping[str]) -> str | None:
    """Return the origin of the page that sent a request, or None unless it is another one.

    A page whose origin is withheld counts as ``null``.
    """
    origin = headers.get(_ORIGIN)
    if origin is None:
        return "null" if headers.get(_SITE) in OTHER_SITES else None
    return None if is_own_origin(origin, headers) else origin


def remote_origin(headers: MultiMapping[str]) -> str | None:
    """Like ``foreign_origin``, but also return None for a page on the browser's own machine."""
    origin = foreign_origin(headers)
    if origin is None:
        return None
    if _ORIGIN not in headers:
        # Requests for images, scripts and frames have no Origin.
        if headers.get(_SITE) == "same-site" and _is_local(f"//{headers.get(_HOST, '')}"):
            return None
        origin = "/".join(headers.get(_REFERER, origin).split("/")[:3])
    return None if _is_local(origin) else origin


def rebindable_host(headers: MultiMapping[str]) -> str | None:
    """Return the host name in a browser's request, or None if no other site can own it."""
    agent = headers.get(_USER_AGENT, "")
    # A page's own reads have no Origin. PowerShell also calls itself Mozilla.
    if _ORIGIN not in headers and (not agent.startswith("Mozilla/") or "PowerShell" in agent):
        return None
    # Browsers send Fetch Metadata to a name only over HTTPS, where a certificate has proved it.
    if _SITE in headers and not headers.get(_ORIGIN, headers.get(_REFERER, "")).startswith("http:"):
        return None
    host = host_name(url := f"//{headers.get(_HOST, '')}")
    is_safe = is_ip_address(host) or _is_local(url) or host == socket.gethostname().lower()
    return None if is_safe else host


def is_plain_loopback(address: bytes, *, is_tls: bool, is_published: bool) -> bool:
    """Check whether a client may be a browser on this machine that has verified no host name.

    ``is_published`` is whether ``LOCAL_PAGES_ONLY`` is set.
    """
    return not is_tls and (is_published or is_loopback(address.decode().removeprefix("::ffff:")))


def host_name(url: str) -> str:
    """Return the lowercase host of a URL, or an empty string if it is malformed."""
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def _is_local(url: str) -> bool:
    host = host_name(url)
    return is_loopback(host) or host.endswith(".localhost")  # RFC 6761 §6.3


def is_link(method: str, headers: MultiMapping[str]) -> bool:
    """Check whether a browser follows a link or redirect, whose response only its user sees."""
    is_top_level = headers.get(_DESTINATION, "document") == "document"
    return is_read(method, headers) and headers.get(_MODE) == "navigate" and is_top_level


def is_own_origin(origin: str | None, headers: MultiMapping[str]) -> bool:
    """Check whether an origin matches the server's scheme, host and port as the browser sees them.

    Behind a proxy that rewrites the Host header, this relies on ``X-Forwarded-Host`` or
    ``Sec-Fetch-Site``.
    """
    site = headers.get(_SITE)
    if origin is None or site in OTHER_SITES:
        return False
    forwarded = headers.get(_FORWARDED_HOST, "").partition(",")[0].strip()
    return (
        site == "same-origin"
        or is_origin_of(origin, headers.get(_HOST, ""))
        or is_origin_of(origin, forwarded)
    )


def is_origin_of(origin: str, host: str) -> bool:
    """Check whether an Origin header matches a Host header."""
    scheme, _, authority = origin.partition("://")
    try:
        page, target = urlsplit(f"//{authority}"), urlsplit(f"//{host}")
        port = _DEFAULT_PORTS.get(scheme)
        return bool(page.hostname) and (page.hostname, page.port or port) == (
            target.hostname,
            target.port or port,
        )
    except ValueError:
        return False
