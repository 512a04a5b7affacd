"""Valid routes that never apply, or that always need two auth services."""

from collections.abc import Collection, Iterable, Iterator
from typing import Final

import msgspec

from kvstore.routes.reach.prober import Prober
from kvstore.routes.reach.samples import common_requests, entrances_of
from kvstore.routes.table.routes import GatewayRoute
from kvstore.routes.table.table import RoutingTable
from kvstore.util.quoting import noun_with_names

CONFLICTS_MAX: Final = 20
"""The maximum number of warnings about routes that never apply, so that they hide no others."""


class Conflict(msgspec.Struct, frozen=True, gc=False):
    """A warning about a route.

    Attributes:
        others: The routes that it conflicts with.
    """

    route: str
    others: tuple[str, ...]
    problem: str

    @property
    def message(self) -> str:
        """The text of the warning."""
        return f"route {self.route} {self.problem}"


def route_conflicts(table: RoutingTable, names: Collection[str] | None = None) -> list[Conflict]:
    """Return the conflicts among a table's routes, or only those that involve some of them."""
    names = table.routes.by_name.keys() if names is None else names
    ambiguous = [each for each in ambiguous_routes(table) if each.route in names]
    return [*unused_routes(Prober(table), names), *ambiguous]


def ambiguous_routes(table: RoutingTable) -> Iterator[Conflict]:
    """Yield the routes that allow the groups of several auth services."""
    for name, route in sorted(table.routes.by_name.items()):
        groups = route.policy.rules.groups if route.policy.rules else ()
        asked = [each.name for each in table.auth_services.granting(groups)]
        if len(asked) > 1:
            problem = (
                f"needs {noun_with_names('auth service', asked)}, so gateways respond with 503; "
                "allow the groups of only one of them"
            )
            yield Conflict(name, (), problem)


def unused_routes(
    prober: Prober, names: Collection[str], before: Prober | None = None
) -> Iterator[Conflict]:
    """Yield the routes that never apply, if they or the routes that cause it are in ``names``.

    Routes that did not apply ``before`` either are omitted.
    """
    for name, route in sorted(prober.routes.items()):
        conflict = _unused(prober, route)
        if conflict is None or not any(each in names for each in (name, *conflict.others)):
            continue
        if not (before and name in before.routes and _unused(before, before.routes[name])):
            yield conflict


def unused_messages(conflicts: Iterable[Conflict]) -> list[str]:
    """Return the first warnings in full, and one that names the remaining routes."""
    conflicts = list(conflicts)
    messages = [each.message for each in conflicts[:CONFLICTS_MAX]]
    if rest := [each.route for each in conflicts[CONFLICTS_MAX:]]:
        routes = noun_with_names("route", rest)
        messages.append(
            f"likewise, {routes} can never apply; 'kvstore gateway explain' has the details"
        )
    return messages


def _unused(prober: Prober, route: GatewayRoute) -> Conflict | None:
    return _unused_for_calls(prober.table, route) or _shadowed(prober, route)


def _unused_for_calls(table: RoutingTable, route: GatewayRoute) -> Conflict | None:
    if not route.is_by_name:
        return None
    service = route.targets[0].service
    other = table.routes.for_calls[service].name
    if other != route.name:
        reason = f"also has by_name for service {service}, and its name sorts first; merge the two"
    elif other := table.routes.closing_route(service):
        reason = (
            f"restricts access to service {service}, so all calls by name get 403; add allow to "
            f"route {route.name}"
        )
    else:
        return None
    problem = f"can never apply: route {other} {reason}"
    return Conflict(route.name, (other,), problem)


def _shadowed(prober: Prober, route: GatewayRoute) -> Conflict | None:
    winners = set()
    for entrance in entrances_of(prober.table.services, route):
        for sample in common_requests(entrance.conditions, entrance.conditions, prober.depth):
            match = prober.match(sample)
            if match is None or match is route:
                return None
            winners.add(match.name)
    others = tuple(sorted(winners))
    problem = (
        f"can never apply: all of its requests go to {noun_with_names('route', others)}; merge "
        "the routes, or give them different hosts or paths"
    )
    return Conflict(route.name, others, problem)
