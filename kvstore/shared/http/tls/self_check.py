"""An in-memory handshake of a member with itself, to find TLS errors before its peers do."""

import ssl

from kvstore.certificate_checks import handshake
from kvstore.shared.http.tls.contexts import reason


def check_handshake(server: ssl.SSLContext, dial: ssl.SSLContext, host: str) -> str:
    """Return why a member could not connect to its own port, or "" if it could.

    Args:
        server: The context that it listens with.
        dial: The context that it dials with.
        host: The host that peers dial.
    """
    try:
        handshake(server, dial, host)
    except (ssl.SSLError, ValueError) as error:
        return reason(error)
    return ""
