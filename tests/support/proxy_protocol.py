"""Builds PROXY protocol headers."""

import struct

SIGNATURE = bytes.fromhex("0d0a0d0a000d0a515549540a")


def v2(address, port, extensions=b""):
    body = address.packed * 2 + struct.pack("!HH", port, 443) + extensions
    family = 0x11 if address.version == 4 else 0x21
    return SIGNATURE + struct.pack("!BBH", 0x21, family, len(body)) + body
