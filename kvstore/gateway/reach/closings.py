"""The routes without ``allow`` that a change puts wholly under another route's rule."""

from collections.abc import Iterator

from kvstore.gateway.config.route_parser import ANYONE, allow_text
from kvstore.gateway.reach.change import RouteChange
from kvstore.gateway.reach.inheritance import whole_rules
from kvstore.gateway.reach.prober import Prober
from kvstore.gateway.reach.samples import common_requests
from kvstore.gateway.routing.routes import GatewayRoute


def closed_routes(change: RouteChange) -> Iterator[str]:
    """Describe each stored route without ``allow`` that a new rule closes."""
    before, after = change.before, change.after
    services = {it for route in change.new.values() if route.policy.rules for it in route.services}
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
    """Describe each new route without ``allow`` that closes requests which anyone could send."""
    after = change.after
    for name, route in change.new.items():
        if route.has_allow or name in change.old or not any(whole_rules(after, route)):
            continue
        for sample in common_requests(route.conditions, route.conditions, after.depth):
            outer = after.table.enclosing(sample.host, sample.parts, sample.head)
            if outer and outer.admits_anyone and outer.services & route.services:
                old = change.before.access(sample)
                if old and not old.rules and old.route == outer.name:
                    yield (
                        f"route {name} has no allow, so it rejects callers that route {outer.name} "
                        f"admits; add 'allow: {ANYONE}' to keep its requests open, or the allow "
                        "that they should need"
                    )
                    break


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
