"""The services to which the gateway's routes send requests."""

import asyncio
from collections.abc import Mapping
from typing import Final, NamedTuple, TypeAlias

from kvstore import types as t
from kvstore.errors import ConfigError
from kvstore.member.rpc.rollouts.access import SystemAccess
from kvstore.store.mvcc.keyrange import prefix_end

ROUTES: Final = b"gateway/routes/"
ROUTES_MAX: Final = 20_000

_Targets: TypeAlias = Mapping[bytes, frozenset[str]]
"""The services of each route, by its text."""


class Routing(NamedTuple):
    """The number of stored routes, their services, and whether a limit cut off some."""

    routes: int = 0
    services: frozenset[str] = frozenset()
    more: bool = False


class RoutedServices:
    """Parses each route once, on a thread, because thousands would block the event loop."""

    def __init__(self, access: SystemAccess) -> None:
        self._access = access
        self._lock = asyncio.Lock()
        self._records: list[t.KeyValue] = []
        self._targets: _Targets = {}
        self._services: frozenset[str] = frozenset()

    async def read(self) -> Routing:
        """Return the current routing. It does not authorize."""
        store, request = self._access.store, t.RangeRequest(ROUTES, prefix_end(ROUTES), ROUTES_MAX)
        async with self._lock:
            page = await self._access.sliced(lambda budget: store.range(request, budget, 2**63))
            if page.kvs != self._records:
                self._targets = await asyncio.to_thread(_parse, page.kvs, self._targets)
                self._services = frozenset[str]().union(*self._targets.values())
                self._records = page.kvs
            return Routing(page.count, self._services, page.more)


def _parse(records: list[t.KeyValue], known: _Targets) -> _Targets:
    values = (record.value for record in records)
    return {text: known[text] if text in known else _services_of(text) for text in values}


def _services_of(text: bytes) -> frozenset[str]:
    # Most members never need the gateway's parsers, which are slow to import.
    from kvstore.gateway.config.route_parser import read_route

    try:
        route = read_route("route", text)
    except ConfigError:
        return frozenset()
    return route.used_services
