"""Sample requests, which stand for all the requests that two routes have in common.

A sample has ``*`` wherever both routes leave the host, a path segment or the method open. No route
can name ``*``, so a third route that takes the sample takes all such requests of that length.
"""

from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import product, zip_longest
from typing import Final, NamedTuple
from urllib.parse import quote_from_bytes

from msgspec.structs import replace

from kvstore.routes.path_normalization import SEGMENT_PUNCTUATION, escaped, parts_of
from kvstore.routes.services.catalog import KnownServices
from kvstore.routes.table.access import Scope
from kvstore.routes.table.matchers import Conditions, Fields, PathPattern, folded, shown
from kvstore.routes.table.routes import GatewayRoute, Rewrite
from kvstore.shared.http.request_head import RequestHead

ANY: Final = b"*"
_ANY_PATH: Final = PathPattern("/*", (), (), is_open=True)
_WITHOUT_PREFIX: Final = Rewrite("/*", (), rest_from=1)


class Sample(NamedTuple):
    """A request."""

    host: bytes
    parts: tuple[bytes, ...]
    method: bytes
    headers: Fields

    @property
    def head(self) -> RequestHead:
        """The request as a gateway receives it."""
        return RequestHead(self.method, _path(self.parts), ((b"host", self.host), *self.headers))

    def with_methods(self, methods: Sequence[bytes]) -> Iterator[Sample]:
        """Yield this sample and, unless it has a method, one for each of these."""
        yield self
        if self.method == ANY:
            yield from (self._replace(method=method) for method in methods)

    def __str__(self) -> str:
        method = "" if self.method == ANY else f"{shown(self.method)} "
        host = b"" if self.host == ANY else self.host
        fields = " and ".join(f"{shown(name)}: {shown(value)}" for name, value in self.headers)
        return method + shown(host + _path(self.parts)) + (f" with {fields}" if fields else "")


class Entrance:
    """A way to a service: the requests that meet some conditions, and their forwarded paths."""

    def __init__(self, conditions: Conditions, rewrite: Rewrite | None = None) -> None:
        self.conditions = conditions
        self._rewrite = rewrite

    @cached_property
    def _template(self) -> list[bytes | int]:
        """The forwarded segments: literals, or the indexes of the request's parameters."""
        parts = self.conditions.path.parts
        if self._rewrite is None:
            return [part or index for index, part in enumerate(parts)]
        # A normalized path has no angle brackets.
        markers = {b"<%d>" % index: index for index in range(len(parts))}
        marked = [part or marker for part, marker in zip(parts, markers, strict=True)]
        return [markers.get(part, part) for part in parts_of(self._rewrite.path(_path(marked)))]

    @cached_property
    def forwarded(self) -> PathPattern:
        """The pattern of the forwarded paths, case-folded because some servers ignore case."""
        parts = tuple(None if isinstance(it, int) else folded(it) for it in self._template)
        keeps_rest = self._rewrite is None or self._rewrite.rest_from is not None
        return PathPattern("", parts, (), self.conditions.path.is_open and keeps_rest)

    def path_to(self, forwarded: Sequence[bytes]) -> tuple[bytes, ...]:
        """Return the request path for segments that match ``self.forwarded``."""
        parts = [part or ANY for part in self.conditions.path.parts]
        for source, wanted in zip(self._template, forwarded, strict=False):
            if isinstance(source, int) and wanted != ANY:
                parts[source] = wanted
        if self.forwarded.is_open:
            parts += forwarded[len(self._template) :]
        return tuple(parts)

    def requests_in(self, scope: Scope, depth: int) -> Iterator[Sample]:
        """Yield the least specific requests that it forwards to a scope, on each of its hosts."""
        conditions = self.conditions
        methods = common_methods(conditions.methods, scope.methods)
        for path in common_paths(self.forwarded, scope.folded().path, depth):
            # A folded segment is decoded, and a request's is not.
            parts = self.path_to(
                [quote_from_bytes(part, SEGMENT_PUNCTUATION).encode() for part in path]
            )
            for host, method in product(conditions.hosts or (ANY,), methods):
                yield Sample(host, parts, method, conditions.headers)


def calls_by_name(services: KnownServices, service: str) -> list[Entrance]:
    """Return the calls to a service by host, and those by path."""
    prefix = PathPattern("", (escaped(service),), (), is_open=True)
    return [
        Entrance(Conditions(services.hosts_of(service)[::-1], _ANY_PATH)),
        Entrance(Conditions((ANY,), prefix), _WITHOUT_PREFIX),
    ]


def entrances_of(services: KnownServices, route: GatewayRoute) -> list[Entrance]:
    """Return the ways to call a route."""
    if route.is_by_name:
        return calls_by_name(services, route.targets[0].service)
    conditions = [route.conditions]
    if not route.conditions.hosts:
        # On its services' own hosts, it does not compete with the routes to other services.
        hosts = tuple(*services.hosts_of(name) for name in sorted(route.services))
        conditions.append(replace(route.conditions, hosts=hosts))
    return [Entrance(each, route.rewrite) for each in conditions]


def common_requests(first: Conditions, second: Conditions, depth: int) -> Iterator[Sample]:
    """Yield the least specific requests that meet both conditions, as for ``common_paths``."""
    paths = common_paths(first.path, second.path, depth)
    if not paths:
        return
    hosts = [
        host
        for host in dict.fromkeys(first.hosts + second.hosts or (ANY,))
        if first.host_rank(host) and second.host_rank(host)
    ]
    headers = tuple(dict.fromkeys(first.headers + second.headers))
    for parts, host, method in product(paths, hosts, common_methods(first.methods, second.methods)):
        yield Sample(host, parts, method, headers)


def common_paths(first: PathPattern, second: PathPattern, depth: int) -> list[tuple[bytes, ...]]:
    """Return the paths that match both patterns, with up to ``depth`` further segments."""
    for left, right in zip(first.parts, second.parts, strict=False):
        if left != right and left and right:
            return []
    parts = tuple(left or right or ANY for left, right in zip_longest(first.parts, second.parts))
    if first.is_open and second.is_open:
        # Messages quote the first sample, and /admin/* is clearer than /admin.
        return [parts + (ANY,) * extra for extra in (*range(1, depth + 1), 0)]
    return [parts] if first.matches(parts) and second.matches(parts) else []


def common_methods(first: frozenset[bytes], second: frozenset[bytes]) -> list[bytes]:
    """Return the methods that two conditions accept. An empty one accepts all."""
    return sorted(first & second) if first and second else sorted(first | second) or [ANY]


def _path(parts: Sequence[bytes]) -> bytes:
    return b"/" + b"/".join(parts)
