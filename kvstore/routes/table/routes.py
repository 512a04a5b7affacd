"""Routes, and an index that finds the most specific route for a request."""

from collections.abc import Callable, Iterable, Sequence

import msgspec

from kvstore.routes.path_normalization import escaped
from kvstore.routes.table.addresses import Addresses
from kvstore.routes.table.cors import Preflight
from kvstore.routes.table.fixed_response import FixedResponse
from kvstore.routes.table.matchers import (
    PATH_PARTS_MAX,
    PERCENT,
    Conditions,
    Fields,
    PathPattern,
    folded,
)
from kvstore.routes.table.policy import Allow, Policy
from kvstore.shared.http.request_head import RequestHead


class RouteTarget(msgspec.Struct, frozen=True, gc=False):
    """A destination for a share of a route's requests.

    Attributes:
        version: The required instance version, or empty for any.
        weight: The share relative to the other targets.
        headers: If not empty, requests with all of these headers always go to this target.
    """

    service: str
    version: str = ""
    weight: int = 1
    headers: Fields = ()


def _filled(chunks: Sequence[bytes | int], parts: Sequence[bytes]) -> bytes:
    return b"".join([chunk if isinstance(chunk, bytes) else parts[chunk] for chunk in chunks])


class Rewrite(msgspec.Struct, frozen=True, gc=False):
    """A path rewrite template.

    Attributes:
        chunks: Literal bytes, or indexes of request path segments.
        rest_from: The index from which the remaining segments are appended, or None.
    """

    text: str
    chunks: tuple[bytes | int, ...]
    rest_from: int | None

    @property
    def pattern(self) -> PathPattern:
        """The paths that it produces."""
        segments = [chunk for chunk in self.chunks if chunk != b"/"]
        parts = tuple(each if isinstance(each, bytes) else None for each in segments)
        return PathPattern(self.text, parts, (), self.rest_from is not None)

    def path(self, path: bytes) -> bytes:
        """Return the rewritten path."""
        parts = path[1:].split(b"/")
        rewritten = _filled(self.chunks, parts)
        if self.rest_from is not None and len(parts) > self.rest_from:
            rewritten += b"/" + b"/".join(parts[self.rest_from :])
        return rewritten or b"/"

    def prefixes(self, path: bytes) -> tuple[bytes, bytes]:
        """Return the start of a path that the rewrite removes, and the start that replaces it.

        Both are empty for a template without ``*``, which cannot be reversed for other paths.
        """
        if self.rest_from is None:
            return b"", b""
        prefix = b"/".join(path.split(b"/")[: self.rest_from + 1])
        base = self.path(prefix or b"/").rstrip(b"/")
        return (prefix.removesuffix(base), b"") if prefix.endswith(base) else (prefix, base)


