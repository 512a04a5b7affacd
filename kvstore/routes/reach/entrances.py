"""An index of the ways to one service."""

from collections.abc import Iterator

from kvstore.routes.reach.path_index import PathIndex
from kvstore.routes.reach.samples import ANY, Entrance, calls_by_name, entrances_of
from kvstore.routes.table.access import Scope
from kvstore.routes.table.matchers import Conditions
from kvstore.routes.table.table import RoutingTable


class Entrances:
    """The ways to one service, indexed by their requests and by their forwarded paths.

    Args:
        table: The routes.
        service: The service's name.
        only_open: Omit the routes without ``allow: anyone``.
    """

    def __init__(self, table: RoutingTable, service: str, *, only_open: bool = False) -> None:
        routes = table.routes.by_service.get(service, ())
        entrances = calls_by_name(table.services, service) + [
            *entrances_of(table.services, route)
            for route in routes
            if not route.is_by_name and service in route.used_services
            if route.admits_anyone or not only_open
        ]
        self._by_forwarded = PathIndex((each.forwarded, each) for each in entrances)
        self._all: PathIndex[Conditions] = PathIndex()
        self._by_host: dict[bytes, PathIndex[Conditions]] = {}
        for conditions in dict.fromkeys(each.conditions for each in entrances):
            self._all.add(conditions.path, conditions)
            for host in (ANY,) if _is_broad(conditions) else conditions.hosts:
                self._by_host.setdefault(host, PathIndex()).add(conditions.path, conditions)

    def forwarding(self, scope: Scope) -> Iterator[Entrance]:
        """Yield the entrances that can forward a path in a scope."""
        return self._by_forwarded.overlapping(scope.folded().path)

    def near(self, conditions: Conditions) -> Iterator[Conditions]:
        """Yield the conditions that may have a request in common with these."""
        hosts = (*conditions.hosts, ANY)
        by_host = [self._by_host[host] for host in hosts if host in self._by_host]
        for index in [self._all] if _is_broad(conditions) else by_host:
            yield from index.overlapping(conditions.path)


def _is_broad(conditions: Conditions) -> bool:
    return not conditions.hosts or any(host.startswith(ANY) for host in conditions.hosts)
