"""The effects of a change on the requests that auth services admit."""

from collections.abc import Iterator

from kvstore.routes.callers.auth_service import CREDENTIAL_HEADERS, AuthService
from kvstore.routes.callers.headers import normalized
from kvstore.routes.table.routes import GatewayRoute
from kvstore.routes.table.table import RoutingTable
from kvstore.util.quoting import noun_with_names


def auth_service_plan(before: RoutingTable, after: RoutingTable) -> Iterator[str]:
    """Yield the routes that each new or changed auth service admits callers to."""
    for name, new in after.auth_services.by_name.items():
        old, routes = before.auth_services.by_name.get(name), _routes_of(after, name)
        if routes and (old is None or (old.service, old.groups) != (new.service, new.groups)):
            yield (
                f"issuer {name} lets whoever service {new.service} admits use "
                f"{noun_with_names('route', routes)}"
            )


def auth_service_warnings(before: RoutingTable, after: RoutingTable) -> Iterator[str]:
    """Yield the new problems of the routes that ask auth services."""
    if not (before.auth_services.by_name or after.auth_services.by_name):
        return
    for name, old in before.auth_services.by_name.items():
        if after.auth_services.by_name.get(name) != old:
            yield from _lost_routes(before, after, old)
    for service in sorted(after.routes.by_service):
        lost = before.passed_headers(service) - after.passed_headers(service) - CREDENTIAL_HEADERS
        if lost:
            headers = noun_with_names("header", sorted(each.decode() for each in lost))
            yield (
                f"clients can then send {headers} to service {service} themselves; make sure that "
                "it no longer trusts them"
            )
    for name, source in sorted(_never_asked(after) - _never_asked(before)):
        yield (
            f"route {name} lists users of auth service {source}, but they get 401, because only "
            "allow.groups causes a check; allow one of its groups instead, and let the auth "
            "service decide which users to admit"
        )


def newly_unverified_headers(
    before: RoutingTable, after: RoutingTable
) -> Iterator[tuple[str, bytes]]:
    """Yield (route, header) where a route starts to read the client's copy of a passed header."""
    for name, route in after.routes.by_name.items():
        earlier = before.routes.by_name.get(name)
        known = _unverified_headers(before, earlier) if earlier else set()
        for header in sorted(_unverified_headers(after, route) - known):
            yield name, header


def _routes_of(table: RoutingTable, auth_service: str) -> list[str]:
    """Return the routes whose own ``allow`` asks an auth service."""
    return [
        name
        for name, route in sorted(table.routes.by_name.items())
        if route.policy.rules
        and any(it.name == auth_service for it in table.auth_services.to_ask([route.policy.rules]))
    ]


def _never_asked(table: RoutingTable) -> set[tuple[str, str]]:
    """Return (route, auth service) for each ``allow`` that lists users whom no check identifies."""
    pairs = set()
    asking = {
        source: {it for name in _routes_of(table, source) for it in _inheriting(table, name)}
        for source in table.auth_services.by_name
    }
    for name, route in table.routes.by_name.items():
        consumers = route.policy.rules.consumers if route.policy.rules else ()
        sources = {each.partition(":")[0] for each in consumers if ":" in each}
        for source in sources & table.auth_services.by_name.keys():
            # Another route to the service may ask, and inherit this rule.
            if asking[source].isdisjoint(route.services):
                pairs.add((name, source))
    return pairs


def _inheriting(table: RoutingTable, name: str) -> frozenset[str]:
    """Return a route's services if it may inherit a rule."""
    route = table.routes.by_name[name]
    return route.services if table.access.of_route(route) else frozenset()


def _lost_routes(before: RoutingTable, after: RoutingTable, old: AuthService) -> Iterator[str]:
    # After a rename, another document asks the same service.
    heirs = [it.name for it in after.auth_services.by_name.values() if it.service == old.service]
    kept = {route for name in (old.name, *heirs) for route in _routes_of(after, name)}
    others = after.routes.by_name.keys() - kept
    lost = [it for it in _routes_of(before, old.name) if it in others]
    if lost:
        routes = noun_with_names("route", lost)
        yield f"the users of auth service {old.name} lose access to {routes}"


def _unverified_headers(table: RoutingTable, route: GatewayRoute) -> set[bytes]:
    """Return the passed headers by which a route selects requests, instances or rate counters."""
    if not route.headers_read:
        return set()
    passed = {name for service in route.services for name in table.passed_headers(service)}
    spellings = set(map(normalized, passed - CREDENTIAL_HEADERS))
    return {name for name in route.headers_read if normalized(name) in spellings}