class GatewayRoute(msgspec.Struct, frozen=True, gc=False):
    """A parsed route document.

    Attributes:
        targets: The destinations. Only a route with ``respond`` may have none.
        sticky: ``address``, ``header:NAME`` or ``cookie:NAME``, to send requests with the same
            value to the same target and instance. If empty, both are chosen at random.
        policy: The settings for matching requests.
        keeps_slashes: Whether paths with ``%2F`` are forwarded. With None, the default, they are
            forwarded unless decoding would lead to a path that clients cannot otherwise reach.
        is_by_name: Whether it applies to the calls by name to its service, instead of to the
            requests that match its conditions.
        header_template: The lines of ``rewrite.headers`` that contain path parameters, as literal
            bytes and indexes of request path segments.
        admits_anyone: Whether it has ``allow: anyone``, which replaces rules but is not one.
        addresses: Its ``allow.addresses``, or None.
        respond: The response that it gives instead of forwarding, or None.
        has_targets: Whether it has ``targets``. With ``service``, it keeps an enclosing route's.
        has_map_urls: Whether it has the field ``map_urls``, which 0.14.0 cannot read.
    """

    name: str
    conditions: Conditions
    targets: tuple[RouteTarget, ...]
    sticky: str = ""
    rewrite: Rewrite | None = None
    policy: Policy = Policy()
    keeps_slashes: bool | None = None
    is_by_name: bool = False
    header_template: tuple[bytes | int, ...] = ()
    admits_anyone: bool = False
    addresses: Addresses | None = None
    respond: FixedResponse | None = None
    has_targets: bool = False
    has_map_urls: bool = False

    @property
    def has_allow(self) -> bool:
        """Whether it states who may call."""
        return self.names_callers or self.addresses is not None

    @property
    def names_callers(self) -> bool:
        """Whether its ``allow`` has more than addresses, and so replaces other rules."""
        return self.admits_anyone or self.policy.rules is not None

    @property
    def rules(self) -> tuple[Allow, ...]:
        """The rules that its ``allow`` makes."""
        return tuple(each for each in (self.policy.rules, self.addresses) if each is not None)

    def within(self, enclosing: GatewayRoute) -> GatewayRoute:
        """Return this route with the targets that an enclosing one has for its service.

        Stickiness comes with them, so that a client gets the same version on both routes.
        """
        targets = tuple(it for it in enclosing.targets if it.service == self.targets[0].service)
        return msgspec.structs.replace(
            self, targets=targets, sticky=self.sticky or enclosing.sticky
        )

    def rank(self, host: bytes) -> tuple[object, ...]:
        """Return a sort key among the routes that match a request. The lowest wins."""
        conditions = self.conditions
        specificity = conditions.host_rank(host), conditions.path.rank(), conditions.rest_rank()
        return self.is_by_name, *specificity, self.name

    @property
    def services(self) -> frozenset[str]:
        """The services of the targets."""
        return frozenset(target.service for target in self.targets)

    @property
    def used_services(self) -> frozenset[str]:
        """The services of the targets that can get requests."""
        return frozenset(each.service for each in self.targets if each.weight or each.headers)

    @property
    def headers_matched(self) -> frozenset[bytes]:
        """The client's headers that select the route or a target."""
        conditions = (self.conditions.headers, *(target.headers for target in self.targets))
        return frozenset(name for fields in conditions for name, _ in fields)

    @property
    def headers_read(self) -> frozenset[bytes]:
        """The client's headers that select the route, a target, an instance or a rate counter."""
        names = set(self.headers_matched)
        limit = self.policy.rate_limit
        for key in (self.sticky, limit.by if limit else ""):
            kind, _, header = key.partition(":")
            if kind == "header":
                names.add(header.encode())
        return frozenset(names)

    def path_headers(self, path: bytes) -> bytes:
        """Fill in ``header_template``. A normalized path is percent-encoded, so it is safe here."""
        return _filled(self.header_template, path[1:].split(b"/"))

    def is_public(self, suffix: str) -> bool:
        """Return whether the route can match on a public address."""
        hosts = self.conditions.hosts
        is_internal = bool(hosts) and all(self.is_internal_host(host, suffix) for host in hosts)
        return not (self.is_by_name or is_internal)

    def is_internal_host(self, host: bytes, suffix: str) -> bool:
        """Return whether the route matches this host as a name by which services call it."""
        if not self.conditions.hosts:
            return False
        name = host.decode("latin-1")
        if "." in name:
            return name.endswith(f".{suffix}")
        # The route may send calls to orders on to other services, such as orders-v2.
        return b"%b.%b" % (host, suffix.encode()) in self.conditions.hosts or any(
            target.service.lower() == name for target in self.targets
        )


class _PathNode:
    __slots__ = ("exact", "fixed", "named", "open")

    def __init__(self) -> None:
        self.fixed: dict[bytes, _PathNode] = {}
        self.named: _PathNode | None = None
        self.exact: list[GatewayRoute] = []
        self.open: list[GatewayRoute] = []

    def add(self, route: GatewayRoute, parts: Sequence[bytes | None]) -> None:
        node = self
        for part in parts:
            if part is None:
                node.named = node.named or _PathNode()
                node = node.named
            else:
                node = node.fixed.setdefault(part, _PathNode())
        (node.open if route.conditions.path.is_open else node.exact).append(route)

    def find(self, parts: Sequence[bytes], at: int, head: RequestHead) -> GatewayRoute | None:
        """Return the first matching route, starting at segment ``at``.

        Each node is visited at most once, so the cost is bounded by the number of routes.
        """
        if at < len(parts):
            node = self.fixed.get(parts[at])
            match = node.find(parts, at + 1, head) if node else None
            if match is None and self.named:
                match = self.named.find(parts, at + 1, head)
            if match is not None:
                return match
        else:
            for route in self.exact:
                if route.conditions.matches_rest(head):
                    return route
        for route in self.open:
            if route.conditions.matches_rest(head):
                return route
        return None


