"""The rule for the instances of a user who cannot write all routes.

An instance with another service's address would lead requests to that service, past its routes.
"""

import socket
from collections.abc import Iterable
from ipaddress import IPv6Address

from kvstore.routes.ownership.writer import Writer
from kvstore.types.service_instance import stored_address


def canonical_address(key: bytes, value: bytes) -> str:
    """Return an instance's address in one spelling, or an empty string if it is invalid."""
    host, colon, port = stored_address(key, value).lower().rpartition(":")
    host = host.removesuffix(".")
    if host.startswith("["):
        address = IPv6Address(host[1:-1].partition("%")[0])
        return f"{address.ipv4_mapped or f'[{address}]'}:{port}"
    try:
        # Resolvers also accept 10.7, 012.0.0.7 and 0xa000007.
        return f"{socket.inet_ntoa(socket.inet_aton(host))}:{port}"
    except OSError:
        return f"{host}{colon}{port}"


def is_alias(writer: Writer, service: str, holders: Iterable[str], *, writes_routes: bool) -> bool:
    """Return whether a user's instance would have the address of another team's service.

    Args:
        writer: The user.
        service: The instance's service.
        holders: The services whose instances have its address.
        writes_routes: Whether the user may write some route. If not, two services that no team owns
            may share an address, as when one program registers each with its own token.
    """
    return any(
        writes_routes or writer.team_of(service) or writer.team_of(holder)
        for holder in holders
        if holder != service
        and not (writer.may_register(holder) or writer.is_same_team(service, holder))
    )
