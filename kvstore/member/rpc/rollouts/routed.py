"""The services and versions to which the gateway's routes send requests."""

import asyncio
from collections.abc import Mapping
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.errors import ConfigError
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types.prefixes import ROUTES
lazy from kvstore.routes.parsing.route_parser import read_route

ROUTES_MAX: Final = 20_000


class _Target(NamedTuple):
    """A route's destination. An empty version stands for all."""

    service: str
    version: str
    has_share: bool
    is_used: bool


type _Targets = Mapping[bytes, frozenset[_Target]]
"""The targets of each route, by its text."""


class Routing(NamedTuple):
    """The stored routes.

    Attributes:
        routes: Their number.
        services: The services that they can send requests to.
        more: Whether a limit cut off some.
        weighted: The services and versions that have a share of some route's requests.
        standby: Those that some route names, but gives no share.
        records: The routes that name each service.
    """

    routes: int = 0
    services: frozenset[str] = frozenset()
    more: bool = False
    weighted: frozenset[tuple[str, str]] = frozenset()
    standby: frozenset[tuple[str, str]] = frozenset()
    records: Mapping[str, list[t.KeyValue]] = frozendict()

    def avoids(self, service: str, version: str) -> bool:
        """Return whether the routes send a service's traffic to its other versions.

        A weight of 0 counts even if another route, such as a preview host, leads to the version.
        """
        if service not in self.services:
            return False
        has_share = (service, version) in self.weighted or (service, "") in self.weighted
        return (service, version) in self.standby or not has_share


class RoutedServices:
    """Parses each route once, on a thread, because thousands would block the event loop."""

    def __init__(self, access: SystemAccess) -> None:
        self._access = access
        self._lock = asyncio.Lock()
        self._records: list[t.KeyValue] = []
        self._targets: _Targets = {}
        self._routing = Routing()

    async def read(self) -> Routing:
        """Return the current routing. It does not authorize."""
        store, request = self._access.store, t.RangeRequest(ROUTES, prefix_end(ROUTES), ROUTES_MAX)
        async with self._lock:
            page = await self._access.sliced(lambda budget: store.range(request, budget, 2**63))
            if page.kvs != self._records:
                self._targets = await asyncio.to_thread(_parse, page.kvs, self._targets)
                routing = _routing_of(frozenset[_Target]().union(*self._targets.values()))
                self._routing = routing._replace(records=_by_service(page.kvs, self._targets))
                self._records = page.kvs
            return self._routing._replace(routes=page.count, more=page.more)


def _parse(records: list[t.KeyValue], known: _Targets) -> _Targets:
    values = (record.value for record in records)
    return {text: known[text] if text in known else _targets_of(text) for text in values}


def _by_service(records: list[t.KeyValue], targets: _Targets) -> dict[str, list[t.KeyValue]]:
    by_service: dict[str, list[t.KeyValue]] = {}
    for record in records:
        for target in targets[record.value]:
            by_service.setdefault(target.service, []).append(record)
    return by_service


def _targets_of(text: bytes) -> frozenset[_Target]:
    try:
        route = read_route("route", text)
    except ConfigError:
        return frozenset()
    weighted = {(each.service, each.version) for each in route.targets if each.weight}
    return frozenset(
        _Target(
            each.service,
            each.version,
            has_share=(each.service, each.version) in weighted or (each.service, "") in weighted,
            is_used=each.service in route.used_services,
        )
        for each in route.targets
    )


def _routing_of(targets: frozenset[_Target]) -> Routing:
    return Routing(
        services=frozenset(each.service for each in targets if each.is_used),
        weighted=frozenset((each.service, each.version) for each in targets if each.has_share),
        standby=frozenset((each.service, each.version) for each in targets if not each.has_share),
    )
