"""A change to the routes, as the tables before and after it."""

from collections.abc import Mapping

from kvstore.routes.reach.prober import Prober
from kvstore.routes.table.routes import GatewayRoute
from kvstore.routes.table.table import RoutingTable


class RouteChange:
    """Routes that are written and deleted together.

    Args:
        table: The routes before the change.
        routes: The new routes by name, or None for a deleted one.

    Attributes:
        old: The former version of each route that changes who reaches what, if it had a valid one.
        new: The new version of each such route, unless it is deleted.
        names: The names of all such routes, sorted.
    """

    def __init__(self, table: RoutingTable, routes: Mapping[str, GatewayRoute | None]) -> None:
        stored = table.routes.by_name
        self.names = [
            name
            for name, route in sorted(routes.items())
            if name in table.invalid or _reach(route) != _reach(stored.get(name))
        ]
        self.old = {name: stored[name] for name in self.names if name in stored}
        self.new = {name: route for name in self.names if (route := routes[name])}
        # Correcting an invalid route that has allow takes no rule away.
        corrected = {
            name: it for name, it in self.new.items() if it.has_allow and name in table.invalid
        }
        services = {*each.services for each in (*self.old.values(), *self.new.values())}
        self.before = Prober(table.with_routes(corrected) if corrected else table, services)
        self.after = Prober(table.with_routes(routes), services)

    def subject(self, name: str) -> str:
        """Describe what happens to a route, to begin a sentence."""
        if name not in self.new:
            return f"deleting route {name}"
        return f"changing route {name}" if name in self.old else f"route {name}"


def _reach(route: GatewayRoute | None) -> object:
    """Return the fields of a route that decide who reaches what."""
    if route is None:
        return None
    requests = route.conditions, route.is_by_name, route.rewrite
    status = route.respond.status if route.respond else None
    return requests, route.services, route.used_services, route.rules, route.admits_anyone, status
