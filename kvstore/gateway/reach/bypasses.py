"""Requests that reach a protected route's service and path without passing its ``allow``.

For each protected route and each other route to its service, we take a path that both can forward,
work out the request that each needs for it, and let the router confirm both. For example::

    admin   orders.internal/admin/*          -> orders /admin/*   group admins
    www     www.example.com/orders/admin/*   -> orders /admin/*   any client      a bypass

Two protected routes may admit different callers on purpose. That is no bypass if the first covers
the whole service, as for staff on one host and services on another, or if the second is an
exception for a part of the first.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import product
from typing import Final, NamedTuple

from kvstore.gateway.path_normalization import parts_of
from kvstore.gateway.reach.access import Access, Prober, is_within
from kvstore.gateway.reach.samples import (
    Entrance,
    Sample,
    common_methods,
    common_paths,
    common_requests,
    entrances_of,
)
from kvstore.gateway.routing.matchers import folded
from kvstore.gateway.routing.routes import GatewayRoute

PAIRS_MAX: Final = 50_000
"""The maximum number of pairs of routes to compare for one service."""


class Bypass(NamedTuple):
    """A request that avoids the ``allow`` of the route ``protected``.

    Attributes:
        is_taken: Whether it matches the protected route too, but an open one takes precedence.
    """

    protected: str
    sample: Sample
    access: Access
    is_taken: bool = False


class BypassSearch:
    """Compares the routes of one table."""

    def __init__(self, prober: Prober) -> None:
        self._prober = prober
        services = prober.table.services
        self._entrances = {name: entrances_of(services, it) for name, it in prober.routes.items()}

    def of_service(
        self, service: str, names: Collection[str]
    ) -> Iterator[tuple[str, list[Bypass] | None]]:
        """Yield each route to a service with its bypasses, or with None beyond ``PAIRS_MAX``.

        Only the pairs that include one of ``names`` are compared.
        """
        routes = self._prober.table.routes.by_service[service]
        protected = [each for each in routes if each.policy.rules]
        partial = [each for each in protected if not _is_whole(self._entrances[each.name][0])]
        pairs = 0
        for route in routes:
            others = [
                each.name
                for each in (partial if route.policy.rules else protected)
                if (route.name in names or each.name in names) and _admits_others(route, each)
            ]
            pairs += len(others)
            if others and pairs > PAIRS_MAX:
                yield route.name, None
            else:
                bypasses = (self.find(service, route.name, each) for each in others)
                yield route.name, list(filter(None, bypasses))

    def find(self, service: str, name: str, protected: str) -> Bypass | None:
        """Return a request to a service by which one route bypasses another, if there is one."""
        route, other = self._prober.routes.get(name), self._prober.routes.get(protected)
        if route is None or other is None:
            return None
        if taken := self._taken(route, other):
            return taken
        if not _share_instances(service, route, other):
            return None
        internal = None
        for own, theirs in product(self._entrances[name], self._entrances[protected]):
            if route.policy.rules and (_is_whole(theirs) or _is_exception(own, theirs)):
                continue
            for sample, access in self._other_spellings(own, theirs, protected):
                if (
                    access.route == name
                    and other.policy.rules
                    and access.exceeds(other.policy.rules)
                ):
                    if access.is_public:
                        return Bypass(protected, sample, access)
                    internal = internal or Bypass(protected, sample, access)
        return internal

    def _taken(self, route: GatewayRoute, protected: GatewayRoute) -> Bypass | None:
        if route.policy.rules or route.is_by_name or not protected.policy.rules:
            return None
        # Any host can carry a call by path, so only calls by host show that by_name is overridden.
        conditions = self._entrances[protected.name][0].conditions
        for sample in common_requests(route.conditions, conditions, self._prober.depth):
            access = self._prober.access(sample)
            if access and access.route == route.name:
                return Bypass(protected.name, sample, access, is_taken=True)
        return None

    def _other_spellings(
        self, own: Entrance, theirs: Entrance, protected: str
    ) -> Iterator[tuple[Sample, Access]]:
        """Yield the requests to ``own`` that are forwarded like one of the protected route."""
        prober = self._prober
        for path in common_paths(own.forwarded, theirs.forwarded, prober.depth):
            own_path, their_path = own.path_to(path), theirs.path_to(path)
            for method in common_methods(own.conditions, theirs.conditions):
                results = map(prober.access, theirs.requests(their_path, method))
                guarded = next((it for it in results if it and it.route == protected), None)
                if guarded is None:
                    continue
                for sample in own.requests(own_path, method):
                    access = prober.access(sample)
                    if access and _is_same_path(access.path, guarded.path):
                        yield sample, access


def _admits_others(route: GatewayRoute, protected: GatewayRoute) -> bool:
    own, theirs = route.policy.rules, protected.policy.rules
    return not (own and theirs and is_within(own, theirs))


def _is_same_path(first: bytes, second: bytes) -> bool:
    return first == second or [*map(folded, parts_of(first))] == [*map(folded, parts_of(second))]


def _share_instances(service: str, first: GatewayRoute, second: GatewayRoute) -> bool:
    """Return whether both lead to one version. A protected preview of another has no bypass."""
    own, theirs = (
        {it.version for it in route.targets if it.service == service and (it.weight or it.headers)}
        for route in (first, second)
    )
    return any(left == right or not (left and right) for left, right in product(own, theirs))


def _is_whole(entrance: Entrance) -> bool:
    path = entrance.forwarded
    return path.is_open and not path.parts and not entrance.conditions.methods


def _is_exception(inner: Entrance, outer: Entrance) -> bool:
    return _covers(outer, inner) and not _covers(inner, outer)


def _covers(outer: Entrance, inner: Entrance) -> bool:
    """Return whether one entrance can forward all the methods and paths that another can."""
    wide, narrow = outer.conditions.methods, inner.conditions.methods
    if wide and not (narrow and narrow <= wide):
        return False
    paths = common_paths(inner.forwarded, inner.forwarded, depth=1)
    return all(map(outer.forwarded.matches, paths))