class Routes:
    """An index of all routes. When several match, the first difference decides.

    1. An exact host beats the longest matching wildcard, which beats no host.
    2. A literal path segment beats a parameter, which beats ``*``.
    3. More header conditions beat fewer.
    4. A method condition beats none.
    5. The name that sorts first wins.

    Args:
        routes: The routes.
        is_folded: Whether to index case-folded paths. A route with access rules then wins a tie.
    """

    __slots__ = (
        "_any",
        "_any_by_service",
        "_cors_by_header",
        "_folded",
        "_has_mixed_case",
        "_hosts",
        "_subsets",
        "_wild",
        "by_name",
        "by_service",
        "call_hosts",
        "call_parts",
        "closed",
        "for_calls",
        "has_hostless",
        "limited",
        "may_narrow",
        "service_hosts",
        "with_targets",
    )

    def __init__(self, routes: Iterable[GatewayRoute] = (), *, is_folded: bool = False) -> None:
        self.by_name = {route.name: route for route in routes}
        self._hosts: dict[bytes, _PathNode] = {}
        self._wild: dict[bytes, _PathNode] = {}
        self._any = _PathNode()
        self._any_by_service: dict[str, _PathNode] = {}
        """The routes of ``_any``, by the lowercase name of each of their services."""
        self.closed: dict[str, str] = {}
        """Services that have a route with access rules, mapped to that route's name."""
        self.for_calls: dict[str, GatewayRoute] = {}
        """The route for each service's calls by name, which ``find`` never returns."""
        self.by_service: dict[str, list[GatewayRoute]] = {}
        self._cors_by_header: list[GatewayRoute] = []
        """The routes that have both CORS settings and header conditions."""
        self._folded: Routes | None = None
        self._subsets: dict[object, Routes] = {}
        """The indexes of the routes that can enclose others, each built when it is first needed."""
        self.limited: dict[str, list[GatewayRoute]] = {}
        """The routes with addresses, by service."""
        self.with_targets: dict[str, list[GatewayRoute]] = {}
        """The routes with ``targets``, by each service that has a share of their requests."""
        self.has_hostless = False
        self._has_mixed_case = False

        def rank(route: GatewayRoute) -> tuple[object, ...]:
            return route.conditions.rest_rank(), is_folded and not route.policy.rules, route.name

        for route in sorted(self.by_name.values(), key=rank):
            for service in sorted(route.services):
                self.by_service.setdefault(service, []).append(route)
                if route.addresses:
                    self.limited.setdefault(service, []).append(route)
            if route.has_targets:
                for service in sorted({each.service for each in route.targets if each.weight}):
                    self.with_targets.setdefault(service, []).append(route)
            if route.rules:
                for target in route.targets:
                    self.closed.setdefault(target.service, route.name)
            if route.is_by_name:
                self.for_calls.setdefault(route.targets[0].service, route)
                continue
            path = route.conditions.path
            parts = path.folded_parts() if is_folded else path.parts
            # A non-ASCII letter such as U+017F can be another case of an ASCII letter.
            literals = b"/".join(filter(None, path.parts))
            self._has_mixed_case |= not _is_folded(literals)
            for host in route.conditions.hosts:
                if host.startswith(b"*"):
                    self._wild.setdefault(host[1:], _PathNode()).add(route, parts)
                else:
                    self._hosts.setdefault(host, _PathNode()).add(route, parts)
            if not route.conditions.hosts:
                self.has_hostless = True
                self._any.add(route, parts)
                for service in route.services:
                    self._any_by_service.setdefault(service.lower(), _PathNode()).add(route, parts)
            if route.conditions.headers and route.policy.cors:
                self._cors_by_header.append(route)
        self.may_narrow = frozenset(
            route.name
            for service in self.with_targets
            for route in self.by_service[service]
            if not (route.has_targets or route.is_by_name)
        )
        """The routes with ``service`` that may keep the ``targets`` of another route."""
        self.service_hosts = frozenset(name.lower().encode() for name in self.by_service)
        """The hosts of all services that routes lead to, without the suffix."""
        self.call_hosts = {name.lower().encode(): name for name in sorted(self.for_calls)}
        """The services of ``for_calls``, by their host without the suffix."""
        self.call_parts = {escaped(name): name for name in self.for_calls}
        """The same services, by first path segment."""

    def find(
        self, host: bytes, parts: Sequence[bytes], head: RequestHead, called: str = ""
    ) -> GatewayRoute | None:
        """Return the route that matches a request, or None.

        If the host names the service ``called``, a route without a host must lead to that service.
        """
        node = self._hosts.get(host)
        match = node.find(parts, 0, head) if node else None
        if match is None and self._wild:
            dot = host.find(b".", 1)
            while match is None and dot > 0:
                node = self._wild.get(host[dot:])
                match = node.find(parts, 0, head) if node else None
                dot = host.find(b".", dot + 1)
        if match is not None:
            return match
        node = self._any_by_service.get(called.lower()) if called else self._any
        return node.find(parts, 0, head) if node else None

    def subset(self, key: Callable[[GatewayRoute], bool]) -> Routes:
        """Return the index of the routes that have some property."""
        if key not in self._subsets:
            self._subsets[key] = Routes(filter(key, self.by_name.values()))
        return self._subsets[key]

    def targets_subset(self, service: str) -> Routes:
        """Return the index of the routes whose ``targets`` give a service a share."""
        if service not in self._subsets:
            self._subsets[service] = Routes(self.with_targets[service])
        return self._subsets[service]

    def closing_route(self, service: str) -> str:
        """Return the route that keeps a service from being called by name, or an empty string."""
        own = self.for_calls.get(service)
        return "" if own and own.has_allow else self.closed.get(service, "")

    def find_ignoring_case(
        self, host: bytes, parts: Sequence[bytes], head: RequestHead, called: str = ""
    ) -> GatewayRoute | None:
        """Return the best match for a server that ignores case, if it matches only that way."""
        if not self._has_mixed_case and _is_folded(b"/".join(parts)):
            return None
        if self._folded is None:
            self._folded = Routes(self.by_name.values(), is_folded=True)
        keys = [folded(part) for part in parts[: PATH_PARTS_MAX + 1]]
        route = self._folded.find(host, keys, head, called)
        return None if route is None or route.conditions.path.matches(parts) else route

    def announced(
        self, host: bytes, parts: Sequence[bytes], head: RequestHead, preflight: Preflight
    ) -> RequestHead:
        """Return the request that a preflight announces.

        A preflight has header names but no values, so assume those of a route that allows it.
        """
        names = frozenset(preflight.headers)
        for route in self._cors_by_header:
            conditions, cors = route.conditions, route.policy.cors
            assumed = tuple(field for field in conditions.headers if field[0] in names)
            announced = RequestHead(preflight.method, head.target, head.headers + assumed)
            is_match = not conditions.failing(host, parts, announced)[1]
            if is_match and cors and cors.allows(preflight.origin):
                return announced
        return RequestHead(preflight.method, head.target, head.headers)


