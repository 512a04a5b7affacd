"""The rules for the routes of a user who cannot write all routes."""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from kvstore.routes.ownership.writer import INTERNAL, Writer
from kvstore.routes.table.access import Scope
from kvstore.routes.table.matchers import Conditions, PathPattern
from kvstore.routes.table.routes import GatewayRoute, InvalidRoute
from kvstore.types.prefixes import ROUTES_TEXT
from kvstore.types.teams import team_of

_IP_ADDRESS: Final = re.compile(r"[\d.]+|\[.*\]")
_ASK_ROOT: Final = "choose another host, or ask root to set this route's host and path"


def unregistrable_targets(writer: Writer, route: GatewayRoute) -> list[str]:
    """Return the services that a route leads to, but that a user may not register."""
    return sorted(service for service in route.services if not writer.may_register(service))


class RouteOwnership:
    """The stored routes and services, which decide the routes that a user may write.

    Args:
        routes: The stored routes by name, at least those with a host or a service in common.
        services: The names of the services that have instances, or have had some.
    """

    def __init__(
        self, routes: Mapping[str, GatewayRoute | InvalidRoute], services: Iterable[str]
    ) -> None:
        self._routes = routes
        self._by_host: dict[bytes, list[str]] = {}
        """The names of the routes that have each host or wildcard."""
        self._hostless: list[tuple[str, PathPattern]] = []
        """The name and the path of each route that matches every host."""
        known = set(services)
        for name, route in routes.items():
            is_by_name = isinstance(route, GatewayRoute) and route.is_by_name
            for each in (route.conditions,) if isinstance(route, GatewayRoute) else route.scopes:
                for host in each.hosts:
                    self._by_host.setdefault(host, []).append(name)
                if not (each.hosts or is_by_name):
                    self._hostless.append((name, each.path))
            if isinstance(route, GatewayRoute):
                known |= route.services
        self._services: dict[str, list[str]] = {}
        """The services by their host."""
        for service in sorted(known):
            self._services.setdefault(service.lower(), []).append(service)

    def objection(self, writer: Writer, name: str, new: GatewayRoute | None) -> str:
        """Return why a user may not store a route, or delete it for None, or an empty string."""
        stored = self._routes.get(name)
        old = stored if isinstance(stored, GatewayRoute) else None
        if old and (others := unregistrable_targets(writer, old)):
            if old.rules:
                return (
                    f"it protects service {others[0]}, which this user may not register; ask root "
                    "to change it"
                )
            old = None
        if new is None:
            return ""
        if others := unregistrable_targets(writer, new):
            return (
                f"it leads to service {others[0]}, which this user may not register; name one of "
                f"your own services, or ask root for write permission on services/{others[0]}/"
            )
        for service in sorted(new.services):
            if problem := self.service_objection(writer, service):
                return problem
        if new.is_by_name:
            return ""
        kept = _kept_hosts(old, new)
        for host in new.conditions.hosts or (b"",):
            if host not in kept and (
                problem := self._host_problem(writer, name, host, new.conditions)
                or self._path_problem(writer, name, host, new.conditions.path)
            ):
                return problem
        return ""

    def service_objection(self, writer: Writer, service: str) -> str:
        """Return why a user may not register or route to a service, or an empty string."""
        return "" if service.lower() in self._services else writer.new_service_problem(service)

    def _host_problem(self, writer: Writer, route: str, host: bytes, new: Conditions) -> str:
        text = host.decode()
        if not host or host.startswith(b"*"):
            return (
                f"{text or 'a route without a host'} can match other teams' requests; use exact "
                "hosts or by_name: true, or ask root to set this route's host and path"
            )
        if self._may_call_others(writer, route, text):
            return (
                f"host {text} is reserved for calls to services that this user may not register; "
                f"{_ASK_ROOT}"
            )
        own: list[Conditions] = []
        others: list[tuple[bytes, GatewayRoute | InvalidRoute]] = []
        for pattern in _patterns(host):
            for other in self._by_host.get(pattern, ()):
                stored = self._routes[other]
                if not self._is_own(writer, route, other):
                    others += [(pattern, stored)] if other != route else []
                elif isinstance(stored, GatewayRoute) and _contains(stored.conditions, new):
                    own.append(stored.conditions)
        for pattern, stored in others:
            if not any(_takes_nothing(host, new, outer, stored) for outer in own):
                return (
                    f"another team's route uses host {pattern.decode()}; stay inside the paths of "
                    f"your own routes there, {_ASK_ROOT}"
                )
        return ""

    def _path_problem(self, writer: Writer, route: str, host: bytes, path: PathPattern) -> str:
        """Reject taking requests from another's route without a host, which any host beats.

        Methods and headers are not compared, because a CORS preflight has neither route's.
        """
        text = host.decode()
        if text.endswith(INTERNAL) and writer.may_register(text.removesuffix(INTERNAL)):
            return ""
        for other, served in self._hostless:
            if other != route and _overlap(path, served) and not self._is_own(writer, route, other):
                if self._is_served(host, path):
                    return ""
                return (
                    f"it would take requests for {text} from route {other}, which has no host and "
                    f"matches {served.text}; choose a path outside that, or ask root to create "
                    f"this route or to give route {other} its hosts"
                )
        return ""

    def _is_served(self, host: bytes, path: PathPattern) -> bool:
        """Return whether a stored route with exactly this host matches all requests for a path."""
        stored = (self._routes[name] for name in self._by_host.get(host, ()))
        conditions = (each.conditions for each in stored if isinstance(each, GatewayRoute))
        return any(it.path.contains(path) and not (it.methods or it.headers) for it in conditions)

    def _may_call_others(self, writer: Writer, route: str, host: str) -> bool:
        """Return whether callers reach another's service through a host, now or once it starts."""
        service = host.removesuffix(INTERNAL)
        if named := self._services.get(service):
            return not all(map(writer.may_register, named))
        # Calls by path, such as http://gateway/cart/, use a short name or an address.
        if _IP_ADDRESS.fullmatch(host):
            return True
        if writer.may_register(service):
            return False
        owner = team_of(service, [team.lower() for team in writer.teams])
        is_internal = service != host or "." not in host
        return is_internal or owner not in ("", writer.team_of(route).lower())

    def _is_own(self, writer: Writer, route: str, other: str) -> bool:
        """Return whether another route and its services are the user's, or its route's team's."""
        stored = self._routes[other]
        services = unregistrable_targets(writer, stored) if isinstance(stored, GatewayRoute) else []
        names = services if writer.may_write(ROUTES_TEXT + other) else [other, *services]
        return all(writer.is_same_team(route, name) for name in names)


