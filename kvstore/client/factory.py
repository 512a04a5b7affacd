"""The ``connect`` and ``aconnect`` entry points."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from typing import Final

from kvstore.client.async_store import AsyncStore
from kvstore.client.store import Store
from kvstore.client.transport.base import TIMEOUT_SECONDS
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.tls import Tls
from kvstore.client.transport.token import Login, credentials

ENDPOINTS_VARIABLE: Final = "KVSTORE_ENDPOINTS"
TOKEN_VARIABLE: Final = "KVSTORE_TOKEN"  # noqa: S105 - a variable name
TOKEN_FILE_VARIABLE: Final = "KVSTORE_TOKEN_FILE"  # noqa: S105


def connect(
    endpoints: str | Sequence[str] | None = None,
    *,
    user: str = "",
    password: str = "",
    token: str = "",
    token_file: str | os.PathLike[str] = "",
    tls: Tls | None = None,
    timeout: float = TIMEOUT_SECONDS,
) -> Store:
    """Create a thread-safe client for a cluster.

    No connection is opened until the first request. Create one ``Store`` and share it.

    Args:
        endpoints: Member URLs (``http://host:port`` or ``https://host:port``), as a list or a
            comma-separated string. Defaults to ``$KVSTORE_ENDPOINTS``, or to
            ``http://127.0.0.1:2379`` if that is not set.
        user: The user name, if authentication is enabled.
        password: The user's password.
        token: A service token or a JWT from a trusted issuer, instead of ``user``. Without any
            credentials, ``$KVSTORE_TOKEN`` or else ``$KVSTORE_TOKEN_FILE`` is used.
        token_file: A file with the token. It is read again every minute and after a rejection.
        tls: The trusted CAs and the client certificate for HTTPS endpoints.
        timeout: The total time limit for each request in seconds, including failover.

    Raises:
        ValueError: An endpoint is not a valid URL, or the credentials conflict or are unusable.
        TlsError: A certificate or key file cannot be loaded.

    Examples:
        >>> with kvstore.connect("http://127.0.0.1:2379") as db:
        ...     revision = db.put("greeting", "hello")
        ...     db.get("greeting").text
        'hello'
    """
    login, urls = _login(user, password, token, token_file), _resolve_endpoints(endpoints)
    return Store(Transport(urls, _validate_timeout(timeout), login, tls, clock=since_boot))


def aconnect(
    endpoints: str | Sequence[str] | None = None,
    *,
    user: str = "",
    password: str = "",
    token: str = "",
    token_file: str | os.PathLike[str] = "",
    tls: Tls | None = None,
    timeout: float = TIMEOUT_SECONDS,
) -> AsyncStore:
    """Create an asyncio client for a cluster. Takes the same arguments as ``connect``."""
    # Imported here so that synchronous programs do not load asyncio.
    from kvstore.client.transport.aio import AsyncTransport

    login, urls = _login(user, password, token, token_file), _resolve_endpoints(endpoints)
    return AsyncStore(
        AsyncTransport(urls, _validate_timeout(timeout), login, tls, clock=since_boot)
    )


def _login(user: str, password: str, token: str, file: str | os.PathLike[str]) -> Login | None:
    if password and not user:
        raise ValueError("password requires user")
    if not (user or token or file):
        token = os.environ.get(TOKEN_VARIABLE, "")
        file = "" if token else os.environ.get(TOKEN_FILE_VARIABLE, "")
    return credentials(user, password, token, file)


def _resolve_endpoints(endpoints: str | Sequence[str] | None) -> str | Sequence[str] | None:
    # An empty string is probably a missing setting, so it must not fall back to localhost.
    return endpoints if endpoints is not None else os.environ.get(ENDPOINTS_VARIABLE) or None


def _validate_timeout(timeout: float) -> float:
    if not timeout > 0:
        raise ValueError(f"timeout must be a positive number of seconds, got {timeout!r}")
    return timeout


def since_boot() -> float:
    """Return a monotonic time that counts system suspend if possible, as lease expiry does."""
    if hasattr(time, "CLOCK_BOOTTIME"):
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    if hasattr(time, "CLOCK_UPTIME_RAW"):
        # macOS, where time.monotonic() reads that clock, which stops during sleep.
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    return time.monotonic()
