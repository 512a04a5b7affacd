"""The ``connect`` and ``aconnect`` entry points."""

from __future__ import annotations

import logging
import os
import ssl
import time
from collections.abc import Callable, Sequence

from kvstore.client.async_store import AsyncStore
from kvstore.client.config import (
    CONFIG_VARIABLE,
    boolean,
    from_environment,
    from_file,
    has_tls,
    merge,
    seconds,
)
from kvstore.client.store import Store
from kvstore.client.transport.base import TIMEOUT_SECONDS
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.tls import Tls, TlsOption
from kvstore.client.transport.token import Login, credentials


def connect(
    endpoints: str | Sequence[str] | None = None,
    *,
    user: str = "",
    password: str = "",
    token: str = "",
    token_file: str | os.PathLike[str] = "",
    tls: Tls | ssl.SSLContext | None = None,
    timeout: float | None = None,
    config: str | os.PathLike[str] | None = None,
) -> Store:
    """Create a thread-safe client for a cluster.

    No connection is opened until the first request. Create one ``Store`` and share it.

    Omitted arguments come from the same ``KVSTORE_*`` variables as on the command line, and then
    from the configuration file. With a file, credentials for HTTPS endpoints are not sent to
    plain HTTP ``endpoints``.

    Args:
        endpoints: Member URLs (``http://host:port`` or ``https://host:port``), as a list or a
            comma-separated string. Defaults to ``http://127.0.0.1:2379``.
        user: The user name, if authentication is enabled.
        password: The user's password.
        token: A service token or a JWT from a trusted issuer, instead of ``user``.
        token_file: A file with the token. It is read again every minute and after a rejection.
        tls: The trusted CAs and the client certificate for HTTPS endpoints, or an SSL context.
        timeout: The total time limit for each request in seconds, including failover. Defaults to
            10.
        config: The client configuration file. Defaults to ``$KVSTORE_CONFIG``; "" reads no file.

    Raises:
        ValueError: An endpoint or the configuration is invalid, or the credentials conflict or are
            unusable.
        TlsError: A certificate or key file cannot be loaded.

    Examples:
        >>> with kvstore.connect("http://127.0.0.1:2379") as db:
        ...     revision = db.put("greeting", "hello")
        ...     db.get("greeting").text
        'hello'
    """
    options = _resolve(endpoints, user, password, token, token_file, tls, timeout, config)
    return Store(Transport(*options, clock=since_boot))


def aconnect(
    endpoints: str | Sequence[str] | None = None,
    *,
    user: str = "",
    password: str = "",
    token: str = "",
    token_file: str | os.PathLike[str] = "",
    tls: Tls | ssl.SSLContext | None = None,
    timeout: float | None = None,
    config: str | os.PathLike[str] | None = None,
) -> AsyncStore:
    """Create an asyncio client for a cluster. Takes the same arguments as ``connect``."""
    # Imported here so that synchronous programs do not load asyncio.
    from kvstore.client.transport.aio import AsyncTransport

    options = _resolve(endpoints, user, password, token, token_file, tls, timeout, config)
    return AsyncStore(AsyncTransport(*options, clock=since_boot))


def async_store_factory(transport: Transport) -> Callable[[], AsyncStore]:
    """Return a function that creates asyncio clients with exactly this transport's settings."""
    from kvstore.client.transport.aio import AsyncTransport

    login = transport.login.arguments() if transport.login else {}
    urls = [endpoint.url for endpoint in transport.endpoints]
    timeout, tls = transport.timeout_seconds, transport.tls
    return lambda: AsyncStore(
        AsyncTransport(urls, timeout, credentials(**login), tls, clock=since_boot)
    )


def _resolve(
    endpoints: str | Sequence[str] | None,
    user: str,
    password: str,
    token: str,
    token_file: str | os.PathLike[str],
    tls: TlsOption | None,
    timeout: float | None,
    config: str | os.PathLike[str] | None,
) -> tuple[str | Sequence[str] | None, float, Login | None, TlsOption | None]:
    """Complete the arguments from the environment and the configuration file."""
    if sum(map(bool, (user, token, token_file))) > 1:
        raise ValueError("use only one of user, token and token_file")
    if endpoints is not None and not isinstance(endpoints, str):
        # An iterator can be read only once.
        endpoints = list(endpoints)
    arguments = {
        "endpoints": endpoints if isinstance(endpoints, str) else ",".join(endpoints or ()),
        "insecure-transport": "false" if tls else "",
        "user": user,
        "password": password,
        "token": token,
        "token-file": os.fspath(token_file),
        "timeout": "" if timeout is None else str(timeout),
    }
    path = os.environ.get(CONFIG_VARIABLE) if config is None else config
    settings = merge(
        {name: value for name, value in arguments.items() if value},
        from_environment(os.environ),
        from_file(path) if path else {},
        logging.getLogger("kvstore.client").warning,
    )
    if password and "user" not in settings:
        raise ValueError("password requires user")
    name, secret = settings.get("user", ""), settings.get("password", "")
    if not user and not secret:
        name, _, secret = name.partition(":")
    return (
        # An empty string is probably a missing setting, so it must not fall back to localhost.
        settings.get("endpoints") if endpoints is None else endpoints,
        seconds(settings, default=TIMEOUT_SECONDS),
        credentials(name, secret, settings.get("token", ""), settings.get("token-file", "")),
        tls or _tls(settings),
    )


def _tls(settings: dict[str, str]) -> Tls | None:
    tls = Tls(
        ca_file=settings.get("cacert", ""),
        cert_file=settings.get("cert", ""),
        key_file=settings.get("key", ""),
        skip_verification=boolean(settings, "insecure-skip-tls-verify", default=False),
    )
    return tls if has_tls(settings) else None


def since_boot() -> float:
    """Return a monotonic time that counts system suspend if possible, as lease expiry does."""
    if hasattr(time, "CLOCK_BOOTTIME"):
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    if hasattr(time, "CLOCK_UPTIME_RAW"):
        # macOS, where time.monotonic() reads that clock, which stops during sleep.
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    return time.monotonic()
