"""The routes that 0.14.0 cannot read, or serves differently.

There, a route without ``allow`` keeps only the consumers and groups of its enclosing route. It
keeps neither ``allow: anyone``, nor an auth service's check, nor ``targets``. It keeps nothing if
a rewrite puts its requests outside the enclosing route's scope.

There, a service's name also wins over a route without ``host`` if the name has a dot.
"""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from kvstore.routes.parsing.route_parser import ANYONE, allow_text
from kvstore.routes.reach.change import RouteChange
from kvstore.routes.reach.entrances import Entrances
from kvstore.routes.reach.inheritance import whole_rules
from kvstore.routes.reach.prober import Access, NamedRules, Prober
from kvstore.routes.reach.samples import Sample, common_requests
from kvstore.routes.table.access import leaves_scope
from kvstore.routes.table.routes import GatewayRoute
from kvstore.routes.table.table import RoutingTable


class Kept(NamedTuple):
    """A field that a narrower route keeps from an enclosing one only since this release.

    Attributes:
        field: ``allow`` or ``targets``.
        sample: A request for which that matters.
        is_unprotected: Whether 0.14.0 admits callers of it whom the enclosing route denies.
    """

    route: GatewayRoute
    field: str
    enclosing: GatewayRoute
    sample: Sample
    is_unprotected: bool = False


def new_fields(route: GatewayRoute) -> list[str]:
    """Return the fields for which 0.14.0 considers a route invalid."""
    fields = {
        "allow.addresses": route.addresses is not None,
        "respond": route.respond is not None,
        "map_urls": route.has_map_urls,
    }
    return [name for name, is_used in fields.items() if is_used]


def kept_fields(table: RoutingTable) -> Iterator[Kept]:
    """Yield each field of a route whose meaning differs in 0.14.0, once."""
    prober = Prober(table)
    for service, routes in sorted(table.routes.by_service.items()):
        entrances = Entrances(prober.table, service)
        for route in routes:
            if route.is_by_name or (route.names_callers and route.has_targets):
                continue
            kept: dict[str, Kept] = {}
            for sample in _samples(prober, entrances, service, route):
                for each in _kept(prober, route, sample):
                    kept.setdefault(each.field, each)
            yield from kept.values()


def _kept(prober: Prober, route: GatewayRoute, sample: Sample) -> Iterator[Kept]:
    access = prober.access(sample)
    if access is None or access.route != route.name:
        return
    former = _former(prober, sample)
    if access.enclosing and former and (access.auth_services or former != access):
        enclosing = prober.routes[access.enclosing]
        rules = enclosing.policy.rules
        yield Kept(route, "allow", enclosing, sample, rules is not None and former.exceeds(rules))
    source = prober.table.targets_source(route, sample.host, sample.parts, sample.head)
    if source and any(each.version for each in route.within(source).targets):
        yield Kept(route, "targets", source, sample)


def _samples(
    prober: Prober, entrances: Entrances, service: str, route: GatewayRoute
) -> Iterator[Sample]:
    methods = prober.table.access.of_service(service).methods()
    for other in entrances.near(route.conditions):
        for sample in common_requests(route.conditions, other, prober.depth):
            yield from sample.with_methods(methods)


def _former(prober: Prober, sample: Sample) -> Access | None:
    """Return who may send a request to a gateway of 0.14.0."""
    access, table = prober.access(sample), prober.table
    if not (access and access.enclosing):
        return access
    route, enclosing = prober.routes[access.route], prober.routes[access.enclosing]
    if not (enclosing.admits_anyone or leaves_scope(enclosing, route, access.path)):
        return access
    names = table.access.inherited(route, access.path, sample.method)
    rules = NamedRules((name, allow) for name in names if (allow := table.allow_of(name)))
    kept = enclosing.policy.rules
    is_different = rules.exceeds(kept) if kept else not rules.entries <= access.rules.entries
    return access._replace(rules=rules) if is_different else access


def taken_services(table: RoutingTable) -> Iterator[tuple[GatewayRoute, list[str]]]:
    """Yield each route without ``host``, and the services whose calls it starts to take."""
    known = sorted({*table.services.by_name, *table.routes.by_service})
    dotted = [name for name in known if "." in name and not table.services.is_tcp_only(name)]
    prober = Prober(table, dotted)
    for _, route in sorted(table.routes.by_name.items()):
        if not _is_hostless(route):
            continue
        if services := [name for name in dotted if _takes_calls(prober, route, name)]:
            yield route, services