def _kept_hosts(old: GatewayRoute | None, new: GatewayRoute) -> tuple[bytes, ...]:
    """Return the hosts on which a route matches the same requests as before. Empty is any host."""
    if old is None or old.is_by_name:
        return ()
    before, after = (
        (Scope.of_path(each.path, each.methods), each.headers)
        for each in (old.conditions, new.conditions)
    )
    return (old.conditions.hosts or (b"",)) if before == after else ()


def _contains(outer: Conditions, inner: Conditions) -> bool:
    """Return whether a route matches all requests of another, on a host that both have."""
    first, second = (Scope.of_path(each.path, each.methods) for each in (outer, inner))
    return first.contains(second) and set(outer.headers) <= set(inner.headers)


def _takes_nothing(
    host: bytes, new: Conditions, outer: Conditions, other: GatewayRoute | InvalidRoute
) -> bool:
    """Return whether a new route inside its team's ``outer`` one leaves another its requests."""
    if isinstance(other, InvalidRoute):
        return not any(_overlap(new.path, each.path) for each in other.scopes)
    new_rank, outer_rank, other_rank = (
        (each.host_rank(host), each.path.rank()) for each in (new, outer, other.conditions)
    )
    has_lost = outer_rank < other_rank
    return has_lost or other_rank < new_rank or not _overlap(new.path, other.conditions.path)


def _overlap(first: PathPattern, second: PathPattern) -> bool:
    """Return whether some path matches both patterns, on a server that ignores case."""
    shorter, longer = sorted((first, second), key=lambda each: len(each.parts))
    if len(shorter.parts) < len(longer.parts) and not shorter.is_open:
        return False
    pairs = zip(first.folded_parts(), second.folded_parts(), strict=False)
    return all(one is None or other is None or one == other for one, other in pairs)


def _patterns(host: bytes) -> Iterator[bytes]:
    """Yield a host, and each wildcard that matches it."""
    yield host
    while host := host.partition(b".")[2]:
        yield b"*." + host
