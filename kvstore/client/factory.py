"""The ``connect`` and ``aconnect`` entry points."""

import logging
import os
import ssl
import time
from collections.abc import Callable, Sequence
from functools import cache, partial
from importlib import import_module
from typing import Any, Final

from kvstore import types
from kvstore.client.async_store import AsyncStore
from kvstore.client.config import CONFIG_VARIABLE, from_environment, merge, seconds, split_user
from kvstore.client.reloading import SettingsFiles
from kvstore.client.store import Store
from kvstore.client.transport.base import TIMEOUT_SECONDS, Failover
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.tls import Tls, TlsOption
from kvstore.client.transport.token import credentials
from kvstore.client.transport.tracker import ClusterTracker
lazy from kvstore.client.transport.aio import AsyncTransport

_LATE_MODULES: Final = (
    "fractions",
    "kvstore.types.teams",
    "shlex",
)
"""The modules that the client imports lazily only so that commands start faster."""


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

    The client chooses an endpoint at random, unless ``KVSTORE_ENDPOINT_ORDER`` or the file sets
    ``listed``. It reads its files again when they change, and finds replacements of its members.

    Args:
        endpoints: Member URLs (``http://host:port`` or ``https://host:port``), as a list or a
            comma-separated string. Defaults to ``http://127.0.0.1:2379``.
        user: The user name, if authentication is enabled.
        password: The user's password.
        token: A service token or a JWT from a trusted issuer, instead of ``user``.
        token_file: A file with the token. It is read again when it changes.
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
    files = _resolve(endpoints, user, password, token, token_file, tls, timeout, config)
    return Store(_following(Transport, files))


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
    files = _resolve(endpoints, user, password, token, token_file, tls, timeout, config)
    return AsyncStore(_following(AsyncTransport, files))


def async_store_factory(transport: Transport) -> Callable[[], AsyncStore]:
    """Return a function that creates asyncio clients with exactly this transport's settings."""
    # Load it now, for the workers that a server forks: an upgrade may replace the file by then.
    from kvstore.client.transport.aio import AsyncTransport  # noqa: PLC0415

    def create() -> AsyncStore:
        urls = [endpoint.url for endpoint in transport.endpoints]
        login = credentials(**transport.login.arguments()) if transport.login else None
        copy = AsyncTransport(
            urls, transport.timeout_seconds, login, transport.tls, clock=since_boot
        )
        return AsyncStore(copy)

    def create_following(tracker: ClusterTracker) -> AsyncStore:
        # The files may be invalid by now, so only loaded settings are used.
        settings = tracker.settings()
        copy = AsyncTransport(
            settings.urls, transport.timeout_seconds, tls=settings.context, clock=since_boot
        )
        copy.follow(tracker)
        return AsyncStore(copy)

    return create if transport.tracker is None else partial(create_following, transport.tracker)


def _resolve(
    endpoints: str | Sequence[str] | None,
    user: str,
    password: str,
    token: str,
    token_file: str | os.PathLike[str],
    tls: TlsOption | None,
    timeout: float | None,
    config: str | os.PathLike[str] | None,
) -> SettingsFiles:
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
    explicit = {name: value for name, value in arguments.items() if value}
    environ = from_environment(os.environ)

    def complete(file: dict[str, str]) -> dict[str, str]:
        values = merge(explicit, environ, file, logging.getLogger("kvstore.client").warning)
        if password and "user" not in values:
            raise ValueError("password requires user")
        if endpoints is not None:
            # An empty string is probably a missing setting, so it must not fall back to localhost.
            values["endpoints"] = arguments["endpoints"]
        return values if user else split_user(values)

    path = os.environ.get(CONFIG_VARIABLE, "") if config is None else config
    return SettingsFiles(complete, path, tls=tls)


def _following[T: Failover[Any]](kind: Callable[..., T], files: SettingsFiles) -> T:
    """Create a transport that follows the files and the cluster's members."""
    _load_client()
    settings = files.settings
    urls = settings.urls if "endpoints" in files.values else None
    timeout = seconds(files.values, default=TIMEOUT_SECONDS)
    transport = kind(urls, timeout, tls=settings.context, clock=since_boot)
    transport.follow(ClusterTracker(files))
    return transport


@cache
def _load_client() -> None:
    """Load the whole client, because an application may outlast an upgrade of its packages."""
    for name in _LATE_MODULES:
        import_module(name)
    for name in types.__all__:
        getattr(types, name)


def since_boot() -> float:
    """Return a monotonic time that counts system suspend if possible, as lease expiry does."""
    if hasattr(time, "CLOCK_BOOTTIME"):
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    if hasattr(time, "CLOCK_UPTIME_RAW"):
        # macOS, where time.monotonic() reads that clock, which stops during sleep.
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    return time.monotonic()
