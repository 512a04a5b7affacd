"""An endpoint's URL, and the IP address that is in use for it."""

import ipaddress
from typing import TYPE_CHECKING, Final, Protocol
from urllib.parse import urlsplit

from kvstore.resolver import RESOLVER

if TYPE_CHECKING:
    import ssl

    from kvstore.client.transport.tls import TlsOption

PORT_DEFAULT: Final = 2379


class OpenStream(Protocol):
    """A stream that several watches share."""

    def forget(self) -> None:
        """Abandon the stream after a fork."""


class Address:
    """A member's parsed URL.

    Its host name may have the addresses of several members. All connections go to one of them,
    until it fails or leaves the name.

    Args:
        url: The URL. Without a scheme, it uses HTTPS if ``tls`` is given and HTTP otherwise.
        tls: The TLS settings.
    """

    def __init__(self, url: str, tls: TlsOption | None = None) -> None:
        scheme = "http" if tls is None else "https"
        self.url = url if "://" in url else f"{scheme}://{url}"
        parts = urlsplit(self.url)
        if "@" in parts.netloc:
            # Omit the URL from the message, because it contains the password.
            raise ValueError("an endpoint URL must not contain credentials; pass them separately")
        try:
            port = PORT_DEFAULT if parts.port is None else parts.port
        except ValueError:
            port = 0
        others = parts.path.strip("/") or parts.query or parts.fragment
        if parts.scheme not in ("http", "https") or not parts.hostname or not port or others:
            raise ValueError(f"invalid endpoint {url!r}; expected http(s)://host:port")
        self.host = parts.hostname
        self.port = port
        self.context: ssl.SSLContext | None = None
        """The TLS context, for HTTPS only."""
        self.ip = ""
        """The IP address in use, or "" if the next connection chooses one."""
        self.failovers = 0
        """How many times an IP address was abandoned after a failure."""
        self.is_retired = False
        """Whether the client no longer lists it, so that its connections are not kept."""
        self.is_sole = True
        """Whether the client lists no other endpoint, so that it may be a load balancer."""
        self.successes = 0
        """The requests that it has served. An increase shows that it is not frozen."""
        self.has_responded = False
        self.is_unresolved = False
        """Whether the last attempt to connect failed to resolve the host name."""
        self.is_message_checked = False
        """Whether the member was asked if it records the messages of writes."""
        self.unshared_token: str | None = None
        """The token for which stream sharing failed. Some proxies block WebSockets, and etcd 3.4
        ignores a WebSocket's token.
        """

    @property
    def is_resolved(self) -> bool:
        """Whether connecting needs no wait for a first lookup of the host."""
        try:
            ipaddress.ip_address(self.host)
        except ValueError:
            return bool(RESOLVER.known(self.host))
        return True

    @property
    def is_one_member(self) -> bool:
        """Whether a new connection would only lead to the same member again."""
        return not self.is_sole and self.count_members() == 1

    def is_current(self, ip: str) -> bool:
        """Return whether a connection to this IP address should still be used."""
        return ip == self.ip and not RESOLVER.has_moved(self.host, ip)

    def count_members(self) -> int:
        """Count the name's addresses, without those of the other IP version."""
        return sum((":" in ip) == (":" in self.ip) for ip in RESOLVER.known(self.host)) or 1

    def abandon(self, ip: str) -> None:
        """Move to another member after a failure at this IP address, if the name has one."""
        if ip and ip == self.ip and self.count_members() > 1:
            RESOLVER.report_failure(self.host, self.port, ip)
            self.ip = ""
            self.failovers += 1
