"""The address and the drain of an instance that a command registers."""

import re
import socket
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from kvstore.client.discovery.drain import DNS_CACHES
from kvstore.client.lowlevel import Failover
from kvstore.errors import Code, KvError
from kvstore.resolver import RESOLVER
from kvstore.tools.common.retry import print_status
from kvstore.types.service_instance import is_wildcard

DRAIN_SECONDS: Final = 8.0
"""The default drain timeout: longer than DNS records are cached, shorter than Docker waits."""


def report_busy(pending: Sequence[str]) -> None:
    """Report the gateways and DNS caches that may still send requests to an instance."""
    if gateways := [each for each in pending if each != DNS_CACHES]:
        print_status(f"gateways that did not drain the instance in time: {', '.join(gateways)}")
    if DNS_CACHES in pending:
        print_status("DNS caches may still have the instance's address; raise --drain-timeout")


def without_ipv4_brackets(address: str) -> str:
    """Remove the brackets around an IPv4 host, so that ``[$IP]:80`` works for both IP versions."""
    return re.sub(r"^(\w+://)?\[([\d.]+)\]", r"\1\2", address)


def without_wildcard(
    transport: Failover[Any], address: str, health: str | None
) -> tuple[str, str | None]:
    """Replace a wildcard host with the local address that reaches the cluster.

    Returns:
        The address and the health check, whose URL may have the same host.

    Raises:
        KvError: There is no route to any member. Retrying may help.
    """
    scheme, slashes, rest = address.rpartition("//")
    host, colon, port = rest.rpartition(":")
    if not colon or (host and not is_wildcard(host)):
        return address, health
    # A listener on [::] usually accepts IPv4 too, but one on 0.0.0.0 never accepts IPv6.
    families = [socket.AF_INET, socket.AF_INET6]
    if host.startswith("["):
        families.reverse()
    elif host.startswith("0"):
        families.pop()
    local = local_host(transport, families)
    if local is None:
        raise KvError(
            Code.UNAVAILABLE,
            f"cannot replace the wildcard in {address}: no route to the cluster from that address",
            hint="Check --endpoints, or pass this machine's own address to --address.",
            retryable=True,
        )
    replaced = f"{scheme}{slashes}{local}:{port}"
    print_status(f"registering {replaced} in place of the wildcard address {address}")
    return replaced, health and health.replace(f"//{host}:", f"//{local}:", 1)


def local_host(transport: Failover[Any], families: Sequence[socket.AddressFamily]) -> str | None:
    """Return the source address of the route to a member, with IPv6 in brackets."""
    for family in families:
        for endpoint in transport.ordered_endpoints():
            # Connecting a UDP socket selects a route and sends nothing.
            with (
                suppress(OSError, StopIteration),
                socket.socket(family, socket.SOCK_DGRAM) as probe,
            ):
                ips = RESOLVER.resolve(endpoint.host, endpoint.port, transport.timeout_seconds)
                ip = next(ip for ip in ips if (":" in ip) == (family == socket.AF_INET6))
                probe.connect((ip, endpoint.port))
                host: str = probe.getsockname()[0]
                return f"[{host}]" if family == socket.AF_INET6 else host
    return None
