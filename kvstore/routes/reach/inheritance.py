"""The routes that inherit another route's rule (``routes/table/access.py``)."""

from collections.abc import Iterator, Set
from itertools import chain, islice
from typing import Final, NamedTuple

from kvstore.routes.reach.path_index import PathIndex
from kvstore.routes.reach.prober import Prober
from kvstore.routes.reach.samples import Sample, common_requests, entrances_of
from kvstore.routes.table.access import Rule, Scope, leaves_scope
from kvstore.routes.table.addresses import Addresses
from kvstore.routes.table.routes import GatewayRoute
from kvstore.routes.table.table import RoutingTable

SOURCES_MAX: Final = 20
"""The maximum number of rules to list for one route."""


class Inheritance(NamedTuple):
    """A rule that some of a route's requests must pass.

    Attributes:
        source: The route whose ``allow`` it is. Of several alike, only the first is named.
        is_whole: Whether it covers all of the route's requests.
    """

    route: str
    source: str
    is_whole: bool


class Example(NamedTuple):
    """A request that must pass the ``allow`` of the routes ``sources``, which belong to a rule."""

    rule: Rule
    sources: list[str]
    sample: Sample


def inherited_rules(table: RoutingTable) -> list[Inheritance]:
    """Return the rules that each route inherits, sorted by route. It needs no instances."""
    search = InheritanceSearch(table)
    return [*search.of(route) for _, route in sorted(table.routes.by_name.items())]


def whole_rules(prober: Prober, route: GatewayRoute) -> Iterator[str]:
    """Yield the routes whose rule covers all requests of a route that has no ``allow``."""
    scope, access = Scope.of(route), prober.table.access
    for service in sorted(route.used_services):
        indexes = access.of_service(service), access.addresses_of(service)
        for rule in (*index.matching(scope.path.parts) for index in indexes):
            if rule.scope.folded().contains(scope.folded()):
                for sample in common_requests(route.conditions, route.conditions, prober.depth):
                    yield from _sources(prober, route, rule, sample)


def _sources(prober: Prober, route: GatewayRoute, rule: Rule, sample: Sample) -> list[str]:
    """Return the routes of a rule, without those that a request's enclosing route replaces."""
    access = None if route.names_callers and not _has_addresses(rule) else prober.access(sample)
    if access is None or access.route != route.name:
        return list(rule.routes.values())
    required = {allow for _, allow in access.rules} - {route.addresses}
    return [name for allow, name in rule.routes.items() if allow in required]


def _has_addresses(rule: Rule) -> bool:
    return isinstance(next(iter(rule.routes)), Addresses)


class InheritanceSearch:
    """Finds the rules that the routes of one table inherit.

    Args:
        table: The routes.
        sources: If given, it considers only the rules of these routes.
    """

    def __init__(self, table: RoutingTable, sources: Set[str] | None = None) -> None:
        self._table = table
        self._sources = sources
        self._prober = Prober(table)
        self._indexes: dict[str, PathIndex[Rule]] = {}
        self._enclosing: dict[str, PathIndex[GatewayRoute]] = {}
        """Each service's routes with rules, by the paths that they match."""

    def of(self, route: GatewayRoute) -> list[Inheritance]:
        """Return up to ``SOURCES_MAX`` rules that a route inherits."""
        by_source = {it.source: it for it in islice(self._search(route), SOURCES_MAX)}
        return sorted(by_source.values())

    def overlapping(self, service: str, scope: Scope) -> Iterator[Rule]:
        """Yield a service's rules that have a path in common with a scope."""
        if service not in self._indexes:
            access = self._table.access
            rules = [
                rule
                for rule in chain(access.of_service(service), access.addresses_of(service))
                if self._sources is None or not self._sources.isdisjoint(rule.routes.values())
            ]
            self._indexes[service] = PathIndex((it.scope.folded().path, it) for it in rules)
        return self._indexes[service].overlapping(scope.folded().path)

    def examples(self, route: GatewayRoute) -> Iterator[Example]:
        """Yield an example for each rule that a route inherits."""
        rules = self._table.access.of_route(route)
        if rules is None and self._table.routes.limited.keys().isdisjoint(route.services):
            return
        scope = Scope.of(route)
        for service in sorted(route.used_services):
            for rule in self.overlapping(service, scope):
                if not _has_addresses(rule) and (rules is None or rule.is_replaced_by(rules.own)):
                    continue
                sample = self._request_in(route, rule.scope)
                if sample and (sources := _sources(self._prober, route, rule, sample)):
                    yield Example(rule, sources, sample)

    def _search(self, route: GatewayRoute) -> Iterator[Inheritance]:
        for rule, sources, _ in self.examples(route):
            is_whole = rule.scope.folded().contains(Scope.of(route).folded())
            yield from (Inheritance(route.name, it, is_whole) for it in sources)
        yield from self._across_rewrites(route)

    def _across_rewrites(self, route: GatewayRoute) -> Iterator[Inheritance]:
        """Yield the enclosing routes whose rules hold although a request leaves their scope."""
        for service in () if route.is_by_name else sorted(route.used_services):
            if service not in self._enclosing:
                routes = self._table.routes.by_service[service]
                self._enclosing[service] = PathIndex(
                    (it.conditions.path, it) for it in routes if it.rules and not it.is_by_name
                )
            for other in self._enclosing[service].overlapping(route.conditions.path):
                if other is route or not (other.rewrite or route.rewrite):
                    continue
                if self._keeps_rule(route, other):
                    outer, own = (
                        Scope.of_path(it.conditions.path, it.conditions.methods)
                        for it in (other, route)
                    )
                    yield Inheritance(route.name, other.name, outer.contains(own))

    def _keeps_rule(self, route: GatewayRoute, other: GatewayRoute) -> bool:
        for sample in common_requests(route.conditions, other.conditions, self._prober.depth):
            access = self._prober.access(sample)
            if access is None or access.route != route.name:
                continue
            if other.name in dict(access.rules) and leaves_scope(other, route, access.path):
                return True
        return False

    def _request_in(self, route: GatewayRoute, scope: Scope) -> Sample | None:
        """Return a route's request in a scope, or None if another always takes precedence."""
        table = self._table
        if route.is_by_name and table.routes.closing_route(route.targets[0].service):
            return None
        for entrance in entrances_of(table.services, route):
            for sample in entrance.requests_in(scope, self._prober.depth):
                if self._prober.match(sample) is (None if route.is_by_name else route):
                    return sample
        return None
