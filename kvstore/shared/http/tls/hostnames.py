"""Certificate checks against allowed Common Names and hosts.

Certificates have the form that ``ssl.SSLObject.getpeercert`` returns, and are empty or None if the
peer presented no verified certificate.
"""

import ipaddress
from collections.abc import Iterable, Mapping
from typing import Any, Final

SHOWN_CHARACTERS_MAX: Final = 64
"""The length of a Common Name in messages. Longer ones violate RFC 5280, but OpenSSL
accepts them.
"""


def common_name(certificate: Mapping[str, Any] | None) -> str | None:
    """Return the subject's Common Name, or None if it is missing or empty.

    As in Go, the last one wins if there are several.
    """
    result = None
    for part in (certificate or {}).get("subject", ()):
        for name, value in part:
            if name == "commonName":
                result = value
    return result or None


def is_for_host(certificate: Mapping[str, Any] | None, host: str) -> bool:
    """Check a host against a certificate's subject alternative names (RFC 9525 §6).

    The Common Name is ignored, and a wildcard matches exactly the first label.
    """
    names = (certificate or {}).get("subjectAltName", ())
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return any(_matches(name, host) for kind, name in names if kind == "DNS")
    return any(_is_address(name, address) for kind, name in names if kind == "IP Address")


def _is_address(name: str, address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    # OpenSSL has its own format for IPv6 addresses.
    try:
        return ipaddress.ip_address(name.strip()) == address
    except ValueError:
        return False


def _matches(pattern: str, host: str) -> bool:
    pattern, host = pattern.lower().rstrip("."), host.lower().rstrip(".")
    if not pattern.startswith("*."):
        return pattern == host
    first, _, rest = host.partition(".")
    return bool(first) and "*" not in rest and rest == pattern[2:]


def mismatch(
    certificate: Mapping[str, Any] | None,
    allowed_names: Iterable[str],
    allowed_hosts: Iterable[str],
) -> str:
    """Return why a verified certificate is not allowed, or "" if it is.

    Args:
        certificate: The peer's certificate.
        allowed_names: The allowed Common Names; empty allows all.
        allowed_hosts: The allowed hosts; empty allows all.
    """
    names, hosts = tuple(allowed_names), tuple(allowed_hosts)
    peer_name = common_name(certificate)
    shown = repr((peer_name or "")[:SHOWN_CHARACTERS_MAX])
    if names and peer_name not in names:
        return f"its certificate's Common Name {shown} is not allowed"
    if hosts and not any(is_for_host(certificate, host) for host in hosts):
        return f"its certificate (Common Name {shown}) matches none of {', '.join(hosts)}"
    return ""
