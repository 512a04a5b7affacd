"""Warnings about valid routes that never apply, bypass another, or need two auth services."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from itertools import product
from typing import Final

import msgspec

from kvstore.gateway.reach.access import Prober
from kvstore.gateway.reach.bypasses import Bypass, BypassSearch
from kvstore.gateway.reach.samples import Sample, common_requests, entrances_of
from kvstore.gateway.routing.routes import GatewayRoute
from kvstore.gateway.routing.table import RoutingTable
from kvstore.util.quoting import noun_with_names

_SEVERAL: Final = 2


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
    prober = Prober(table)
    names = prober.routes.keys() if names is None else names
    ambiguous = [each for each in ambiguous_routes(prober) if each.route in names]
    return [*unused_routes(prober, names), *bypassing_routes(prober, names), *ambiguous]


def ambiguous_routes(prober: Prober, before: Prober | None = None) -> Iterator[Conflict]:
    """Yield the routes with a request that needs several auth services since ``before``."""
    if len(prober.table.auth_services.by_name) < _SEVERAL:
        return
    for name, route in sorted(prober.routes.items()):
        for sample in _protected_requests(prober, route):
            access = prober.access(sample)
            if access is None or access.route != name or len(access.auth_services) < _SEVERAL:
                continue
            old = before.access(sample) if before else None
            if old is None or len(old.auth_services) < _SEVERAL:
                problem = (
                    f"needs {noun_with_names('auth service', access.auth_services)} for {sample}, "
                    "so gateways respond with 503; allow the groups of only one of them there"
                )
                yield Conflict(name, (), problem)
                break


def _protected_requests(prober: Prober, route: GatewayRoute) -> Iterator[Sample]:
    """Yield a protected route's requests, including those that each possible guard matches."""
    if route.policy.rules is None:
        return
    entrances = entrances_of(prober.table.services, route)
    own = entrances[0].conditions
    yield from common_requests(own, own, prober.depth)
    others = prober.table.routes.by_service[route.targets[0].service] if route.is_by_name else ()
    for guard in (each.conditions for each in others if each.policy.rules):
        for guarded, entrance in product(common_requests(own, guard, prober.depth), entrances):
            for call in entrance.requests(entrance.path_to(guarded.parts), guarded.method):
                yield call._replace(headers=guarded.headers)


def unused_routes(
    prober: Prober, names: Collection[str], before: Prober | None = None
) -> Iterator[Conflict]:
    """Yield the routes that never apply, if they or the routes that cause it are in ``names``.

    Those that did not apply ``before`` either are omitted.
    """
    for name, route in sorted(prober.routes.items()):
        conflict = _unused(prober, route)
        if conflict is None or not any(each in names for each in (name, *conflict.others)):
            continue
        if not (before and name in before.routes and _unused(before, before.routes[name])):
            yield conflict


def bypassing_routes(
    prober: Prober, names: Collection[str], before: Prober | None = None
) -> Iterator[Conflict]:
    """Yield the bypasses that involve one of ``names``, and that are new since ``before``."""
    search = BypassSearch(prober, before)
    for service in sorted(prober.table.routes.closed):
        results = dict(search.of_service(service, names))
        if skipped := [name for name, bypasses in results.items() if bypasses is None]:
            problem = f"may replace an allow: service {service} has too many routes to check"
            if more := skipped[1:]:
                problem += f"; the check also skipped {noun_with_names('route', more)}"
            yield Conflict(skipped[0], (), problem)
        for name, bypasses in results.items():
            yield from _described(name, service, bypasses or [])


def second_audience_notes(prober: Prober, names: Collection[str], before: Prober) -> Iterator[str]:
    """Yield a note for each ``by_name`` route that newly admits others to a protected path."""
    search = BypassSearch(prober, before)
    for service in sorted(prober.table.routes.closed):
        if bypasses := _longest_path_first(search.second_audiences(service, names)):
            access, sample = bypasses[0].access, bypasses[0].sample
            routes = noun_with_names("route", [each.protected for each in bypasses])
            host = f"{service}.{prober.table.services.suffix}"
            yield (
                f"route {access.route} admits other callers to the paths of {routes}: "
                f"{access.callers} can reach {access.destination} through {sample}; unless that is "
                f"intended, protect those paths on host {host} too"
            )


def _longest_path_first(bypasses: Iterable[Bypass]) -> list[Bypass]:
    # The rule for the longest path is the most telling example.
    return sorted(bypasses, key=lambda each: -len(each.access.path))


def _unused(prober: Prober, route: GatewayRoute) -> Conflict | None:
    return _unused_for_calls(prober.table, route) or _shadowed(prober, route)


def _described(name: str, service: str, bypasses: list[Bypass]) -> Iterator[Conflict]:
    if others := tuple(each.protected for each in bypasses if each.is_taken):
        problem = (
            f"has no allow and takes requests from {noun_with_names('route', others)}, so any "
            f"client can send them to service {service}; add allow unless that is intended"
        )
        yield Conflict(name, others, problem)
    if spellings := _longest_path_first(each for each in bypasses if not each.is_taken):
        others = tuple(each.protected for each in spellings)
        access = spellings[0].access
        problem = (
            f"bypasses the allow of {noun_with_names('route', others)}: {access.callers} can reach "
            f"{access.destination} through {spellings[0].sample}; give those requests the same "
            "allow unless that is intended"
        )
        yield Conflict(name, others, problem)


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
            match = prober.table.routes.find(sample.host, sample.parts, sample.head)
            if match is None or match is route:
                return None
            winners.add(match.name)
    others = tuple(sorted(winners))
    problem = (
        f"can never apply: all of its requests go to {noun_with_names('route', others)}; merge "
        "the routes, or give them different hosts or paths"
    )
    return Conflict(route.name, others, problem)
