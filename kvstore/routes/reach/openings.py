"""The callers that a change to the routes would admit, although they are denied now.

Adding a route opens no protected path (``routes/table/access.py``), but three things do:

- A rule is deleted, or its scope shrinks. Its paths are then open on every route that inherited it.
- A service loses its last rule, or gets an open route on its own host. Calls by name then pass.
- A route is deleted or changed, so its requests pass other rules than before.

The router decides a sample of each kind in both tables. A difference is intended if the caller
gets in through an ``allow`` that the change writes.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from operator import itemgetter
from typing import Final, NamedTuple

from kvstore.routes.path_normalization import parts_of
from kvstore.routes.reach.change import RouteChange
from kvstore.routes.reach.entrances import Entrances
from kvstore.routes.reach.inheritance import InheritanceSearch
from kvstore.routes.reach.prober import Access, Prober
from kvstore.routes.reach.samples import (
    Sample,
    calls_by_name,
    common_requests,
    entrances_of,
)
from kvstore.routes.table.access import NOBODY, Scope
from kvstore.routes.table.addresses import Addresses
from kvstore.routes.table.matchers import Conditions
from kvstore.routes.table.policy import Allow
from kvstore.routes.table.routes import GatewayRoute

SAMPLES_MAX: Final = 100_000
"""The maximum number of requests to compare for one change."""


class Opening(NamedTuple):
    """A request that the rule of the route ``lost`` no longer protects.

    Attributes:
        was_inherited: Whether the request keeps its route, which inherited that rule.
    """

    lost: str
    sample: Sample
    access: Access
    was_inherited: bool

    def describe(self, change: RouteChange) -> str:
        """State the effect, and how to avoid or confirm it."""
        access = self.access
        way = f"route {access.route}" if access.route else "a call by name"
        if not access.route:
            service = min(access.services)
            advice = f"first add a route with service: {service}, by_name: true and an allow"
        elif self.was_inherited:
            advice = (
                f"route {access.route} only inherits that rule, so force the change if it should "
                "admit these callers, and otherwise first add a route with allow for those requests"
            )
        elif access.route in change.new and not change.new[access.route].has_allow:
            advice = f"add allow to route {access.route}"
        else:
            advice = "keep a route with allow for those requests"
        cause = next((it for it in (self.lost, access.route) if it in change.names), None)
        return (
            f"{change.subject(cause) if cause else 'this change'} exposes {access.destination}: "
            f"{access.callers} can then reach it through {self.sample} ({way}), which the "
            f"allow of route {self.lost} now prevents; {advice}"
        )


def find_openings(change: RouteChange, services: Iterable[str] = ()) -> tuple[list[Opening], bool]:
    """Return an opening for each lost rule and service, and whether all samples were compared.

    Args:
        change: The change.
        services: The services that only a changed invalid route may name.
    """
    search = _Search(change, services)
    samples = search.samples()
    openings: dict[object, Opening] = {}
    for sample in islice(samples, SAMPLES_MAX):
        for each in search.openings(sample) if sample else ():
            known = openings.setdefault((each.lost, each.access.services), each)
            if _severity(each.access) > _severity(known.access):
                openings[each.lost, each.access.services] = each
    return list(openings.values()), not list(islice(samples, 1))


def _severity(access: Access) -> tuple[bool, bool]:
    return access.is_anonymous, access.is_public


def _keeps_rules(old: GatewayRoute, new: GatewayRoute | None) -> bool:
    """Return whether a route still has each kind of rule that it had."""
    return new is not None and set(map(type, new.rules)) >= set(map(type, old.rules))


class _Search:
    def __init__(self, change: RouteChange, services: Iterable[str]) -> None:
        self._change = change
        self._services = sorted(services)
        names = {*change.after.table.services.by_name, *self._services}
        self._before = Prober(change.before.table, names)
        self._after = Prober(change.after.table, names)
        self._depth = max(self._before.depth, self._after.depth)
        self._old_rules = InheritanceSearch(self._before.table)
        self._written = {(name, allow) for name, it in change.new.items() for allow in it.rules}
        self._entrances: dict[str, Entrances] = {}
        self._methods: dict[str, list[bytes]] = {}

    def samples(self) -> Iterator[Sample | None]:
        """Yield the requests that may have been opened, and None for each pair without any."""
        for service, scope in dict.fromkeys(self._lost_scopes()):
            entrances = self._entrances_to(service)
            for entrance in entrances.forwarding(scope):
                yield None
                yield from entrance.requests_in(scope, self._depth)
        for name in self._change.names:
            old, new = self._change.old.get(name), self._change.new.get(name)
            if old:
                yield from self._former_requests(old, new)
            if new and not new.names_callers and not new.is_by_name:
                yield from common_requests(new.conditions, new.conditions, self._depth)
            if new and new.respond and new.admits_anyone:
                # A maintenance page for anyone would also open the routes inside it.
                for entrance in entrances_of(self._after.table.services, new):
                    for service in sorted(new.used_services):
                        yield from self._shared_requests(entrance.conditions, service)
        old_routes, new_routes = self._before.table.routes, self._after.table.routes
        for service in sorted(old_routes.closed):
            if old_routes.closing_route(service) and not new_routes.closing_route(service):
                for call in calls_by_name(self._after.table.services, service):
                    yield from common_requests(call.conditions, call.conditions, self._depth)

    def _lost_scopes(self) -> Iterator[tuple[str, Scope]]:
        for name, old in self._change.old.items():
            new, scope = self._change.new.get(name), Scope.of(old)
            is_kept = new and _keeps_rules(old, new) and Scope.of(new) == scope
            lost = old.services - new.services if new and is_kept else old.services
            if old.rules:
                yield from ((service, scope) for service in sorted(lost))
        for name in self._change.names:
            if invalid := self._before.table.invalid.get(name):
                for service in filter(invalid.words.__contains__, self._services):
                    yield from ((service, Scope.of_path(path)) for path in invalid.protected)

    def _former_requests(
        self, old: GatewayRoute, new: GatewayRoute | None
    ) -> Iterator[Sample | None]:
        """Yield a route's requests that another route takes over, or that go elsewhere."""
        if self._before.table.routes.closed.keys().isdisjoint(old.services):
            return
        keeps_requests = new and (old.conditions, old.is_by_name) == (
            new.conditions,
            new.is_by_name,
        )
        keeps_handlers = new and (old.rewrite, old.used_services) == (
            new.rewrite,
            new.used_services,
        )
        for entrance in entrances_of(self._before.table.services, old):
            for service in sorted(old.used_services):
                if not (keeps_requests and keeps_handlers and _keeps_rules(old, new)):
                    yield from self._shared_requests(entrance.conditions, service)
                if new and not keeps_handlers:
                    for rule in self._old_rules.overlapping(service, Scope.of(old)):
                        yield None
                        yield from entrance.requests_in(rule.scope, self._depth)

    def _shared_requests(self, conditions: Conditions, service: str) -> Iterator[Sample | None]:
        """Yield the requests that some conditions share with each way to a service."""
        for other in self._entrances_to(service).near(conditions):
            yield None
            for sample in common_requests(conditions, other, self._depth):
                yield from sample.with_methods(self._methods_of(service))

    def _methods_of(self, service: str) -> list[bytes]:
        if service not in self._methods:
            access = self._before.table.access
            methods = access.of_service(service).methods() + access.addresses_of(service).methods()
            self._methods[service] = sorted(set(methods))
        return self._methods[service]

    def _entrances_to(self, service: str) -> Entrances:
        if service not in self._entrances:
            self._entrances[service] = Entrances(self._after.table, service)
        return self._entrances[service]

    def openings(self, sample: Sample) -> Iterator[Opening]:
        """Yield an opening for each rule that no longer keeps a caller from sending a request."""
        new = self._after.access(sample)
        if new is None:
            return
        old = self._before.access(sample)
        for name, rules in self._former_rules(sample, new):
            if new.exceeds(rules) and not self._is_intended(name, rules, sample, new):
                was_inherited = old is not None and old.route == new.route != name
                yield Opening(name, sample, new, was_inherited)

    def _former_rules(self, sample: Sample, new: Access) -> Iterator[tuple[str, Allow]]:
        """Yield the rules that kept callers from the handler that a request now reaches."""
        table, old = self._before.table, self._before.access(sample)
        route = self._after.routes.get(new.route)
        if old and (
            (old.route and old.route == new.route)
            or (old.path == new.path and old.services & new.services)
        ):
            yield from sorted(
                (it for it in old.rules if it not in new.rules.entries), key=itemgetter(0)
            )
            return
        if route is None or route.is_by_name:
            called = min(new.services)
        else:
            called = table.called_host(sample.host) if old is None else ""
        if called in new.services and (closing := table.routes.closing_route(called)):
            yield closing, NOBODY
        # The request is new, so compare it with what the old rules would have required of it.
        lifting = None
        if route:
            lifting = self._after.table.lifting(route, sample.head, new.path)
            after = self._after.table
            outer = after.enclosing(sample.host, sample.parts, sample.head)
            if outer and not route.names_callers:
                route = outer if after.access.reaches_handler(outer, route, new.path) else route
        own = Scope.of(route) if route and route.names_callers else None
        parts = parts_of(new.path)
        for service in sorted(new.services):
            for index, replacing in (
                (table.access.of_service(service), own),
                (table.access.addresses_of(service), Scope.of(lifting) if lifting else None),
            ):
                for rule in index.matching(parts):
                    if rule.scope.covers(parts, sample.method) and not rule.is_replaced_by(
                        replacing
                    ):
                        yield from ((name, rules) for rules, name in rule.routes.items())

    def _is_intended(self, lost: str, rules: Allow, sample: Sample, new: Access) -> bool:
        """Return whether an ``allow`` that the change writes takes the place of a lost rule."""
        change = self._change
        former = self._before.routes.get(lost)
        names = [
            lost,
            new.route,
            new.enclosing,
            *(it for it, _ in new.rules.entries & self._written),
        ]
        if isinstance(rules, Addresses) and (own := self._after.routes.get(new.route)):
            lifting = self._after.table.lifting(own, sample.head, new.path)
            names += [lifting.name] if lifting else []
        for name in names:
            route = change.new.get(name)
            if route is None or not route.has_allow:
                continue
            # Showing a maintenance page to anyone does not open the service's other routes.
            if route.respond and route.admits_anyone and name != new.route:
                continue
            scope = Scope.of(route)
            if name == lost:
                is_same_service = new.route == name or new.services & route.services
                is_heir = is_same_service and scope.covers(parts_of(new.path), sample.method)
                if is_heir and not any(map(new.exceeds, route.rules)):
                    return True
            # Editing a broader route does not confirm the loss of a narrower rule.
            elif (
                name not in change.old
                or rules is NOBODY
                or (former and scope.replaces(Scope.of(former)))
            ):
                return True
        return False
