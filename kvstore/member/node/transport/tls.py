"""The connection limit on the peer port, and dialing peers with or without TLS."""

import logging
from collections.abc import Callable
from typing import Final

from kvstore.member.node.transport.handshake import Handshake
from kvstore.resolver import RESOLVER
from kvstore.shared.http.addresses import host_and_port, is_https, socket_path
from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.http.tls.transport import create_connection
from kvstore.util.cycles import drop_frames

log = logging.getLogger("kvstore.peers")

ADDRESSES_MAX: Final = 64
"""The number of addresses whose last error is remembered, to avoid logging it again."""


class PeerConnectionLimit(ConnectionLimit):
    """Limits the peer connections that have not completed their handshake.

    Args:
        on_rejected: Called with the reason for each failed TLS handshake.
    """

    def __init__(self, connections_max: int, on_rejected: Callable[[str], None]) -> None:
        super().__init__(connections_max)
        self._on_rejected = on_rejected
        self._last_errors: dict[str, str] = {}

    def count_failure(self, address: str, reason: str, *, is_tls: bool) -> None:
        """Log a TLS failure once per address, because a rejected member keeps redialing."""
        if not is_tls:
            super().count_failure(address, reason, is_tls=is_tls)
            return
        self._on_rejected(f"from {address}: {reason}")
        if self._last_errors.get(address) != reason:
            self._last_errors.pop(address, None)
            if len(self._last_errors) >= ADDRESSES_MAX:
                del self._last_errors[next(iter(self._last_errors))]
            self._last_errors[address] = reason
            log.warning("rejected a peer connection from %s: %s", address, reason)


async def resolve(url: str, seconds: float) -> None:
    """Wait until a URL's host has an address, so that a slow lookup is not blamed on the peer.

    Raises:
        OSError: The lookup failed, or continues in the background.
        ValueError: The URL has no valid address.
    """
    if not socket_path(url):
        await RESOLVER.resolve_async(*host_and_port(url), seconds)


async def connect(handshake: Handshake, url: str, tls: Port | None) -> None:
    """Connect ``handshake`` to a member's URL. With https, the certificate must match the host.

    Raises:
        OSError: The connection or the TLS handshake failed.
        ConfigError: The TLS files are unusable.
        ValueError: The URL has no valid address.
    """
    context = tls.dial_context() if tls is not None and is_https(url) else None
    try:
        await create_connection(lambda: handshake, socket_path(url) or host_and_port(url), context)
    except OSError as error:
        # A rejected member keeps redialing, so do not retain the traceback.
        drop_frames(error)
        raise
