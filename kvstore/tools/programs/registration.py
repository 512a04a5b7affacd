"""The address and the drain of an instance that a command registers."""

import re
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import product
from typing import Any, Final
from urllib.parse import urlsplit

from kvstore.client import is_transient
from kvstore.client.lowlevel import Failover, MemberListCall, run
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.resolver import RESOLVER
from kvstore.shared.http.addresses import is_loopback
from kvstore.tools.common.retry import print_status
from kvstore.types import MemberListRequest, calls
lazy from kvstore.client.discovery.drain import DNS_CACHES
lazy from kvstore.types.service_instance import is_wildcard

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
    transport: Failover[Any],
    address: str,
    health: str | None,
    list_urls: Callable[[], Sequence[str]] = list,
) -> tuple[str, str | None]:
    """Replace a wildcard host with the result of ``local_host``.

    Returns:
        The address and the health check, whose URL may have the same host.

    Raises:
        KvError: There is no route to any member, or ``list_urls`` raised it. Retrying may help.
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
    local = local_host(transport, families, list_urls)
    if local is None:
        raise KvError(
            Code.UNAVAILABLE,
            f"cannot replace the wildcard in {address}: no route to the cluster from that address",
            hint="Check --endpoints, or pass this machine's own address to --address.",
            retryable=True,
        )
    replaced = f"{scheme}{slashes}{local}:{port}"
    return replaced, health and health.replace(f"//{host}:", f"//{local}:", 1)


def advertised_urls(transport: Failover[Any]) -> list[str]:
    """Return the members' client URLs, or none if the cluster does not list them for this caller.

    Raises:
        KvError: The cluster is unavailable.
    """
    request = MemberListRequest()
    try:
        response = run(transport.invoke(calls.MEMBER_LIST, request, seconds=MemberListCall.SECONDS))
    except KvError as error:
        if is_transient(error) and not ErrorKind.NOT_SUPPORTED_FOR_LEARNER.matches(error):
            raise
        return []
    return [url for member in response.members for url in member.clientURLs]


def local_host(
    transport: Failover[Any],
    families: Sequence[socket.AddressFamily],
    list_urls: Callable[[], Sequence[str]],
) -> str | None:
    """Return this machine's address for other machines, with IPv6 in brackets.

    That is the source address of the route to an endpoint. On a member's machine, it may be a
    loopback address, at which each caller would reach itself. The route to one of the advertised
    URLs that ``list_urls`` returns then takes precedence, unless those are on loopback too.
    """
    endpoints = [(each.host, each.port) for each in transport.ordered_endpoints()]
    local = next(_source_hosts(endpoints, families, transport.timeout_seconds), None)
    if local is None or not is_loopback(local.strip("[]")):
        return local
    members = []
    for url in list_urls():
        with suppress(ValueError):
            parts = urlsplit(url)
            # A member may also advertise a Unix socket.
            if parts.scheme in ("http", "https") and parts.hostname and parts.port:
                members.append((parts.hostname, parts.port))
    hosts = _source_hosts(members, families, MemberListCall.SECONDS)
    return next((host for host in hosts if not is_loopback(host.strip("[]"))), local)


def _source_hosts(
    targets: Sequence[tuple[str, int]], families: Sequence[socket.AddressFamily], seconds: float
) -> Iterator[str]:
    """Yield the source address of each route to a target, in the order of the families."""
    for family, (name, port) in product(families, targets):
        try:
            ips = RESOLVER.resolve(name, port, seconds)
            ip = next(ip for ip in ips if (":" in ip) == (family == socket.AF_INET6))
            # Connecting a UDP socket selects a route and sends nothing.
            with socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.connect((ip, port))
                host: str = probe.getsockname()[0]
        except OSError, StopIteration:
            continue
        yield f"[{host}]" if family == socket.AF_INET6 else host
