"""Host and origin checks: etcd's ``--host-whitelist`` and ``--cors``.

Without TLS and the host check, a page that points its own host name at this machine could use a
visitor's browser to reach it (DNS rebinding, CVE-2018-5702).
"""

from collections.abc import Iterable
from typing import Final

from multidict import MultiMapping, istr

from kvstore.member.api.response import HttpResponse
from kvstore.member.console.csrf import CsrfPolicy, private
from kvstore.shared.http.origins import (
    foreign_origin,
    host_name,
    is_link,
    is_own_origin,
    is_plain_loopback,
    rebindable_host,
    remote_origin,
)
from kvstore.shared.http.peer import Peer

ALL: Final = "*"

_HOST: Final = istr("Host")
_ORIGIN: Final = istr("Origin")
_ANY_ORIGIN: Final = b"Access-Control-Allow-Origin: *"
_CORS_HEADER_PREFIX: Final = b"Access-Control-"
_TEXT_HEAD: Final = b"Content-Type: text/plain; charset=utf-8\r\n"
_BROWSERS: Final = CsrfPolicy()


def _names(text: str) -> frozenset[str] | None:
    """Parse a comma-separated allowlist, returning None if it allows everything."""
    names = frozenset(name.strip() for name in text.split(",") if name.strip())
    return None if not names or ALL in names else names


class AccessRules:
    """A server's allowed hosts and origins.

    An empty list allows what ``*`` does, except to web pages while authentication is off.

    Args:
        hosts: Comma-separated host names and addresses to serve, or ``*``.
        origins: Comma-separated origins whose scripts may read responses, or ``*``.
        browsers: Recognizes requests from the web console.
        own_urls: The server's client URLs, whose hosts a browser may use.
        is_published: Whether every connection counts as one over loopback.
    """

    def __init__(
        self,
        hosts: str = ALL,
        origins: str = ALL,
        browsers: CsrfPolicy = _BROWSERS,
        *,
        own_urls: Iterable[str] = (),
        is_published: bool = False,
    ) -> None:
        self._hosts = _names(hosts)
        self._origins = _names(origins)
        names = frozenset(name.strip() for name in origins.split(","))
        self._listed = names - {ALL, ""}
        self._checks_sites = ALL not in names
        self._checks_browser_hosts = self._checks_sites and not hosts.strip()
        self._browser_hosts = frozenset(map(host_name, (*own_urls, *self._listed)))
        self._is_published = is_published
        self.browsers = browsers
        self.is_open = self._hosts is None and self._origins is None
        """Whether everything is allowed, so the checks can be skipped."""

    def check_host(self, headers: MultiMapping[str]) -> HttpResponse | None:
        """Return a 421 response if the Host header is not allowed, otherwise None."""
        if self._hosts is None:
            return None
        host = host_name(f"//{headers.get(_HOST, '')}")
        if host in self._hosts:
            return None
        text = (
            f"The host {host!r} is not allowed.\n"
            "If it is one of this server's names, add it to --host-whitelist. The list\n"
            "protects against DNS rebinding (CVE-2018-5702).\n"
        )
        return HttpResponse(text.encode("utf-8", "backslashreplace"), None, 421, _TEXT_HEAD)

    def check_websocket_origin(self, headers: MultiMapping[str]) -> HttpResponse | None:
        """Return a 403 response if the origin may not open a WebSocket, otherwise None.

        Browsers let any page open a WebSocket and read from it, so only the server can prevent that
        (RFC 6455 §10.2). Same-origin pages are allowed, and non-browser clients send no Origin.
        """
        origin = headers.get(_ORIGIN, "")
        if self._origins is None or not origin or origin in self._origins:
            return None
        if is_own_origin(origin, headers):
            return None
        text = f"The origin {origin!r} may not open WebSockets; add it to --cors.\n"
        return HttpResponse(text.encode("utf-8", "backslashreplace"), None, 403, _TEXT_HEAD)

    def untrusted_origin(self, headers: MultiMapping[str]) -> str | None:
        """Return the origin of a page that may not use the browser's credentials, otherwise None.

        As in CORS, ``*`` does not extend to credentials.
        """
        origin = foreign_origin(headers)
        return None if origin in self._listed else origin

    def rejected_site(self, method: str, headers: MultiMapping[str]) -> str | None:
        """Return the origin of a page that may not use a cluster without authentication."""
        if not self._checks_sites or is_link(method, headers):
            return None
        origin = remote_origin(headers)
        return None if origin in self._listed else origin

    def unlisted_host(self, headers: MultiMapping[str]) -> str | None:
        """Return the host name in a browser's request, unless it is known to be this server's."""
        host = rebindable_host(headers) if self._checks_browser_hosts else None
        return None if host in self._browser_hosts else host

    def rejected_host(self, headers: MultiMapping[str], peer: Peer) -> str | None:
        """Return a host name that may not reach a cluster without authentication."""
        is_local = is_plain_loopback(
            peer.address, is_tls=peer.is_tls, is_published=self._is_published
        )
        return self.unlisted_host(headers) if is_local else None

    def head(self, head: bytes, headers: MultiMapping[str]) -> bytes:
        """Return a response's header lines with CORS adjusted for the request's origin."""
        if self.browsers.is_console_request(headers):
            return private(head)
        if self._origins is None:
            return head
        origin = headers.get(_ORIGIN, "")
        if origin in self._origins:
            allowed = b"Access-Control-Allow-Origin: " + origin.encode()
            return head.replace(_ANY_ORIGIN, allowed)
        lines = head.split(b"\r\n")
        return b"\r\n".join([line for line in lines if not line.startswith(_CORS_HEADER_PREFIX)])
