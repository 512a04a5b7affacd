"""An in-memory handshake of a member with itself, to find TLS errors at startup."""

import contextlib
import ssl
from typing import Final

from kvstore.shared.http.tls.contexts import reason

ROUNDS_MAX: Final = 8
"""TLS 1.2 takes two round trips."""


def check_handshake(server: ssl.SSLContext, dial: ssl.SSLContext, host: str) -> str:
    """Return why a member could not connect to its own port, or "" if it could.

    Args:
        server: The context that it listens with.
        dial: The context that it dials with.
        host: The host that peers dial.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    try:
        sides = [
            dial.wrap_bio(to_client, to_server, server_hostname=host),
            server.wrap_bio(to_server, to_client, server_side=True),
        ]
        for _ in range(ROUNDS_MAX):
            for side in list(sides):
                with contextlib.suppress(ssl.SSLWantReadError):
                    side.do_handshake()
                    sides.remove(side)
    except (ssl.SSLError, ValueError) as error:
        # ValueError means that no certificate could be valid for the host.
        return reason(error)
    return "the handshake does not complete" if sides else ""
