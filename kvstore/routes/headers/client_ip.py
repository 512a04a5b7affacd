"""The client's real address, scheme and host, for requests that arrive through other proxies.

A client can put anything in ``X-Forwarded-For``, so only the entries appended by trusted proxies
are used. A load balancer that sends a PROXY header passes the client's headers on unchanged, so
none of those are used, even if the client's address is in a trusted network.
"""

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import Final, NamedTuple

from kvstore.errors import ConfigError
from kvstore.routes.callers.auth_service import CREDENTIAL_HEADERS, is_reserved
from kvstore.shared.http.head_parser import HOST
from kvstore.shared.http.peer import Peer
from kvstore.shared.http.request_head import RequestHead

type Networks = tuple[IPv4Network | IPv6Network, ...]

_ENTRY_BYTES_MAX: Final = 100
"""Longer than any address. It bounds the size of the cache."""
_TLS_SCHEMES: Final = (b"https", b"wss")
_HEADER_NAME: Final = re.compile(rb"[a-z0-9][a-z0-9_.-]*")
_REQUEST_ID: Final = re.compile(rb"[\x21-\x7e]{1,200}")
_PREFIX: Final = re.compile(rb"(?:/(?!(?:\.|%2[Ee]){1,2}(?:/|$))[A-Za-z0-9._~%!$&'()*+=:@-]+)+")
"""A path that cannot change a redirect's host, leave its start, or add an attribute to a cookie."""


class Origin(NamedTuple):
    """The origin of a request.

    Attributes:
        chain: The ``X-Forwarded-For`` value to send: the client, then each proxy.
        host: A trusted proxy's ``X-Forwarded-Host``, or empty.
        port: A trusted proxy's ``X-Forwarded-Port``, or empty.
        request_id: A trusted proxy's ``X-Request-Id``, or empty.
        is_trusted: Whether a trusted proxy sent the request's headers.
        prefix: The start of the path that trusted proxies removed, without a trailing slash.
    """

    address: bytes
    chain: bytes
    is_tls: bool
    host: bytes = b""
    port: bytes = b""
    request_id: bytes = b""
    is_trusted: bool = False
    prefix: bytes = b""


def read_networks(strings: Iterable[str]) -> Networks:
    """Parse IP addresses and networks such as ``10.0.0.0/8``.

    Raises:
        ConfigError: A string is neither.
    """
    networks = []
    for text in strings:
        try:
            networks.append(ip_network(text.strip(), strict=False))
        except ValueError:
            raise ConfigError(
                f"--trusted-proxies: must be an IP address or a network such as 10.0.0.0/8, not "
                f"{text!r}"
            ) from None
    return tuple(networks)


def read_trusted_headers(names: Iterable[str], proxies: Networks) -> frozenset[bytes]:
    """Parse the names of the identity headers that trusted proxies may send.

    Raises:
        ConfigError: A name is unusable, or no proxy is trusted.
    """
    headers = frozenset(name.strip().lower().encode(errors="replace") for name in names)
    for name in sorted(headers):
        if not _HEADER_NAME.fullmatch(name) or name in CREDENTIAL_HEADERS or is_reserved(name):
            raise ConfigError(
                "--trusted-headers: must be an identity header such as X-Forwarded-User, not "
                f"{name.decode()!r}"
            )
    if headers and not proxies:
        raise ConfigError("--trusted-headers requires --trusted-proxies with those that send them")
    return headers


def origin_of(peer: Peer, head: RequestHead, trusted: Networks) -> Origin:
    """Return the origin of a request, relying only on the proxies in ``trusted``."""
    if not trusted or peer.has_proxy_header or not _identify(peer.address, trusted)[1]:
        return Origin(peer.address, peer.address, peer.is_tls)
    values = [value for name, value in head.headers if name == b"x-forwarded-for"]
    chain = [part.strip() for part in b",".join(values).split(b",") if part.strip()]
    address = peer.address
    for entry in reversed(chain):
        address, is_trusted = _identify(entry[:_ENTRY_BYTES_MAX], trusted)
        if not is_trusted:
            break
    first = dict(reversed(head.headers))
    scheme = _first_entry(first, b"x-forwarded-proto").lower()
    host = _first_entry(first, b"x-forwarded-host")
    port = _first_entry(first, b"x-forwarded-port")
    request_id = first.get(b"x-request-id", b"")
    return Origin(
        address,
        b", ".join([*chain, peer.address]),
        scheme in _TLS_SCHEMES if scheme else peer.is_tls,
        host if HOST.fullmatch(host) else b"",
        port if port.isdigit() else b"",
        request_id if _REQUEST_ID.fullmatch(request_id) else b"",
        is_trusted=True,
        prefix=_prefix(head) if b"x-forwarded-prefix" in first else b"",
    )


def _prefix(head: RequestHead) -> bytes:
    """Join the entries of ``X-Forwarded-Prefix``, one per proxy. Ignore all if one is invalid."""
    entries = [*value.split(b",") for name, value in head.headers if name == b"x-forwarded-prefix"]
    prefixes = [prefix for entry in entries if (prefix := entry.strip().rstrip(b"/"))]
    return b"".join(prefixes) if all(map(_PREFIX.fullmatch, prefixes)) else b""


def _first_entry(first: Mapping[bytes, bytes], name: bytes) -> bytes:
    """Return the outermost proxy's entry in a header to which each proxy may append."""
    return first.get(name, b"").partition(b",")[0].strip()


@lru_cache(maxsize=10_000)
def _identify(entry: bytes, trusted: Networks) -> tuple[bytes, bool]:
    """Return an entry's canonical address, without a port, and whether it is a trusted proxy."""
    text = entry.decode("ascii", "backslashreplace")
    if text.startswith("["):
        text = text[1:].partition("]")[0]
    elif text.count(":") == 1:
        text = text.partition(":")[0]
    try:
        address = ip_address(text)
    except ValueError:
        return text.encode(), False
    # A dual-stack socket reports an IPv4 client as ::ffff:10.0.0.1.
    plain = (address.ipv4_mapped if isinstance(address, IPv6Address) else None) or address
    return str(plain).encode(), any(plain in network or address in network for network in trusted)
