"""The version of each route, consumer and issuer that is in effect in a worker.

An invalid route never replaces a valid one. A worker that did not see the last valid version looks
for it in the store's history and, once that is compacted, in its own copy and in the memory of the
gateway's other workers. An invalid consumer or issuer admits nobody.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

import msgspec

from kvstore.client import KvError
from kvstore.client.lowlevel import jittered
from kvstore.routes.parsing.document_types import READERS, name_of, validation_error
from kvstore.routes.parsing.invalid_routes import scan_route
from kvstore.routes.parsing.last_known_good import keeps_last_valid, search_history
from kvstore.routes.parsing.route_parser import changed_routes
from kvstore.types.prefixes import ROUTES, ROUTES_TEXT

if TYPE_CHECKING:
    from kvstore.client import Item
    from kvstore.gateway.consumer_registry import ConsumerRegistry
    from kvstore.gateway.proxy.handler import Proxy
    from kvstore.gateway.shared_memory import SharedBuffer
    from kvstore.routes.parsing.last_known_good import Versions

log = logging.getLogger("kvstore.gateway")

RETRY_SECONDS: Final = 1.0


class _ValidVersion(msgspec.Struct, frozen=True, gc=False):
    value: bytes
    revision: int


_decode: Final = msgspec.msgpack.Decoder(dict[bytes, _ValidVersion]).decode


class ActiveDocuments:
    """Applies changed documents to the proxy and the consumer registry.

    Attributes:
        fallbacks: The last valid value of each invalid route that has one.
        is_resolved: Set while no last valid version is being looked up.
    """

    def __init__(
        self,
        db: Versions,
        proxy: Proxy,
        registry: ConsumerRegistry,
        buffers: Sequence[SharedBuffer],
        process: int,
        on_applied: Callable[[], None],
    ) -> None:
        self._db = db
        self._proxy = proxy
        self._registry = registry
        self._buffers = buffers
        self._own_buffer = buffers[process]
        self._on_applied = on_applied
        self._inherited = self._own_buffer.read()
        """The fallbacks of the worker that this one replaces."""
        self._valid: dict[bytes, _ValidVersion] = {}
        self._invalid: dict[bytes, bytes] = {}
        self._unresolved: dict[bytes, int] = {}
        """Invalid documents to look up, with the revision at which each was read."""
        self._has_work = asyncio.Event()
        self.fallbacks: dict[bytes, bytes] = {}
        self.is_resolved = asyncio.Event()
        self.is_resolved.set()

    def apply(self, changes: Mapping[bytes, bytes | None], revision: int, is_event: bool) -> None:
        """Apply the values that documents have at a revision; None deletes a document.

        A watch event directly follows the previous version. A reload may have skipped versions.
        """
        rejected = self._install(changes)
        for key, value in changes.items():
            self._invalid.pop(key, None)
            was_resolved = self._unresolved.pop(key, None) is None
            if value is None:
                self._valid.pop(key, None)
            elif key in rejected:
                self._invalid[key] = value
                if not keeps_last_valid(key):
                    continue
                if is_event and was_resolved and key in self._valid:
                    self._keep(key, self._valid[key].value, revision)
                    continue
                self._unresolved[key] = revision
                self.is_resolved.clear()
                self._has_work.set()
            elif keeps_last_valid(key):
                self._valid[key] = _ValidVersion(value, revision)
        self._publish()

    def count_invalid(self) -> dict[tuple[str, str], int]:
        """Count the invalid documents by kind and by the version that is in effect."""
        counts: dict[tuple[str, str], int] = {}
        for prefix in READERS:
            keys = [key for key in self._invalid if key.startswith(prefix.encode())]
            kind, kept = name_of(prefix).rstrip("/"), sum(key in self._valid for key in keys)
            counts |= {(kind, "last_valid"): kept, (kind, "none"): len(keys) - kept}
        return counts

    async def resolve(self) -> None:
        """Look up the last valid version of each invalid document, until canceled."""
        while True:
            await self._has_work.wait()
            while self._unresolved:
                try:
                    await self._resolve(*next(iter(self._unresolved.items())))
                except KvError:
                    # The followers log the outage.
                    await asyncio.sleep(jittered(RETRY_SECONDS))
            self._has_work.clear()
            self.is_resolved.set()

    async def _resolve(self, key: bytes, revision: int) -> None:
        value = None
        if (item := await search_history(self._db, key)) is not None:
            value = self._remembered(key, item) if validation_error(key, item.value) else item.value
        if self._unresolved.get(key) != revision:
            return
        del self._unresolved[key]
        if value is not None:
            self._install({key: value})
            self._keep(key, value, revision)
        else:
            if self._valid.pop(key, None):
                self._install({key: None})
                self._install({key: self._invalid[key]})
            name = key.decode(errors="replace")
            log.warning("%s is invalid and has no valid version; its requests are rejected", name)
        self._publish()

    def _keep(self, key: bytes, value: bytes, revision: int) -> None:
        self._valid[key] = _ValidVersion(value, revision)
        name = key.decode(errors="replace")
        log.warning("%s is invalid; its last valid version stays in effect", name)

    def _remembered(self, key: bytes, oldest: Item) -> bytes | None:
        """Return a worker's cached valid value from just before the oldest known version.

        Older values are ignored, because a version that no worker saw may have restricted access.
        """
        if oldest.version == 1:
            return None
        since = oldest.created if oldest.version == 2 else oldest.revision - 1
        shared = [self._inherited, *(buffer.read() for buffer in self._buffers)]
        known = [self._valid, *(_decode(data) for data in shared if data)]
        versions = [each[key] for each in known if key in each and each[key].revision >= since]
        return max(versions, key=lambda version: version.revision).value if versions else None

    def _install(self, changes: Mapping[bytes, bytes | None]) -> set[bytes]:
        """Put the valid documents into effect, and return the keys of the invalid ones."""
        self._registry.apply(changes)
        rejected = changes.keys() & self._registry.problems.keys()
        routes, problems = changed_routes(changes)
        for problem in problems:
            log.warning("%s", problem)
        table = self._proxy.table.with_routes(routes) if routes else self._proxy.table
        for key, value in changes.items():
            name = key.decode(errors="replace").removeprefix(ROUTES_TEXT)
            if value is not None and key.startswith(ROUTES) and name not in routes:
                rejected.add(key)
                if name not in table.routes.by_name:
                    table = table.with_invalid(name, scan_route(value))
        valid, invalid = self._registry.auth_services, self._registry.invalid_auth_services
        if valid != table.auth_services.by_name or invalid != table.auth_services.invalid:
            table = table.with_auth_services(valid.values(), invalid)
        if table is not self._proxy.table:
            self._proxy.table = table
        return rejected

    def _publish(self) -> None:
        versions = {key: self._valid[key] for key in self._invalid if key in self._valid}
        if versions or self.fallbacks:
            self.fallbacks.clear()
            self.fallbacks.update({key: version.value for key, version in versions.items()})
            if not self._own_buffer.write(msgspec.msgpack.encode(versions)):
                log.warning("too many invalid documents to share their last valid versions")
        self._on_applied()
