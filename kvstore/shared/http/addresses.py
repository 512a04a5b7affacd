"""Socket addresses: parsing listen URLs, and classifying hosts."""

from collections.abc import Iterable
from ipaddress import ip_address
from typing import Final
from urllib.parse import unquote, urlsplit

type Address = tuple[str, int] | str
"""A host and port, or the path of a Unix socket."""

SOCKET_SCHEMES: Final = ("unix", "unixs")


def by_address(urls: Iterable[str]) -> dict[Address, list[str]]:
    """Group URLs by address. One address can serve both ``http`` and ``https``.

    Raises:
        ValueError: A URL has no host or port.
    """
    groups: dict[Address, list[str]] = {}
    for url in urls:
        groups.setdefault(_address(url), []).append(url)
    return groups


def _address(url: str) -> Address:
    path = socket_path(url)
    if path is not None:
        return path
    host, port = host_and_port(url)
    # As in Go. Resolving the name could yield two addresses.
    return "127.0.0.1" if host == "localhost" else host, port


def is_https(url: str) -> bool:
    """Return whether a validated URL uses TLS."""
    return url.startswith(("https://", "unixs://"))


def socket_path(url: str) -> str | None:
    """Return the path of a Unix socket URL, or None for a TCP URL.

    As in etcd, the host is part of the path: ``unix://localhost:2379`` is the file
    ``localhost:2379`` in the working directory.
    """
    parts = urlsplit(url)
    return unquote(parts.netloc + parts.path) if parts.scheme in SOCKET_SCHEMES else None


def host_and_port(url: str) -> tuple[str, int]:
    """Return the host and port of a TCP URL.

    Raises:
        ValueError: The URL has no host or port.
    """
    parts = urlsplit(url)
    if parts.hostname is None or parts.port is None:
        raise ValueError(f"{url} must have a host and a port")
    return parts.hostname, parts.port


def is_ip_address(host: str) -> bool:
    """Return whether a host is an IPv4 or IPv6 address."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def is_loopback(host: str) -> bool:
    """Return whether a host is a loopback address or ``localhost``."""
    return ip_address(host).is_loopback if is_ip_address(host) else host == "localhost"
