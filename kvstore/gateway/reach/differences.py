"""The sample requests that two routing tables treat differently.

A request can only change if it matches a changed route, or calls that route's service by name. It
also matches the route that has it on the other side of the change, so pairs of routes suffice.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from kvstore.gateway.path_normalization import escaped
from kvstore.gateway.reach.access import Access, Prober
from kvstore.gateway.reach.samples import ANY, Sample, calls_by_name, common_requests
from kvstore.gateway.routing.matchers import Conditions
from kvstore.gateway.routing.routes import GatewayRoute

SAMPLES_MAX: Final = 50_000
"""The maximum number of requests to compare for one change."""
BYSTANDERS_MAX: Final = 5
"""A route without a host treats all other services alike, so this many stand for the rest."""
FUTURE_SERVICE: Final = "any-service"
"""Stands for the services that are not known, or register later."""


class Difference(NamedTuple):
    """A request's access before and after a change; None if the gateway rejects it.

    Attributes:
        cause: The name of the changed route that is responsible.
    """

    cause: str
    sample: Sample
    old: Access | None
    new: Access | None


def compare(before: Prober, after: Prober, names: Collection[str]) -> tuple[list[Difference], bool]:
    """Return the differences that the changed routes cause, and whether the list is complete."""
    samples = _samples(before, after, names)
    differences: dict[Sample, Difference] = {}
    for name, sample in islice(samples, SAMPLES_MAX):
        old, new = before.access(sample), after.access(sample)
        is_same = old._replace(route=new.route) == new if old and new else old is new
        if not is_same and sample not in differences:
            cause = next((it.route for it in (new, old) if it and it.route in names), name)
            differences[sample] = Difference(cause, sample, old, new)
    return list(differences.values()), next(samples, None) is None


def _samples(before: Prober, after: Prober, names: Collection[str]) -> Iterator[tuple[str, Sample]]:
    depth, catalog = max(before.depth, after.depth), after.table.services
    changed = [it.routes[name] for name in names for it in (after, before) if name in it.routes]
    # Only a protected route affects requests that it does not match, so it must get their blame.
    changed.sort(key=lambda route: not route.policy.rules)
    index = _HostIndex([*changed, *(it for it in after.routes.values() if it.name not in names)])

    def is_shielded(service: str) -> bool:
        is_closed = bool(before.table.routes.closing_route(service))
        return is_closed or index.has(catalog.hosts_of(service)[1])

    services = sorted(sorted(catalog.by_name.keys() - {FUTURE_SERVICE}), key=is_shielded)
    bystanders = [
        entrance.conditions
        for service in (*services[:BYSTANDERS_MAX], FUTURE_SERVICE)
        for entrance in calls_by_name(catalog, service)
    ]

    def overlaps(route: GatewayRoute) -> Iterator[Sample]:
        own = route.conditions
        calls = [
            it.conditions for name in sorted(route.services) for it in calls_by_name(catalog, name)
        ]
        if not route.is_by_name:
            for other in (own, *index.near(own), *calls, *bystanders):
                yield from common_requests(own, other, depth)
        for call in calls:
            yield from common_requests(call, call, depth)

    for route in changed:
        guarded = {
            host: escaped(service)
            for service in route.services
            if service in after.table.routes.for_calls
            for host in catalog.hosts_of(service)
        }
        for sample in overlaps(route):
            yield route.name, sample
            if prefix := guarded.get(sample.host):
                # The rules for a service's hosts also guard its calls by path.
                yield route.name, sample._replace(host=ANY, parts=(prefix, *sample.parts))


class _HostIndex:
    """The conditions of routes, by host."""

    def __init__(self, routes: Sequence[GatewayRoute]) -> None:
        self._all = list(dict.fromkeys(it.conditions for it in routes if not it.is_by_name))
        self._broad = [each for each in self._all if _is_broad(each)]
        self._by_host: dict[bytes, list[Conditions]] = {}
        for conditions in self._all:
            for host in conditions.hosts:
                self._by_host.setdefault(host, []).append(conditions)

    def has(self, host: bytes) -> bool:
        """Return whether a route names a host."""
        return host in self._by_host

    def near(self, conditions: Conditions) -> list[Conditions]:
        """Return the conditions that may have a host in common with these."""
        if _is_broad(conditions):
            return self._all
        return [each for host in conditions.hosts for each in self._by_host[host]] + self._broad


def _is_broad(conditions: Conditions) -> bool:
    return not conditions.hosts or any(host.startswith(ANY) for host in conditions.hosts)
