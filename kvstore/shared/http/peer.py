"""The identity of a connection's client."""

import asyncio
from collections.abc import Mapping
from typing import Any

import msgspec


class Peer(msgspec.Struct, gc=False):
    """The client of a connection.

    Attributes:
        address: The IP address, or empty for a Unix socket.
        is_tls: Whether the client's connection is encrypted, up to this process or to the load
            balancer that sent a PROXY header.
        certificate: The result of ``getpeercert``; None or empty without a verified certificate.
        certificate_names: The names in the certificate, once the gateway has read them.
        has_proxy_header: Whether the connection began with a PROXY header.
    """

    address: bytes = b""
    is_tls: bool = False
    certificate: Mapping[str, Any] | None = None
    certificate_names: tuple[str, ...] | None = None
    has_proxy_header: bool = False


def address_of(transport: asyncio.BaseTransport) -> str:
    """Return the IP address of an accepted connection's client, or "" for a Unix socket."""
    name = transport.get_extra_info("peername")
    return str(name[0]) if isinstance(name, tuple) else ""


def peer_of(transport: asyncio.BaseTransport) -> Peer:
    """Return the client of an accepted connection."""
    header = transport.get_extra_info("proxy_header")
    return Peer(
        address_of(transport).encode(),
        transport.get_extra_info("sslcontext") is not None or bool(header and header.is_tls),
        transport.get_extra_info("peercert"),
        has_proxy_header=header is not None,
    )
