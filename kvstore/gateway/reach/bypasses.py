"""Requests that reach a protected route's service and path without passing its ``allow``.

For each protected route and each other route to its service, we take a path that both can forward,
work out the request that each needs for it, and let the router confirm both. For example::

    admin   orders.internal/admin/*          -> orders /admin/*   group admins
    www     www.example.com/orders/admin/*   -> orders /admin/*   any client      a bypass

Two protected routes may admit different callers on purpose. That is no bypass if the first covers
the whole service, as for staff on one host and services on another, or if the second is an
exception for a part of the first.

A ``by_name`` route beside a service's only audience may be either. Routes cannot tell a public
``/search/*`` that other services may call too from an ``/admin/*`` that they must not. Such a
*second audience* is reported separately, as a note.

A change reports only the bypasses that are new. These are compared by request, so that renaming a
route or editing its other settings repeats nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import product
from typing import Final, NamedTuple

from kvstore.gateway.path_normalization import parts_of
from kvstore.gateway.reach.access import Access, Prober, is_within
from kvstore.gateway.reach.path_index import PathIndex
from kvstore.gateway.reach.samples import (
    Entrance,
    Sample,
    common_methods,
    common_paths,
    common_requests,
    entrances_of,
)
from kvstore.gateway.routing.matchers import folded
from kvstore.gateway.routing.policy import Rules
from kvstore.gateway.routing.routes import GatewayRoute

PAIRS_MAX: Final = 50_000
"""The maximum number of pairs of routes with a common path to compare for one service."""


class Bypass(NamedTuple):
    """A request that avoids the ``allow`` of the route ``protected``.

    Attributes:
        is_taken: Whether it matches the protected route too, but an open one takes precedence.
        originals: Otherwise, the protected route's requests that are forwarded like it.
    """

    protected: str
    sample: Sample
    access: Access
    is_taken: bool = False
    originals: tuple[Sample, ...] = ()


class BypassSearch:
    """Compares the routes of one table.

    Args:
        prober: The table.
        before: The table before a change, whose bypasses are omitted.
    """

    def __init__(self, prober: Prober, before: Prober | None = None) -> None:
        self._prober = prober
        self._before = before
        self._public: dict[str, dict[Rules | None, list[Entrance]]] = {}
        services = prober.table.services
        self._entrances = {name: entrances_of(services, it) for name, it in prober.routes.items()}

    def of_service(
        self, service: str, names: Collection[str]
    ) -> Iterator[tuple[str, list[Bypass] | None]]:
        """Yield each route to a service with its bypasses, or with None beyond ``PAIRS_MAX``.

        Only the pairs that include one of ``names`` are compared.
        """
        pairs = 0
        for route, others in self._candidates(service, names):
            pairs += len(others)
            if pairs > PAIRS_MAX:
                yield route.name, None
            else:
                rivals = (it for it in others if not self._is_second_audience(service, route, it))
                bypasses = (self._find(service, route, each) for each in rivals)
                yield route.name, list(filter(None, bypasses))

    def second_audiences(self, service: str, names: Collection[str]) -> list[Bypass]:
        """Return the calls by name to protected paths that ``of_service`` does not report."""
        routes = self._prober.table.routes
        calls = routes.for_calls.get(service)
        if calls is None:
            return []
        compared = [
            it for it in routes.by_service[service] if calls.name in names or it.name in names
        ]
        protected = _ProtectedRoutes(compared, self._entrances)
        bypasses = (
            self._find(service, calls, each, is_note=True)
            for each in protected.near(calls, self._entrances[calls.name][0])
            if self._is_second_audience(service, calls, each)
            or not self._find(service, calls, each)
        )
        return list(filter(None, bypasses))

    def unguarded(self, service: str) -> list[str]:
        """Return the routes that a new ``by_name`` route with another ``allow`` would bypass."""
        table = self._prober.table
        hosts = table.services.hosts_of(service)
        return [
            route.name
            for route in table.routes.by_service[service]
            if self._needs_guard(service, route) and not _guards_calls(route, hosts)
        ]

    def _needs_guard(self, service: str, protected: GatewayRoute) -> bool:
        """Return whether a route reserves some paths of a service for fewer callers than others.

        ``/admin/*`` does so beside a route for the whole site, or beside one with another
        ``allow``, and calls by name must then respect it too. If a service has only one audience
        for its routes, its ``by_name`` route states a second one.
        """
        own = self._entrances[protected.name][0]
        rules, audiences = protected.policy.rules, self._audiences(service)
        if rules is None or _is_whole(own):
            return False
        if any(each and not is_within(each, rules) for each in audiences):
            return True
        return any(_is_exception(own, each) for each in audiences.get(None, ()))

    def _audiences(self, service: str) -> Mapping[Rules | None, Sequence[Entrance]]:
        """Return the entrances of a service's public routes, by their ``allow``."""
        if service not in self._public:
            table = self._prober.table
            public = self._public[service] = {}
            for route in table.routes.by_service[service]:
                if route.is_public(table.services.suffix):
                    public.setdefault(route.policy.rules, []).extend(self._entrances[route.name])
        return self._public[service]

    def _candidates(
        self, service: str, names: Collection[str]
    ) -> Iterator[tuple[GatewayRoute, list[GatewayRoute]]]:
        """Yield each route that has a path in common with protected routes, and those routes."""
        routes = self._prober.table.routes.by_service[service]
        named = {each.name for each in routes if each.name in names}
        if not named:
            return
        everyone = _ProtectedRoutes(routes, self._entrances)
        only_named = _ProtectedRoutes([it for it in routes if it.name in named], self._entrances)
        for route in routes:
            protected = everyone if route.name in named else only_named
            if others := protected.near(route, self._entrances[route.name][0]):
                yield route, others

    def _find(
        self, service: str, route: GatewayRoute, protected: GatewayRoute, *, is_note: bool = False
    ) -> Bypass | None:
        """Return a request by which one route bypasses another, preferably a public one."""
        rules, internal = protected.policy.rules, None
        assert rules is not None, "the route is protected"
        for bypass in self._bypasses(service, route, protected):
            if not bypass.access.exceeds(rules):
                continue
            if self._before and _existed(
                self._before, service, bypass, protected, only_paths=is_note
            ):
                continue
            if bypass.is_taken or bypass.access.is_public:
                return bypass
            internal = internal or bypass
        return internal

    def _is_second_audience(
        self, service: str, route: GatewayRoute, protected: GatewayRoute
    ) -> bool:
        """Return whether a ``by_name`` route may admit other callers than a route on purpose."""
        if not (route.is_by_name and route.policy.rules) or self._needs_guard(service, protected):
            return False
        if self._before is None or route.name not in self._before.routes:
            return True
        # The author of a service's first rule for a path may not know of its calls by name.
        earlier = self._before.table.routes.by_service.get(service, ())
        return any(each.policy.rules and not each.is_by_name for each in earlier)

    def _bypasses(
        self, service: str, route: GatewayRoute, protected: GatewayRoute
    ) -> Iterator[Bypass]:
        yield from self._taken(route, protected)
        if not _share_instances(service, route, protected):
            return
        for own, theirs in product(self._entrances[route.name], self._entrances[protected.name]):
            if route.policy.rules and (_is_whole(theirs) or _is_exception(own, theirs)):
                continue
            for bypass in self._other_spellings(own, theirs, protected.name):
                if bypass.access.route == route.name:
                    yield bypass

    def _taken(self, route: GatewayRoute, protected: GatewayRoute) -> Iterator[Bypass]:
        if route.policy.rules or route.is_by_name:
            return
        # Any host can carry a call by path, so only calls by host show that by_name is overridden.
        conditions = self._entrances[protected.name][0].conditions
        for sample in common_requests(route.conditions, conditions, self._prober.depth):
            access = self._prober.access(sample)
            if access and access.route == route.name:
                yield Bypass(protected.name, sample, access, is_taken=True)

    def _other_spellings(self, own: Entrance, theirs: Entrance, protected: str) -> Iterator[Bypass]:
        """Yield the requests to ``own`` that are forwarded like one of the protected route."""
        prober = self._prober
        for path in common_paths(own.forwarded, theirs.forwarded, prober.depth):
            own_path, their_path = own.path_to(path), theirs.path_to(path)
            for method in common_methods(own.conditions, theirs.conditions):
                originals = tuple(theirs.requests(their_path, method))
                results = map(prober.access, originals)
                guarded = next((it for it in results if it and it.route == protected), None)
                if guarded is None:
                    continue
                for sample in own.requests(own_path, method):
                    access = prober.access(sample)
                    if access and _is_same_path(access.path, guarded.path):
                        yield Bypass(protected, sample, access, originals=originals)


class _ProtectedRoutes:
    """The protected ones among some routes, by path."""

    def __init__(
        self, routes: Sequence[GatewayRoute], entrances: Mapping[str, Sequence[Entrance]]
    ) -> None:
        self._routes = [each for each in routes if each.policy.rules]
        self._requested, self._whole, self._partial = PathIndex(), PathIndex(), PathIndex()
        for number, route in enumerate(self._routes):
            entrance = entrances[route.name][0]
            self._requested.add(entrance.conditions.path, number)
            (self._whole if _is_whole(entrance) else self._partial).add(entrance.forwarded, number)

    def near(self, route: GatewayRoute, entrance: Entrance) -> list[GatewayRoute]:
        """Return those that a route may bypass."""
        numbers = self._partial.overlapping(entrance.forwarded)
        if not route.policy.rules:
            numbers |= self._whole.overlapping(entrance.forwarded)
            numbers |= self._requested.overlapping(entrance.conditions.path)
        others = (self._routes[number] for number in sorted(numbers))
        return [each for each in others if _admits_others(route, each)]


def _existed(
    before: Prober, service: str, bypass: Bypass, protected: GatewayRoute, *, only_paths: bool
) -> bool:
    """Return whether the same request and callers already avoided an ``allow`` as strict.

    With ``only_paths``, a rule for the whole service does not count, because it got no note.
    """
    sample, new, rules = bypass.sample, bypass.access, protected.policy.rules
    assert rules is not None, "the route is protected"
    old = before.access(sample)
    if old is None or not old.route or service not in old.services:
        return False
    if any(map(new.exceeds, old.rules)) or (new.is_public and not old.is_public):
        return False
    if protected.is_by_name and not bypass.is_taken and before.table.routes.closing_route(service):
        # Admitting calls by name again protects nothing that was open.
        return _is_same_path(old.path, new.path)
    route = before.routes[old.route]
    if any(
        service in guarded.services
        and _is_same_path(old.path, guarded.path)
        and any(is_within(each, rules) and old.exceeds(each) for each in guarded.rules)
        and _share_instances(service, route, before.routes[guarded.route])
        and not (only_paths and _covers_service(before, guarded.route))
        for guarded in filter(None, map(before.access, bypass.originals))
    ):
        return True
    if old.rules or route.is_by_name:
        return False
    taken_from = (
        entrances_of(before.table.services, each)[0].conditions
        for each in before.table.routes.by_service[service]
        if each.policy.rules and is_within(each.policy.rules, rules)
    )
    head = sample.head
    return any(not each.failing(sample.host, sample.parts, head)[1] for each in taken_from)


def _covers_service(prober: Prober, name: str) -> bool:
    return _is_whole(entrances_of(prober.table.services, prober.routes[name])[0])


def _guards_calls(route: GatewayRoute, hosts: Sequence[bytes]) -> bool:
    """Return whether a route matches all the calls by name to the paths that it forwards."""
    conditions = route.conditions
    return not (route.rewrite or conditions.headers) and any(map(conditions.host_rank, hosts))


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
