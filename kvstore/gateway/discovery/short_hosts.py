"""The task that stores the short hosts that have named a service, and follows them."""

import asyncio
import logging
import re
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, Final

from kvstore.client import KvError, op
from kvstore.client.lowlevel import jittered
from kvstore.gateway.discovery.store_cache import PrefixCache
from kvstore.routes.services.short_hosts import read_short_hosts
from kvstore.types.health_rule import SHORT_HOSTS

if TYPE_CHECKING:
    from kvstore.client import AsyncStore

log = logging.getLogger("kvstore.gateway")

HOSTS_MAX: Final = 4096
"""Beyond this many, the oldest hosts are forgotten. The longest ones still fit in one request."""
RETRY_SECONDS: Final = 5.0
_HOST: Final = re.compile(rb"[a-z0-9._-]{1,253}")


class ShortHosts:
    """Follows the stored hosts, and adds those that this worker's clients use.

    Attributes:
        cache: The cache of the key.
    """

    def __init__(self, db: AsyncStore, on_changed: Callable[[frozenset[bytes]], None]) -> None:
        self._db = db
        self._on_changed = on_changed
        self._stored: frozenset[bytes] = frozenset()
        self._unsaved: set[bytes] = set()
        self._services: set[str] = set()
        self._has_work = asyncio.Event()
        self.cache = PrefixCache(db, SHORT_HOSTS.decode(), self._on_stored)

    def add(self, host: bytes) -> None:
        """Remember that a host has named a service."""
        if host not in self._stored and len(self._unsaved) < HOSTS_MAX:
            self._unsaved.add(host)
            self._has_work.set()

    def add_services(self, names: Collection[str]) -> None:
        """Remember the host of each service, unless it was also in the previous call."""
        for name in sorted(set(names) - self._services):
            if _HOST.fullmatch(host := name.lower().encode()):
                self.add(host)
        self._services = set(names)

    async def run(self) -> None:
        """Store new hosts until canceled."""
        has_failed = False
        while await self._has_work.wait():
            try:
                await self._save()
                has_failed = False
            except KvError as error:
                if not has_failed:
                    log.warning("cannot write %s: %s", SHORT_HOSTS.decode(), error)
                has_failed = True
                await asyncio.sleep(jittered(RETRY_SECONDS))
            if not self._unsaved:
                self._has_work.clear()

    async def _save(self) -> None:
        """Add the unsaved hosts to the key, unless another worker changes it in the meantime."""
        item = await self._db.get(SHORT_HOSTS)
        hosts = item.value.split() if item else []
        if new := sorted(self._unsaved.difference(hosts)):
            hosts += new
            value = b"".join(host + b"\n" for host in hosts[-HOSTS_MAX:])
            is_unchanged = op.at_revision(SHORT_HOSTS, item.revision if item else 0)
            if not await self._db.txn(when=[is_unchanged], then=[op.put(SHORT_HOSTS, value)]):
                return
        self._unsaved.difference_update(hosts)

    def _on_stored(self, changes: Mapping[bytes, bytes | None], *_: object) -> None:
        if SHORT_HOSTS in changes:
            self._stored = read_short_hosts(changes[SHORT_HOSTS])
            self._on_changed(self._stored)
