"""The identity of a connection's client."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

import msgspec


class Peer(msgspec.Struct, gc=False):
    """The client of a connection.

    Attributes:
        address: The IP address, or empty for a Unix socket.
        is_tls: Whether the connection is encrypted.
        certificate: The result of ``getpeercert``; None or empty without a verified certificate.
        note: The handler's cached result for this connection.
    """

    address: bytes = b""
    is_tls: bool = False
    certificate: Mapping[str, Any] | None = None
    note: Any = None


def address_of(transport: asyncio.BaseTransport) -> str:
    """Return the IP address of an accepted connection's client, or "" for a Unix socket."""
    name = transport.get_extra_info("peername")
    return str(name[0]) if isinstance(name, tuple) else ""


def peer_of(transport: asyncio.BaseTransport) -> Peer:
    """Return the client of an accepted connection."""
    return Peer(
        address_of(transport).encode(),
        transport.get_extra_info("sslcontext") is not None,
        transport.get_extra_info("peercert"),
    )
