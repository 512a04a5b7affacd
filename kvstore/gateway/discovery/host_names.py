"""Looks up an instance's host name again when the instance registers.

Docker gives a stopped container's address to the next one that starts. A name's cached address may
therefore belong to another service by the time that its instance returns.
"""

from collections.abc import Callable, Mapping

from kvstore.resolver import RESOLVER
from kvstore.routes.services.instances import (
    InvalidInstance,
    ServiceInstance,
    is_available,
    read_instance,
)


def expire_host_names(
    entries: Mapping[bytes, ServiceInstance | InvalidInstance | None],
    previous: Mapping[bytes, bytes],
    follows_outage: Callable[[bytes], bool],
) -> None:
    """Expire the cached addresses of the instances that arrive, but not of those that renew.

    Args:
        entries: The changes under ``services/``.
        previous: The earlier values of the changed keys.
        follows_outage: Returns whether a key may be back only because the store is. DNS often fails
            together with the store, so such an instance keeps its address until DNS responds.
    """
    for key, entry in entries.items():
        if not is_available(entry):
            continue
        old = read_instance(key, previous[key]) if key in previous else None
        if not (is_available(old) and old.address == entry.address):
            host, _, port = entry.address.rpartition(":")
            moved_port = None if follows_outage(key) else int(port)
            RESOLVER.expire(host, moved_port)
            # The gateway's DNS server resolves this spelling.
            RESOLVER.expire(host.lower().removesuffix("."), moved_port)
