"""The PROXY protocol, with which a TCP load balancer passes on its client's address.

The header precedes all other data, including the TLS handshake. See HAProxy's
``proxy-protocol.txt``::

    v1   "PROXY TCP4 203.0.113.7 10.0.0.1 56324 443" CR LF        at most 107 bytes
    v2   signature (12) | version, command (1) | family, protocol (1) | length (2) | addresses, TLVs
"""

import asyncio
import re
import struct
from ipaddress import IPv4Address, IPv6Address
from typing import Any, Final, NamedTuple

_V1_SIGNATURE: Final = b"PROXY "
_V1_BYTES_MAX: Final = 107
_V1_LINE: Final = re.compile(
    rb"PROXY (?:UNKNOWN(?: .*)?"
    rb"|TCP([46]) ([0-9a-fA-F:.]+) ([0-9a-fA-F:.]+) (\d{1,5}) (\d{1,5}))\r\n"
)
_V2_SIGNATURE: Final = b"\r\n\r\n\x00\r\nQUIT\n"
_V2_FIXED: Final = struct.Struct("!12sBBH")
_V2_LOCAL: Final = 0x20
_V2_PROXY: Final = 0x21
_V2_ADDRESSES: Final = {0x11: struct.Struct("!4s4sHH"), 0x21: struct.Struct("!16s16sHH")}
"""TCP over IPv4 and IPv6."""
_V2_WITHOUT_ADDRESS: Final = frozenset({0x00, 0x12, 0x22, 0x31, 0x32})
"""Unspecified, UDP and Unix sockets."""
_V2_TLV: Final = struct.Struct("!BH")
_PP2_TYPE_SSL: Final = 0x20
_PP2_CLIENT_SSL: Final = 0x01
_PORT_MAX: Final = 65535

HEADER_BYTES_MAX: Final = 16 * 1024
"""Leaves room for extensions, such as a client certificate."""


class ProxyHeaderError(ConnectionError):
    """A connection does not begin with a valid PROXY header."""


class ProxyHeader(NamedTuple):
    """A parsed header.

    Attributes:
        size: Its length in bytes.
        client: The client's address and port, or None for the proxy's own connection, such as a
            health check.
        is_tls: Whether the client connected to the proxy over TLS.
    """

    size: int
    client: tuple[str, int] | None
    is_tls: bool = False


def parse_header(data: bytes) -> ProxyHeader | None:
    """Parse the header at the start of ``data``, or return None if it is incomplete.

    Raises:
        ProxyHeaderError: The data cannot be the start of a valid header.
    """
    if _V2_SIGNATURE.startswith(data[: len(_V2_SIGNATURE)]):
        return _parse_v2(data)
    if _V1_SIGNATURE.startswith(data[: len(_V1_SIGNATURE)]):
        return _parse_v1(data)
    raise ProxyHeaderError("no PROXY header; enable the PROXY protocol on the load balancer")


def _parse_v1(data: bytes) -> ProxyHeader | None:
    size = data.find(b"\n", 0, _V1_BYTES_MAX) + 1
    if not size and len(data) < _V1_BYTES_MAX:
        return None
    match = _V1_LINE.fullmatch(data, 0, size)
    if match is None:
        raise ProxyHeaderError("malformed PROXY header")
    version, source, destination, source_port, destination_port = match.groups()
    if version is None:
        return ProxyHeader(size, None)
    parse = IPv4Address if version == b"4" else IPv6Address
    try:
        address = parse(source.decode())
        parse(destination.decode())
    except ValueError:
        raise ProxyHeaderError("invalid address in the PROXY header") from None
    if max(int(source_port), int(destination_port)) > _PORT_MAX:
        raise ProxyHeaderError("invalid port in the PROXY header")
    return ProxyHeader(size, (_text(address), int(source_port)))


def _parse_v2(data: bytes) -> ProxyHeader | None:
    if len(data) < _V2_FIXED.size:
        return None
    _, command, family, length = _V2_FIXED.unpack_from(data)
    size = _V2_FIXED.size + length
    if command not in (_V2_LOCAL, _V2_PROXY):
        raise ProxyHeaderError("unsupported version or command in the PROXY header")
    if size > HEADER_BYTES_MAX:
        raise ProxyHeaderError(f"the PROXY header exceeds {HEADER_BYTES_MAX} bytes")
    if command == _V2_LOCAL or family in _V2_WITHOUT_ADDRESS:
        return ProxyHeader(size, None) if len(data) >= size else None
    addresses = _V2_ADDRESSES.get(family)
    if addresses is None or length < addresses.size:
        raise ProxyHeaderError("invalid address in the PROXY header")
    if len(data) < size:
        return None
    source, _, port, _ = addresses.unpack_from(data, _V2_FIXED.size)
    address = IPv4Address(source) if len(source) == 4 else IPv6Address(source)
    extensions = data[_V2_FIXED.size + addresses.size : size]
    return ProxyHeader(size, (_text(address), port), _reports_tls(extensions))


def _reports_tls(extensions: bytes) -> bool:
    """Return whether the type-length-value extensions say that the client used TLS (§2.2.6)."""
    at = 0
    while at + _V2_TLV.size < len(extensions):
        kind, length = _V2_TLV.unpack_from(extensions, at)
        at += _V2_TLV.size
        if kind == _PP2_TYPE_SSL and length:
            return bool(extensions[at] & _PP2_CLIENT_SSL)
        at += length
    return False


def _text(address: IPv4Address | IPv6Address) -> str:
    # A dual-stack load balancer reports IPv4 clients as ::ffff:a.b.c.d.
    return str(getattr(address, "ipv4_mapped", None) or address)


class ProxiedTransport:
    """A transport that reports the address from a PROXY header as its peer."""

    def __init__(self, transport: asyncio.BaseTransport, header: ProxyHeader) -> None:
        self._transport = transport
        self._header = header

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return information about the connection, including its ``proxy_header``."""
        if name == "proxy_header":
            return self._header
        if name == "peername" and self._header.client is not None:
            return self._header.client
        return self._transport.get_extra_info(name, default)

    def __getattr__(self, name: str) -> Any:
        # Cache the bound method, so that later calls go to the transport directly.
        method = getattr(self._transport, name)
        setattr(self, name, method)
        return method