def _is_hostless(route: GatewayRoute) -> bool:
    return not (route.conditions.hosts or route.is_by_name)


def _takes_calls(prober: Prober, route: GatewayRoute, service: str) -> bool:
    """Return whether a route takes a request by which a service's name reaches it in 0.14.0."""
    routes = prober.table.routes
    host = prober.table.services.hosts_of(service)[0]
    calls = replace(route.conditions, hosts=(host,))
    is_callable = not routes.closing_route(service)
    # A service that cannot be called by name still gets what its own routes match on that host.
    for other in (route, *filter(_is_hostless, routes.by_service.get(service, ()))):
        for sample in common_requests(calls, other.conditions, prober.depth):
            if prober.match(sample) is not route:
                continue
            former = routes.find(host, sample.parts, sample.head, called=service)
            if former is not route and (former or is_callable):
                return True
    return False


def unprotected_routes(change: RouteChange) -> Iterator[str]:
    """Describe each written route that would admit callers whom its enclosing route denies."""
    prober, by_service = change.after, change.after.table.routes.by_service
    for route in change.new.values():
        if route.names_callers or route.is_by_name:
            continue
        others = {it.name for each in route.services for it in by_service[each]}
        for other in (prober.routes[name] for name in sorted(others)):
            if not (other.policy.rules and (other.rewrite or route.rewrite)):
                continue
            samples = common_requests(route.conditions, other.conditions, prober.depth)
            kept = (*_kept(prober, route, sample) for sample in samples)
            if any(it.is_unprotected and it.enclosing is other for it in kept):
                yield (
                    f"route {route.name} would not keep the allow of route {other.name}, because "
                    f"their rewrites differ; add '{allow_text(other.policy.rules)}' to it, or "
                    f"'allow: {ANYONE}' to leave it open"
                )


def closed_exceptions(change: RouteChange) -> Iterator[str]:
    """Describe each route without ``allow`` that would reject callers inside an open route."""
    table = change.after.table
    services = {*route.services for route in change.new.values()}
    closed: dict[str, Sample] = {}
    for service in sorted(services & table.routes.closed.keys()):
        routes = table.routes.by_service[service]
        if not any(it.admits_anyone for it in routes):
            continue
        entrances = Entrances(table, service, only_open=True)
        for route in (it for it in routes if not it.has_allow and not it.is_by_name):
            samples = _samples(change.after, entrances, service, route)
            if found := next((it for it in samples if _is_closed(change, route, it)), None):
                closed.setdefault(route.name, found)
    for name, sample in closed.items():
        yield (
            f"route {name} has no allow, so it would reject callers of {sample}, although a route "
            f"with 'allow: {ANYONE}' covers that; add 'allow: {ANYONE}' to route {name} to open "
            "its requests, or the allow that they should need"
        )


def _is_closed(change: RouteChange, route: GatewayRoute, sample: Sample) -> bool:
    """Return whether a request gains a rule that its enclosing open route would replace."""
    table = change.after.table
    outer = table.enclosing(sample.host, sample.parts, sample.head)
    if not (outer and outer.admits_anyone and outer.services & route.services):
        return False
    old, new = _former(change.before, sample), _former(change.after, sample)
    if not (old and new and new.route == route.name):
        return False
    kept = table.access.inherited(outer, new.path, sample.method)
    return any(old.exceeds(rules) for name, rules in new.rules if name not in kept)


def routes_without_login(change: RouteChange) -> Iterator[str]:
    """Describe each new route that needs an auth service's groups, but would never ask it."""
    for name, route in change.new.items():
        if route.has_allow or name in change.old:
            continue
        if source := _login_rule(change.after, route):
            assert source.policy.rules is not None, "it is a rule"
            yield (
                f"route {name} lies under the allow of route {source.name}, but only a route's own "
                f"allow asks an auth service; add '{allow_text(source.policy.rules)}' to it, or "
                f"'allow: {ANYONE}' to leave it open"
            )


def _login_rule(prober: Prober, route: GatewayRoute) -> GatewayRoute | None:
    """Return a route that asks an auth service, and whose rule covers all of this one."""
    table = prober.table
    for name in whole_rules(prober, route) if table.auth_services.by_name else ():
        rules = table.allow_of(name)
        if rules and table.auth_services.granting(rules.groups):
            return table.routes.by_name[name]
    return None
