"""The routes without ``allow`` that a change puts wholly under another route's rule."""

from collections.abc import Iterator

from kvstore.routes.parsing.route_parser import ANYONE, allow_text
from kvstore.routes.reach.change import RouteChange
from kvstore.routes.reach.entrances import Entrances
from kvstore.routes.reach.inheritance import whole_rules
from kvstore.routes.reach.prober import Prober
from kvstore.routes.reach.samples import Sample, common_requests
from kvstore.routes.table.routes import GatewayRoute


def closed_routes(change: RouteChange) -> Iterator[str]:
    """Describe each stored route without ``allow`` that a new rule closes."""
    before, after = change.before, change.after
    services = {*route.services for route in change.new.values() if route.policy.rules}
    for name, route in sorted(after.routes.items()):
        old = before.routes.get(name)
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
        methods = table.access.of_service(service).methods()
        for route in (it for it in routes if not it.has_allow and not it.is_by_name):
            samples = (
                *sample.with_methods(methods)
                for other in entrances.near(route.conditions)
                for sample in common_requests(route.conditions, other, change.after.depth)
            )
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
    old, new = change.before.access(sample), change.after.access(sample)
    if not (old and new and new.route == route.name):
        return False
    kept = table.access.inherited(outer, None, new.path, sample.method)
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


def _closing_routes(prober: Prober, route: GatewayRoute) -> Iterator[str]:
    routes = prober.table.routes
    if route.is_by_name and (closing := routes.closing_route(route.targets[0].service)):
        yield closing
    yield from whole_rules(prober, route)


def _login_rule(prober: Prober, route: GatewayRoute) -> GatewayRoute | None:
    """Return a route that asks an auth service, and whose rule covers all of this one."""
    table = prober.table
    for name in whole_rules(prober, route) if table.auth_services.by_name else ():
        rules = table.allow_of(name)
        if rules and table.auth_services.granting(rules.groups):
            return table.routes.by_name[name]
    return None