def _is_folded(path: bytes) -> bool:
    return path == path.lower() and PERCENT not in path


class InvalidRoute(msgspec.Struct, frozen=True, gc=False):
    """The readable parts of an invalid route document.

    Attributes:
        words: All words in the document. Any of them may name a service that the route protects.
        scopes: The route's hosts paired with each of its paths; empty if neither is readable.
        is_host_known: False if the route may have been meant for a host that is not readable.
        is_path_known: False if a path is only partly readable, so the scopes are broader than it.
        protected: The forwarded paths that its ``allow`` may cover; empty if it mentions none.
        is_protected_known: False if those may be broader than the paths that were meant.
    """

    words: frozenset[str]
    scopes: tuple[Conditions, ...]
    is_host_known: bool
    is_path_known: bool
    protected: tuple[PathPattern, ...] = ()
    is_protected_known: bool = False

    def blocks(self, host: bytes, parts: Sequence[bytes], match: GatewayRoute | None) -> bool:
        """Return whether this route might take precedence over ``match`` for a request."""
        for scope in self.scopes:
            host_rank = scope.host_rank(host)
            if host_rank is None or not scope.path.matches_ignoring_case(parts):
                continue
            if match is None:
                return True
            match_rank = match.conditions.host_rank(host)
            assert match_rank is not None, "the route matches the request"
            if self.is_host_known and host_rank != match_rank:
                if host_rank < match_rank:
                    return True
            elif not self.is_path_known or scope.path.rank() <= match.conditions.path.rank():
                return True
        return False
