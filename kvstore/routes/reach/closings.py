"""The routes without ``allow`` that a change puts wholly under another route's rule."""

from collections.abc import Iterator

from kvstore.routes.parsing.route_parser import ANYONE, allow_text
from kvstore.routes.reach.change import RouteChange
from kvstore.routes.reach.inheritance import whole_rules
from kvstore.routes.reach.prober import Prober
from kvstore.routes.table.routes import GatewayRoute


def closed_routes(change: RouteChange) -> Iterator[str]:
    """Describe each stored route without ``allow`` that a new rule closes."""
    before, after = change.before, change.after
    services = {*route.services for route in change.new.values() if route.rules}
    for name, route in sorted(after.routes.items()):
        old = before.routes.get(name)
        if old is None or old.has_allow or route.has_allow or services.isdisjoint(route.services):
            continue
        source = next((it for it in _closing_routes(after, route) if it in change.new), None)
        if source and not any(_closing_routes(before, old)):
            allow = allow_text(change.new[source].policy.rules, change.new[source].addresses)
            yield (
                f"the allow of route {source} closes all of route {name}, which has none; add "
                f"'allow: {ANYONE}' to route {name} to keep it open, or '{allow}'"
            )


def _closing_routes(prober: Prober, route: GatewayRoute) -> Iterator[str]:
    routes = prober.table.routes
    if route.is_by_name and (closing := routes.closing_route(route.targets[0].service)):
        yield closing
    yield from whole_rules(prober, route)
