"""The routes without ``allow`` that a change puts wholly under another route's rule."""

from collections.abc import Iterator
from itertools import product

from kvstore.gateway.config.route_parser import ANYONE, allow_text
from kvstore.gateway.reach.change import RouteChange
from kvstore.gateway.reach.inheritance import whole_rules
from kvstore.gateway.reach.prober import is_within
from kvstore.gateway.reach.samples import common_requests
from kvstore.gateway.routing.access import Scope
from kvstore.gateway.routing.policy import Rules
from kvstore.gateway.routing.routes import GatewayRoute, Routes
from kvstore.gateway.routing.table import RoutingTable


def closed_routes(change: RouteChange) -> Iterator[str]:
    """Describe each stored route without ``allow`` that a new rule closes."""
    before, after = change.before.table, change.after.table
    services = {it for route in change.new.values() if route.policy.rules for it in route.services}
    for name, route in sorted(after.routes.by_name.items()):
        old = before.routes.by_name.get(name)
        if old is None or old.has_allow or route.has_allow or services.isdisjoint(route.services):
            continue
        source = next((it for it in _closing_routes(after, route) if it in change.new), None)
        if source and not any(_closing_routes(before, old)):
            rules = change.new[source].policy.rules
            assert rules is not None, "only a rule closes a route"
            yield (
                f"the allow of route {source} closes all of route {name}, which has none; add "
                f"'allow: {ANYONE}' to route {name} to keep it open, or '{allow_text(rules)}'"
            )


def mixed_audiences(change: RouteChange) -> Iterator[str]:
    """Describe each route without ``allow`` that would need another audience than its surroundings.

    For example, ``a.test/*`` admits staff, and calls by name admit services. A route for
    ``a.test/checkout`` that only sets a timeout inherits both rules, and so locks staff out.
    """
    before, after = change.before.table, change.after.table
    with_allow = Routes(it for it in after.routes.by_name.values() if it.has_allow)
    services = {it for route in change.new.values() for it in route.services}
    for name, route in sorted(after.routes.by_name.items()):
        if route.has_allow or route.is_by_name or services.isdisjoint(route.services):
            continue
        old = before.routes.by_name.get(name)
        known = set(whole_rules(before, old)) if old else set()
        if old and not known:
            continue
        added = [it for it in whole_rules(after, route) if it not in known]
        sources = [after.routes.by_name[it] for it in added if it not in after.invalid]
        samples = common_requests(route.conditions, route.conditions, change.after.depth)
        for source, sample in product(sources, samples):
            outer = with_allow.find(sample.host, sample.parts, sample.head)
            if outer and outer.services & route.services and _is_other_audience(outer, source):
                allow = _neutral_allow(after, route, outer)
                yield (
                    f"route {name} has no allow, so it inherits that of route {source.name}, and "
                    f"rejects callers that route {outer.name} admits; move its settings to route "
                    f"{outer.name}" + (f", or add '{allow}' to route {name}" if allow else "")
                )
                break


def _neutral_allow(table: RoutingTable, route: GatewayRoute, outer: GatewayRoute) -> str:
    """Return an ``allow`` with which a route keeps every audience, or "" if there is none.

    It becomes a rule for the route's paths on the other hosts too, so it must list their callers.
    """
    if outer.admits_anyone:
        return f"allow: {ANYONE}"
    scope, consumers, groups = Scope.of(route), set[str](), set[str]()
    for other in (it for service in route.services for it in table.routes.by_service[service]):
        if other.has_allow and Scope.of(other).contains(scope):
            rules = other.policy.rules
            if not rules or Scope.of(other) != Scope.of(outer):
                return ""
            consumers |= rules.consumers
            groups |= rules.groups
    return allow_text(Rules(consumers=frozenset(consumers), groups=frozenset(groups)))


def _is_other_audience(route: GatewayRoute, source: GatewayRoute) -> bool:
    """Return whether a route replaces another's rule, and is not just a stricter area within it."""
    scope, other = Scope.of(route), Scope.of(source)
    if not (source.policy.rules and scope.replaces(other)):
        return False
    rules = route.policy.rules
    return not rules or (scope.path == other.path and not is_within(rules, source.policy.rules))


def routes_without_login(change: RouteChange) -> Iterator[str]:
    """Describe each new route that needs an auth service's groups, but would never ask it."""
    for name, route in change.new.items():
        if route.has_allow or name in change.old:
            continue
        if source := _login_rule(change.after.table, route):
            assert source.policy.rules is not None, "it is a rule"
            yield (
                f"route {name} lies under the allow of route {source.name}, but only a route's own "
                f"allow asks an auth service; add '{allow_text(source.policy.rules)}' to it, or "
                f"'allow: {ANYONE}' to leave it open"
            )


def _closing_routes(table: RoutingTable, route: GatewayRoute) -> Iterator[str]:
    if route.is_by_name and (closing := table.routes.closing_route(route.targets[0].service)):
        yield closing
    yield from whole_rules(table, route)


def _login_rule(table: RoutingTable, route: GatewayRoute) -> GatewayRoute | None:
    """Return a route that asks an auth service, and whose rule covers all of this one."""
    for name in whole_rules(table, route) if table.auth_services.by_name else ():
        rules = table.allow_of(name)
        if rules and table.auth_services.granting(rules.groups):
            return table.routes.by_name[name]
    return None
