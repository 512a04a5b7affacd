"""All stored routes, indexed so that a check or an explanation builds a table of only a few.

A route affects a request only if it can match it, or leads to the same service. The table for a
change therefore has the routes of three rings, each of which may have more routes than it needs:

1. The routes whose requests the checks sample: the changed ones, the others to their services, and
   those that a changed one may shadow.
2. The routes that can match those requests, or whose service such a request names.
3. The other routes to the services of both, whose rules those requests inherit.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple
from urllib.parse import unquote

from kvstore.errors import ConfigError
from kvstore.routes.parsing.invalid_routes import scan_route
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.path_normalization import escaped
from kvstore.routes.table.matchers import Conditions, folded
from kvstore.routes.table.routes import GatewayRoute, InvalidRoute
from kvstore.types.prefixes import ROUTES

STEM_PARTS_MAX: Final = 8
"""Paths that begin with this many equal segments count as overlapping."""

_NO_HOST: Final = b""
_SUFFIX: Final = b".internal"
_NONE: Final = frozenset[str]()

type _Stem = tuple[bytes, ...]
"""The case-folded literal segments with which a path begins."""
type _Requests = tuple[bytes, _Stem]
"""A host, a wildcard or ``_NO_HOST``, and a stem."""
type _Bucket = bytes | str | tuple[_Stem, bool]
"""A host, a lowercase service name, or a stem and whether longer stems count too."""


class StoredRoute(NamedTuple):
    """A document and its parsed form."""

    value: bytes
    route: GatewayRoute | InvalidRoute


def route_name(key: bytes) -> str:
    """Return the name of the route that a key holds."""
    return key.removeprefix(ROUTES).decode(errors="replace")


def stored_route(key: bytes, value: bytes) -> StoredRoute:
    """Parse a document, or scan it if it is invalid."""
    try:
        return StoredRoute(value, read_route(route_name(key), value))
    except ConfigError:
        return StoredRoute(value, scan_route(value))


class RouteIndex:
    """An immutable set of routes. ``RouteIndex()`` is empty.

    Attributes:
        stored: All documents, by key.
        routes: The valid routes, by name.
        invalid: The others, by key.
    """

    def __init__(self) -> None:
        self.stored: dict[bytes, StoredRoute] = {}
        self.routes: dict[str, GatewayRoute] = {}
        self.invalid: dict[bytes, InvalidRoute] = {}
        self._buckets: dict[_Bucket, frozenset[str]] = {}
        """The names of the valid routes."""

    def changed(self, changes: Mapping[bytes, StoredRoute | None]) -> RouteIndex:
        """Return a new index with some documents replaced; None deletes one."""
        if not changes:
            return self
        index = RouteIndex()
        index.stored, index.routes = self.stored.copy(), self.routes.copy()
        index.invalid, index._buckets = self.invalid.copy(), self._buckets.copy()
        touched: dict[_Bucket, set[str]] = {}

        def buckets_of(route: GatewayRoute) -> Iterator[set[str]]:
            for bucket in _buckets_of(route):
                if bucket not in touched:
                    touched[bucket] = set(index._buckets.pop(bucket, ()))
                yield touched[bucket]

        for key, new in changes.items():
            index.stored.pop(key, None)
            index.invalid.pop(key, None)
            if old := index.routes.pop(route_name(key), None):
                for names in buckets_of(old):
                    names.discard(old.name)
            if new is None:
                continue
            index.stored[key] = new
            if isinstance(new.route, InvalidRoute):
                index.invalid[key] = new.route
                continue
            index.routes[new.route.name] = new.route
            for names in buckets_of(new.route):
                names.add(new.route.name)
        # A route's thousands of hosts share one set.
        shared: dict[frozenset[str], frozenset[str]] = {}
        for bucket, names in touched.items():
            if frozen := frozenset(names):
                index._buckets[bucket] = shared.setdefault(frozen, frozen)
        return index

    def select(self, names: Iterable[str]) -> dict[str, GatewayRoute]:
        """Return some valid routes, sorted by name."""
        return {name: self.routes[name] for name in sorted(names)}

    def of_services(self, services: Iterable[str]) -> set[str]:
        """Return the routes to some services, or to ones whose names differ only in case."""
        return {*self._buckets.get(name, ()) for name in {each.lower() for each in services}}

    def on_hosts(self, hosts: Iterable[bytes]) -> set[str]:
        """Return the routes that match one of some hosts, including those without a host."""
        patterns = {*_patterns(host) for host in hosts}
        return {*self._buckets.get(pattern, ()) for pattern in patterns}

    def for_request(self, host: bytes, paths: Iterable[Sequence[bytes]]) -> set[str]:
        """Return the routes that decide a request, given the segments of each of its spellings."""
        return self._deciding({(host, _stem(parts)) for parts in paths}, has_longer=False)

    def related(self, changed: Collection[GatewayRoute], services: Iterable[str] = ()) -> set[str]:
        """Return the routes that the checks of some routes, and of further services, depend on."""
        services = {*services, *(name for route in changed for name in route.services)}
        sampled = self.of_services(services)
        for host, stem in {*_requests_of(route) for route in changed}:
            sampled |= self._intersection(host, [(stem, True)])
        requests = {*_requests_of(it) for it in (*changed, *map(self.routes.__getitem__, sampled))}
        requests |= {*_calls_to(service) for service in services}
        return sampled | self._deciding(requests, has_longer=True)

    def _deciding(self, requests: set[_Requests], *, has_longer: bool) -> set[str]:
        names: set[str] = set()
        called: set[str] = set()
        for host, stem in requests:
            stems = [(stem[:length], False) for length in range(len(stem))]
            names |= self._intersection(host, [*stems, (stem, has_longer)])
            called.add(host.removesuffix(_SUFFIX).decode("latin-1"))
            called.update(unquote(part.decode(errors="replace")) for part in stem[:1])
        names |= self.of_services(called)
        return names | self.of_services({*self.routes[name].services for name in names})

    def _intersection(self, host: bytes, stems: list[tuple[_Stem, bool]]) -> set[str]:
        buckets = self._buckets
        on_host = [buckets[each] for each in _patterns(host) if each in buckets]
        return {*(names & buckets.get(stem, _NONE)) for names in on_host for stem in stems}


def _buckets_of(route: GatewayRoute) -> Iterator[_Bucket]:
    yield from (service.lower() for service in route.services)
    if not route.is_by_name:
        yield from route.conditions.hosts or (_NO_HOST,)
        stem = _stem(route.conditions.path.parts)
        yield stem, False
        yield from ((stem[:length], True) for length in range(len(stem) + 1))


def _requests_of(route: GatewayRoute) -> Iterator[_Requests]:
    """Yield the requests that stand for a route in samples (``reach/samples.py``)."""
    if route.is_by_name:
        yield from _calls_to(route.targets[0].service)
        return
    conditions: Conditions = route.conditions
    hosts = conditions.hosts or (_NO_HOST, *(it for name in route.services for it in _hosts(name)))
    stem = _stem(conditions.path.parts)
    yield from ((host, stem) for host in hosts)


def _calls_to(service: str) -> Iterator[_Requests]:
    yield from ((host, ()) for host in _hosts(service))
    yield _NO_HOST, _stem([escaped(service)])


def _hosts(service: str) -> tuple[bytes, bytes]:
    host = service.lower().encode()
    return host, host + _SUFFIX


def _stem(parts: Sequence[bytes | None]) -> _Stem:
    stem = []
    for part in parts[:STEM_PARTS_MAX]:
        if part is None:
            break
        stem.append(folded(part))
    return tuple(stem)


def _patterns(host: bytes) -> Iterator[bytes]:
    """Yield the values of ``host`` with which a route matches a host."""
    yield _NO_HOST
    if host:
        yield host
    while host := host.partition(b".")[2]:
        yield b"*." + host
