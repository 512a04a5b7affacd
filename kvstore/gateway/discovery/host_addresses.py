"""A cache of the addresses of the host names that instances are registered with."""

from __future__ import annotations

import asyncio
import logging
import math
import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

from kvstore.gateway.discovery.dns_records import TTL_SECONDS, Addresses, packed

log = logging.getLogger("kvstore.gateway")

HOSTS_MAX: Final = 65_536
"""Above this many hosts, the one that was resolved longest ago is forgotten."""
STALE_SECONDS: Final = 30.0
"""How long addresses are used without waiting, while they are refreshed in the background."""
THREADS: Final = 4
"""Lookups have their own threads, so that a slow resolver never delays the proxy's connections."""


def system_lookup(host: str) -> Addresses:
    """Resolve a host name with the machine's resolver. This blocks.

    Raises:
        OSError: The resolver failed, so the name may exist.
    """
    try:
        results = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except socket.gaierror as error:
        if error.errno == socket.EAI_AGAIN:
            raise
        return ()
    return tuple(filter(None, (packed(str(address[0])) for *_, address in results)))


class HostAddresses:
    """Resolves host names in the background, at most once per TTL each."""

    def __init__(self, lookup: Callable[[str], Addresses], clock: Callable[[], float]) -> None:
        self._lookup = lookup
        self._clock = clock
        self._threads = ThreadPoolExecutor(THREADS, "dns")
        self._known: dict[str, tuple[Addresses, float]] = {}
        """The addresses of each host and the time of its last lookup, oldest first."""
        self._running: dict[str, asyncio.Future[Addresses]] = {}
        self._missing: set[asyncio.Future[Addresses]] = set()

    def get(self, host: str) -> Addresses:
        """Return the last known addresses, and start a lookup if they have expired."""
        addresses, resolved_at = self._known.get(host, ((), -math.inf))
        age = self._clock() - resolved_at
        if age >= TTL_SECONDS and host not in self._running:
            lookup = asyncio.get_running_loop().run_in_executor(self._threads, self._lookup, host)
            lookup.add_done_callback(partial(self._store, host))
            self._running[host] = lookup
        if age >= STALE_SECONDS:
            self._missing.add(self._running[host])
        return addresses

    def take_missing(self) -> set[asyncio.Future[Addresses]]:
        """Return the lookups of the unknown or stale hosts requested since the last call."""
        missing, self._missing = self._missing, set()
        return missing

    def close(self) -> None:
        """Cancel the lookups that have not started."""
        for lookup in self._running.values():
            lookup.cancel()
        self._threads.shutdown(wait=False, cancel_futures=True)

    def _store(self, host: str, lookup: asyncio.Future[Addresses]) -> None:
        del self._running[host]
        if lookup.cancelled():
            return
        before = self._known.pop(host, None)
        last = before[0] if before else ()
        # Keep the last addresses through an outage of the resolver (RFC 8767).
        addresses = last if lookup.exception() else lookup.result()
        if not addresses and (last or before is None):
            log.warning("cannot resolve the instance host %s; DNS has no address for it", host)
        self._known[host] = addresses, self._clock()
        if len(self._known) > HOSTS_MAX:
            del self._known[next(iter(self._known))]
