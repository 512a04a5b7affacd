"""Looks up an instance's host name again when the instance registers.

Docker gives a stopped container's address to the next one that starts. A name's cached address may
therefore belong to another service by the time that its instance returns.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvstore.gateway.discovery.instances import (
    InvalidInstance,
    ServiceInstance,
    is_available,
    read_instance,
)
from kvstore.resolver import RESOLVER


def expire_host_names(
    entries: Mapping[bytes, ServiceInstance | InvalidInstance | None],
    previous: Mapping[bytes, bytes],
) -> None:
    """Expire the cached addresses of the instances that arrive, but not of those that renew.

    Args:
        entries: The changes under ``services/``.
        previous: The earlier values of the changed keys.
    """
    for key, entry in entries.items():
        if not is_available(entry):
            continue
        old = read_instance(key, previous[key]) if key in previous else None
        if not (is_available(old) and old.address == entry.address):
            host = entry.address.rpartition(":")[0]
            RESOLVER.expire(host)
            # The gateway's DNS server resolves this spelling.
            RESOLVER.expire(host.lower().removesuffix("."))
