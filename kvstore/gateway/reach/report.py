"""The report about a change to the routes: who gains or loses access, and which calls move.

An effect that a changed route states, such as its own ``allow`` or ``service``, belongs to that
route's line of the *plan*. An effect that arises only together with other routes, or with calls by
name, is a *warning*. A route with ``allow`` is *protected*, and any other is *open*.

A warning is *new*: the change causes what it describes. It is *true*: the router confirms its
example. It can be *resolved*: following its advice removes it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Final, NamedTuple

from kvstore.gateway.reach.access import Access, Prober
from kvstore.gateway.reach.bypasses import BypassSearch
from kvstore.gateway.reach.conflicts import (
    Conflict,
    bypassing_routes,
    second_audience_notes,
    unused_routes,
)
from kvstore.gateway.reach.differences import FUTURE_SERVICE, Difference, compare
from kvstore.gateway.reach.samples import ANY
from kvstore.gateway.routing.routes import GatewayRoute
from kvstore.gateway.routing.table import RoutingTable
from kvstore.util.quoting import counted, noun_with_names

EFFECTS_MAX: Final = 3
"""The maximum number of effects in one line of the plan."""
CONFLICTS_MAX: Final = 20
"""The maximum number of warnings about each kind of conflict, so that they hide no others."""
_HOST_ADVICE: Final = "give the route its own host unless that is intended"


class _SideEffect(NamedTuple):
    """A warning. Of those with the same ``subject``, only the first is shown."""

    subject: str
    detail: str


class ReachReport:
    """The effects of one change.

    Args:
        table: The routes before the change.
        changes: The new routes by name, or None for a deleted one.
        registered: The services that have instances, or None if they are not known.
    """

    def __init__(
        self,
        table: RoutingTable,
        changes: Mapping[str, GatewayRoute | None],
        registered: Collection[str] | None = None,
    ) -> None:
        routes = [*table.routes.by_name.values(), *filter(None, changes.values())]
        services = {FUTURE_SERVICE, *(registered or ())}.union(*(it.services for it in routes))
        self._changes = changes
        self._registered = registered
        self._advice: dict[str, str] = {}
        self._before = Prober(table, services)
        self._after = Prober(table.with_routes(changes), services)
        self.differences, self._is_complete = compare(self._before, self._after, changes)

    def plan(self) -> list[str]:
        """Return one line for each route whose change has an intended effect on access."""
        effects: dict[str, dict[object, list[Difference]]] = {name: {} for name in self._changes}
        for difference in self.differences:
            if self._side_effect(difference) is None:
                effects[difference.cause].setdefault(_kind(difference), []).append(difference)
        public = {it for route in self._before.routes.values() for it in self._published(route)}
        lines = []
        for name, route in self._changes.items():
            clauses = [_effect(_example(similar)) for similar in effects[name].values()]
            if len(clauses) > EFFECTS_MAX:
                omitted = counted(len(clauses) - EFFECTS_MAX, "more such effect")
                clauses[EFFECTS_MAX:] = [f"has {omitted}"]
            if route and (published := self._published(route) - public):
                callers = "the consumers that it allows" if route.policy.rules else "any client"
                clauses += [
                    f"makes service {service} public: {callers} can reach it on --listen-public"
                    for service in sorted(published)
                ]
                clauses[-1] += "; for calls between services only, use by_name: true"
            if clauses:
                lines.append(f"{self._subject(name)} {'; it '.join(clauses)}")
        return lines

    def notes(self) -> list[str]:
        """Return the new calls by name to protected paths that may be intended."""
        return list(second_audience_notes(self._after, self._involved, self._before))

    def warnings(self, written: Collection[str] = ()) -> list[str]:
        """Return the side effects, and the ``written`` routes that stop applying."""
        side_effects: dict[str, str] = {}
        for difference in self.differences:
            if effect := self._side_effect(difference):
                side_effects.setdefault(*effect)
        warnings = [
            *self.exposures(),
            *conflict_messages(
                unused_routes(self._after, written, self._before), "can never apply"
            ),
            *conflict_messages(
                bypassing_routes(self._after, self._involved, self._before), "may bypass an allow"
            ),
            *(f"{subject}: {detail}" for subject, detail in side_effects.items()),
        ]
        if not self._is_complete:
            warnings.insert(
                0, "too many routes overlap to check all requests; apply smaller batches"
            )
        return warnings

    @cached_property
    def _involved(self) -> set[str]:
        """The routes whose conditions, rules or requests change."""
        involved = {
            name
            for name, route in self._changes.items()
            if _routing(route) != _routing(self._before.routes.get(name))
        }
        for difference in self.differences:
            involved.update(it.route for it in (difference.old, difference.new) if it)
        return involved

    def exposures(self) -> list[str]:
        """Return the warnings about the services that lose the protection of a changed route."""
        return list(dict.fromkeys(self._exposures()))

    def _exposures(self) -> Iterator[str]:
        for name, route in self._changes.items():
            invalid, previous = self._before.table.invalid.get(name), self._before.routes.get(name)
            if invalid and "allow" in invalid.words and not (route and route.policy.rules):
                yield (
                    f"route {name} is invalid but has allow; {'changing' if route else 'deleting'} "
                    "it may let any client call its service"
                )
            if previous and previous.policy.rules:
                for service in sorted(previous.services - self._after.table.routes.closed.keys()):
                    yield self._exposure(
                        name, service, "call it by name, except on --listen-public"
                    )
        for _, _, old, new in self.differences:
            if old and new and old.route in self._changes and old.rules and not new.rules:
                route = self._after.routes.get(new.route)
                if route and not route.is_by_name:
                    way = f"reach it through route {new.route}, which has no allow"
                    for service in sorted(self._before.routes[old.route].services & route.services):
                        yield self._exposure(old.route, service, way)

    def _exposure(self, name: str, service: str, way: str) -> str:
        return f"{self._subject(name)} exposes service {service}: any client can then {way}"

    def _side_effect(self, difference: Difference) -> _SideEffect | None:
        cause, sample, old, new = difference
        subject = self._subject(cause)
        if old is None:
            return None
        if new is None:
            return None if old.route in self._changes else self._rejection(difference, old)
        if old.route == new.route:
            return None
        if old.services != new.services:
            return self._diversion(difference, old, new)
        if new.route not in self._changes and new.rules and any(map(new.exceeds, old.rules)):
            detail = f"{new.callers} can then reach {new.destination} through {sample}"
            return _SideEffect(f"{subject} leaves requests to route {new.route}", detail)
        if any(map(old.exceeds, new.rules)) and self._overrides(old, new):
            detail = f"only {new.callers} can then reach {new.destination} through {sample}"
            return _SideEffect(f"{subject} takes requests from route {old.route}", detail)
        return None

    def _rejection(self, difference: Difference, old: Access) -> _SideEffect | None:
        subject, service = self._subject(difference.cause), min(old.services)
        detail = f"{old.callers} loses access to {old.destination} through {difference.sample}"
        if not _is_call(self._before, old):
            return _SideEffect(f"{subject} blocks requests of route {old.route}", detail)
        if self._registered is not None and service not in self._registered:
            return None
        if self._after.table.routes.closing_route(service):
            detail += f"; to admit callers, {self._by_name_advice(service)}"
        return _SideEffect(f"{subject} blocks calls by name to service {service}", detail)

    def _by_name_advice(self, service: str) -> str:
        """Describe the routes that admit calls by name without bypassing an ``allow``."""
        if service not in self._advice:
            table = self._after.table
            advice = "add a route with by_name: true and its own allow"
            if own := table.routes.for_calls.get(service):
                advice = f"add allow to route {own.name}"
            if unguarded := self._search.unguarded(service):
                host = f"{service}.{table.services.suffix}"
                routes = noun_with_names("route", unguarded)
                advice += f", and protect the paths of {routes} on host {host} too"
            self._advice[service] = advice
        return self._advice[service]

    @cached_property
    def _search(self) -> BypassSearch:
        return BypassSearch(self._after)

    def _diversion(self, difference: Difference, old: Access, new: Access) -> _SideEffect | None:
        """Return the warning about a request that changes its service, unless that is intended."""
        if _is_call(self._after, new):
            return None
        subject, sample = self._subject(difference.cause), difference.sample
        detail = f"{sample} then goes to {new.destination}, not to {old.destination}"
        if old.route not in ("", difference.cause):
            detail += f" by route {old.route}"
        if new.route not in self._changes:
            return _SideEffect(f"{subject} leaves requests to route {new.route}", detail)
        conditions = self._after.routes[new.route].conditions
        if _is_call(self._before, old):
            is_harmless = self._registered is not None and FUTURE_SERVICE in old.services
            is_by_host = self._before.table.called(sample.host, ())[1]
            is_stated = sample.host in conditions.hosts if is_by_host else bool(conditions.hosts)
            if is_harmless or is_stated:
                return None
            detail += f"; {_HOST_ADVICE}"
            return _SideEffect(f"{subject} takes calls by name to other services", detail)
        if self._overrides(old, new):
            return _SideEffect(f"{subject} takes requests from route {old.route}", detail)
        return None

    def _overrides(self, old: Access, new: Access) -> bool:
        """Return whether a changed route wins by its host over one with a more specific path.

        The reverse, a route for a part of another's paths, is the usual way to split a site.
        """
        if not old.route or old.route in self._changes or new.route not in self._changes:
            return False
        loser, winner = self._before.routes[old.route], self._after.routes[new.route]
        return winner.conditions.path.rank() > loser.conditions.path.rank()

    def _subject(self, name: str) -> str:
        if self._changes[name] is None:
            return f"deleting route {name}"
        return f"changing route {name}" if name in self._before.routes else f"route {name}"

    def _published(self, route: GatewayRoute) -> frozenset[str]:
        is_public = route.is_public(self._before.table.services.suffix)
        return route.used_services if is_public else frozenset()


def deletion_warnings(table: RoutingTable, names: Collection[str]) -> list[str]:
    """Describe each way to reach a protected service without credentials once routes are gone."""
    return ReachReport(table, dict.fromkeys(names)).exposures()


def diversion_warnings(table: RoutingTable, route: GatewayRoute, host: bytes) -> list[str]:
    """Warn if a request that matches a route is a call to another service."""
    service, is_by_host = table.called(host, ())
    if not is_by_host or service in route.services or host in route.conditions.hosts:
        return []
    return [f"route {route.name} takes this call by name to service {service}; {_HOST_ADVICE}"]


def _routing(route: GatewayRoute | None) -> object:
    """Return the fields of a route that decide who reaches what."""
    if route is None:
        return None
    return route.conditions, route.is_by_name, route.targets, route.rewrite, route.policy.rules


def conflict_messages(conflicts: Iterable[Conflict], problem: str) -> list[str]:
    """Return the first warnings in full, and one that names the remaining routes."""
    conflicts = list(conflicts)
    messages = [each.message for each in conflicts[:CONFLICTS_MAX]]
    if rest := list(dict.fromkeys(each.route for each in conflicts[CONFLICTS_MAX:])):
        routes = noun_with_names("route", rest)
        messages.append(f"likewise, {routes} {problem}; 'kvstore gateway explain' has the details")
    return messages


def _is_call(prober: Prober, access: Access) -> bool:
    """Return whether a request reaches its service by name."""
    return not access.route or prober.routes[access.route].is_by_name


def _kind(difference: Difference) -> object:
    """Return a key that is equal for the differences that one example can stand for."""
    _, _, old, new = difference
    if old and new and (old.services, old.rules) == (new.services, new.rules):
        # Opening or closing a path on public addresses is one effect, whoever had it internally.
        if new.is_public and not old.is_public:
            old = None
        elif old.is_public and not new.is_public:
            new = None
    return tuple(it and (it.services, it.rules, it.is_public) for it in (old, new))


def _example(similar: Sequence[Difference]) -> Difference:
    """Return the first difference with all of its methods, since GET alone reads as read-only."""
    first = similar[0]
    methods = {
        each.sample.method
        for each in similar
        if each.sample._replace(method=first.sample.method) == first.sample
    }
    method = ANY if ANY in methods else b",".join(sorted(methods))
    return first._replace(sample=first.sample._replace(method=method))


def _effect(difference: Difference) -> str:
    """Describe a difference, to follow the name of its route."""
    _, sample, old, new = difference
    if new is None:
        assert old is not None, "the two differ"
        return f"no longer lets {old.callers} reach {old.destination} through {sample}"
    if FUTURE_SERVICE in new.services:
        return "no longer takes calls by name to other services"
    if old and FUTURE_SERVICE in old.services:
        return "will take matching calls by name to any other service that registers"
    effect = f"lets {new.callers} reach {new.destination} through {sample}"
    if old is None:
        return effect
    pairs = (old.callers, new.callers), (old.destination, new.destination)
    previous = ", ".join(before for before, after in pairs if before != after)
    return f"{effect} (before: {previous or 'others'})"
