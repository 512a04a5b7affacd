"""The routes that a member keeps between requests, and the reads that bring them up to date.

Every use begins with a read of ``gateway/routes/`` as the caller, which returns only the keys that
have changed since. The result is therefore exact for that read's revision, and a caller who may not
read all routes gets none.
"""

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvstore import types as t
from kvstore.types.prefixes import ROUTES, prefix_end
lazy from kvstore.routes.route_index import RouteIndex, StoredRoute, stored_route

PAGE_KEYS: Final = 1_000

type Read = Callable[[t.RangeRequest], Awaitable[t.RangeResponse]]
type _Base = RouteIndex | None
"""An alias, so that ``NamedTuple`` reads the annotation without loading the module."""


class RouteUpdate(NamedTuple):
    """The changes from an index to a later revision.

    Attributes:
        base: The index, or None for an empty one.
        values: The keys that have been written since.
        keys: All keys at the revision, or None if none has been deleted.
    """

    base: _Base
    revision: int
    values: dict[bytes, bytes]
    keys: set[bytes] | None


class KeptRoutes:
    """The newest ``RouteIndex`` of one store. Indexes are immutable, so threads can share it."""

    def __init__(self) -> None:
        self._latest: tuple[int, RouteIndex | None] = 0, None
        self._unfinished: dict[bytes, StoredRoute] = {}
        """The routes that an interrupted ``index`` has parsed, which the next one reuses."""

    async def read(self, read: Read, revision: int = 0) -> RouteUpdate:
        """Read the changes up to a revision, or to the latest for 0. This parses nothing.

        Raises:
            KvError: A read failed.
        """
        since, base = self._latest
        request = t.RangeRequest(ROUTES, prefix_end(ROUTES), PAGE_KEYS, revision)
        if base is not None:
            values, count, at = await _pages(read, replace(request, min_mod_revision=since + 1))
            if at >= since:
                keys = None
                if count != len(base.stored) + sum(key not in base.stored for key in values):
                    listing = replace(request, revision=at, keys_only=True)
                    keys = set((await _pages(read, listing))[0])
                return RouteUpdate(base, at, values, keys)
        values, _, at = await _pages(read, request)
        return RouteUpdate(None, at, values, None)

    def index(self, update: RouteUpdate, tick: Callable[[], object] = lambda: None) -> RouteIndex:
        """Return the routes after an update. This parses documents, so call it off the event loop.

        Args:
            update: The result of ``read``.
            tick: Raises an exception once the work has taken too long.
        """
        index, parsed = update.base or RouteIndex(), self._unfinished
        changes: dict[bytes, StoredRoute | None] = {}
        for key, value in update.values.items():
            stored = parsed.get(key)
            if stored is None or stored.value != value:
                tick()
                stored = parsed[key] = stored_route(key, value)
            changes[key] = stored
        if update.keys is not None:
            changes |= dict.fromkeys(index.stored.keys() - update.keys)
        index = index.changed(changes)
        self._unfinished = {}
        if update.revision >= self._latest[0]:
            self._latest = update.revision, index
        return index


async def _pages(read: Read, request: t.RangeRequest) -> tuple[dict[bytes, bytes], int, int]:
    """Return the selected values, the number of all keys in the range, and the revision."""
    page = await read(request)
    revision = request.revision or (page.header.revision if page.header else 0)
    count, values = page.count, {each.key: each.value for each in page.kvs}
    while page.more:
        page = await read(replace(request, key=page.kvs[-1].key + b"\0", revision=revision))
        values.update((each.key, each.value) for each in page.kvs)
    return values, count, revision
