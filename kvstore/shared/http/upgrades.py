"""The protocols to which a connection may switch through a proxy (RFC 9110 §7.8)."""

import re
from collections.abc import Sequence
from typing import Final

type _Fields = Sequence[tuple[bytes, bytes]]

WEBSOCKET: Final = b"websocket"

_TOKEN: Final = rb"[-!#$%&'*+.^_`|~0-9A-Za-z]+"
_is_relayed: Final = re.compile(
    rb"(?!(?i:h2c?(?:-[0-9]+)?|http|tls)(?:/|$))%b(?:/%b)?" % (_TOKEN, _TOKEN)
).fullmatch
"""Matches a well-formed protocol other than HTTP, its drafts and TLS. Those carry further requests,
which would bypass all of a proxy's rules. A server may ignore the header.
"""


def offered_protocols(headers: _Fields, minor: int) -> bytes:
    """Return the ``Upgrade`` value to forward for a request, or nothing if it is dropped."""
    protocols = _entries(headers, b"upgrade")
    value = b", ".join(protocols)
    if value.lower() == WEBSOCKET:
        # Proxies in front may forward a handshake over HTTP/1.0, or without its Connection header.
        return WEBSOCKET
    is_requested = minor and b"upgrade" in map(bytes.lower, _entries(headers, b"connection"))
    return value if is_requested and all(map(_is_relayed, protocols)) else b""


def accepted_protocols(offered: bytes, headers: _Fields) -> bytes:
    """Return the ``Upgrade`` value of a 101 response, or nothing if the client did not offer it."""
    protocols = _entries(headers, b"upgrade")
    names = {_name(each) for each in offered.split(b", ")}
    if not all(_name(each) in names for each in protocols):
        return b""
    return b", ".join(protocols) or offered


def _name(protocol: bytes) -> bytes:
    return protocol.partition(b"/")[0].lower()


def _entries(headers: _Fields, name: bytes) -> list[bytes]:
    """Return the entries of a list that may span several header lines."""
    entries = [*value.split(b",") for known, value in headers if known == name]
    return [text for entry in entries if (text := entry.strip(b" \t"))]
