"""Access rules: a route's ``allow`` protects what it forwards to, however a request arrives.

A route with ``allow`` is a *rule* for its *scope*, which is its forwarded paths and its methods, on
every version of its services. Hosts and headers play no part. A request *inherits* each rule that
covers it, unless its route's own ``allow`` replaces that rule. For example, with one service::

    admin    orders.test/admin/*        -> /admin/*        admins
    www      www.test/orders/*          -> /*              inherits admin's rule below /admin
    status   orders.test/admin/status   -> /admin/status   monitoring, which replaces admin's rule

A route without ``allow`` may take a request from an *enclosing* route that has one, as a route that
only sets a timeout does. The request then needs what it would need on the enclosing route, even
if that is nothing. If a rewrite puts it outside the enclosing route's scope, that route's ``allow``
replaces nothing, and holds in addition to the rules that cover the request.

``addresses`` are a rule of their own, which holds in addition to all others. They replace no rule,
and only ``allow: anyone``, on the request's route or on an enclosing one, replaces them.

Adding a route therefore opens nothing, except through its own ``allow``.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec

from kvstore.routes.path_normalization import parts_of, slash_spellings, with_slashes
from kvstore.routes.table.matchers import PERCENT, PathPattern, folded
from kvstore.routes.table.policy import Allow, Rules
from kvstore.routes.table.routes import GatewayRoute, InvalidRoute, Routes

NOBODY: Final = Rules()
"""The ``allow`` of an invalid route."""


class Scope(msgspec.Struct, frozen=True, gc=False):
    """The requests that a route forwards, as its service sees them.

    Attributes:
        path: The forwarded paths. It has no text or names, so that equal scopes compare equal.
        methods: The methods, or empty for all.
    """

    path: PathPattern
    methods: frozenset[bytes] = frozenset()

    @classmethod
    def of(cls, route: GatewayRoute) -> Scope:
        """Return a route's scope."""
        path = route.rewrite.pattern if route.rewrite else route.conditions.path
        return cls.of_path(path, route.conditions.methods)

    @classmethod
    def of_path(cls, path: PathPattern, methods: frozenset[bytes] = frozenset()) -> Scope:
        """Return the scope of some paths."""
        return cls(PathPattern("", path.parts, (), path.is_open), methods)

    def folded(self) -> Scope:
        """Return the scope for a server that ignores case."""
        return Scope(PathPattern("", self.path.folded_parts(), (), self.path.is_open), self.methods)

    def covers(self, parts: Sequence[bytes], method: bytes) -> bool:
        """Return whether it includes a forwarded request, ignoring case."""
        has_method = not self.methods or method in self.methods
        return has_method and self.path.matches_ignoring_case(parts)

    def contains(self, other: Scope) -> bool:
        """Return whether it includes all requests of another scope."""
        has_methods = not self.methods or (bool(other.methods) and other.methods <= self.methods)
        return has_methods and self.path.contains(other.path)

    def replaces(self, other: Scope) -> bool:
        """Return whether an ``allow`` for this scope is an exception to one for the other."""
        return other.contains(self) if self.path == other.path else other.path.contains(self.path)


def leaves_scope(enclosing: GatewayRoute, route: GatewayRoute, path: bytes) -> bool:
    """Return whether a route forwards to an enclosing route's service, outside its scope."""
    if not (enclosing.rewrite or route.rewrite) or route.services.isdisjoint(enclosing.services):
        return False
    return not Scope.of(enclosing).path.matches(parts_of(path))


class Rule:
    """The ``allow`` of all routes to one service that have the same scope.

    Attributes:
        is_replaceable: False if the scope is only a guess, because its route is invalid.
        routes: The first route with each distinct ``allow``. A caller must pass all of them.
    """

    __slots__ = ("_replaced_by", "is_replaceable", "routes", "scope")

    def __init__(self, scope: Scope, *, is_replaceable: bool) -> None:
        self.scope = scope
        self.is_replaceable = is_replaceable
        self.routes: dict[Allow, str] = {}
        self._replaced_by: dict[Scope, bool] = {}

    def is_replaced_by(self, own: Scope | None) -> bool:
        """Return whether a route's ``allow`` replaces it. None stands for a route without one."""
        if own is None or not self.is_replaceable:
            return False
        is_replaced = self._replaced_by.get(own)
        if is_replaced is None:
            is_replaced = self._replaced_by[own] = own.replaces(self.scope)
        return is_replaced


class _Node:
    """The rules whose paths begin with the same case-folded segments. None is a parameter."""

    __slots__ = ("children", "exact", "open")

    def __init__(self) -> None:
        self.children: dict[bytes | None, _Node] = {}
        self.exact: list[Rule] = []
        self.open: list[Rule] = []

    def collect(self, parts: Sequence[bytes | None], at: int, rules: list[Rule]) -> None:
        """Append the rules that match a path, starting at segment ``at``."""
        rules += self.open
        if at == len(parts):
            rules += self.exact
        elif children := self.children:
            if (part := parts[at]) is not None and (node := children.get(folded(part))):
                node.collect(parts, at + 1, rules)
            if node := children.get(None):
                node.collect(parts, at + 1, rules)


class ServiceRules:
    """The rules of one service, indexed by path."""

    __slots__ = ("_by_scope", "_root")

    def __init__(self) -> None:
        self._root = _Node()
        self._by_scope: dict[tuple[Scope, bool], Rule] = {}

    def __iter__(self) -> Iterator[Rule]:
        return iter(self._by_scope.values())

    def __len__(self) -> int:
        return len(self._by_scope)

    def methods(self) -> list[bytes]:
        """Return the methods that have their own rules, sorted."""
        return sorted({*rule.scope.methods for rule in self})

    def add(self, route: str, allow: Allow, scope: Scope, *, is_replaceable: bool = True) -> None:
        """Add a route's ``allow``."""
        rule = self._by_scope.get((scope, is_replaceable))
        if rule is None:
            rule = Rule(scope, is_replaceable=is_replaceable)
            self._by_scope[scope, is_replaceable] = rule
            node = self._root
            for part in scope.path.folded_parts():
                node = node.children.setdefault(part, _Node())
            (node.open if scope.path.is_open else node.exact).append(rule)
        rule.routes.setdefault(allow, route)

    def matching(self, parts: Sequence[bytes | None]) -> list[Rule]:
        """Return the rules for a path, whatever their methods. None matches only a parameter."""
        rules: list[Rule] = []
        self._root.collect(parts, 0, rules)
        return rules


class RouteRules(msgspec.Struct, frozen=True, gc=False):
    """The rules that a route's requests may inherit.

    Attributes:
        services: The rules of every service that it can choose, so that no draw decides on access.
        own: The route's scope if it has ``allow``, and otherwise None.
    """

    services: tuple[ServiceRules, ...]
    own: Scope | None

    def inherited(self, path: bytes, method: bytes) -> tuple[str, ...]:
        """Return the other routes whose ``allow`` a request must pass, given its forwarded path."""
        names = self._covering(parts_of(path), method, self.own)
        if PERCENT in path:
            for spelling in slash_spellings(path):
                parts = parts_of(with_slashes(spelling))
                # Decoded, the path may leave the route's own scope, which then replaces nothing.
                own = self.own if self.own and self.own.covers(parts, method) else None
                names = tuple(dict.fromkeys(names + self._covering(parts, method, own)))
        return names

    def _covering(
        self, parts: Sequence[bytes], method: bytes, own: Scope | None
    ) -> tuple[str, ...]:
        names: tuple[str, ...] = ()
        for service in self.services:
            for rule in service.matching(parts):
                methods = rule.scope.methods
                if (not methods or method in methods) and not rule.is_replaced_by(own):
                    names += tuple(rule.routes.values())
        return tuple(dict.fromkeys(names)) if len(names) > 1 else names


class AccessIndex:
    """The rules of a table's routes. Each service is indexed when it is first needed."""

    __slots__ = ("_addresses", "_by_route", "_by_service", "_handlers", "_invalid", "_routes")

    def __init__(self, routes: Routes, invalid: Mapping[str, InvalidRoute]) -> None:
        self._routes = routes
        self._invalid = invalid
        self._by_service: dict[str, ServiceRules] = {}
        self._addresses: dict[str, ServiceRules] = {}
        self._handlers: dict[tuple[str, str], PathPattern | None] = {}
        """The paths that an enclosing route forwards to a narrower one's services."""
        self._by_route: dict[str, RouteRules | None] = {}

    def of_service(self, service: str) -> ServiceRules:
        """Return a service's rules, including those of the invalid routes that mention it."""
        rules = self._by_service.get(service)
        if rules is None:
            rules = self._by_service[service] = ServiceRules()
            for name, invalid in self._invalid.items():
                for path in invalid.protected if service in invalid.words else ():
                    is_known = invalid.is_protected_known
                    rules.add(name, NOBODY, Scope.of_path(path), is_replaceable=is_known)
            for route in self._routes.by_service.get(service, ()):
                if route.policy.rules:
                    rules.add(route.name, route.policy.rules, Scope.of(route))
        return rules

    def addresses_of(self, service: str) -> ServiceRules:
        """Return a service's address rules."""
        rules = self._addresses.get(service)
        if rules is None:
            rules = self._addresses[service] = ServiceRules()
            for route in self._routes.limited.get(service, ()):
                assert route.addresses is not None, "it is indexed for them"
                rules.add(route.name, route.addresses, Scope.of(route))
        return rules

    def limiting(
        self, route: GatewayRoute, lifting: GatewayRoute | None, path: bytes, method: bytes
    ) -> tuple[str, ...]:
        """Return the routes whose addresses cover a request and are not lifted by an open one."""
        services = tuple(map(self.addresses_of, sorted(route.used_services)))
        return RouteRules(services, Scope.of(lifting) if lifting else None).inherited(path, method)

    def inherited(self, route: GatewayRoute, path: bytes, method: bytes) -> tuple[str, ...]:
        """Return the rules that a request without an enclosing route inherits, by route."""
        rules = self.of_route(route)
        return rules.inherited(path, method) if rules else ()

    def enclosed(self, enclosing: GatewayRoute, path: bytes, method: bytes) -> tuple[str, ...]:
        """Return the routes whose ``allow`` a request must pass as if on its enclosing route."""
        names = self.inherited(enclosing, path, method)
        if enclosing.admits_anyone:
            return names
        return (enclosing.name, *(name for name in names if name != enclosing.name))

    def reaches_handler(self, enclosing: GatewayRoute, route: GatewayRoute, path: bytes) -> bool:
        """Return whether an enclosing route could send its callers where a route sends a request.

        Only then does its ``allow`` count as the request's own.
        """
        key = enclosing.name, route.name
        if key not in self._handlers:
            has_services = route.targets and route.used_services <= enclosing.used_services
            self._handlers[key] = Scope.of(enclosing).path if has_services else None
        pattern = self._handlers[key]
        return pattern is not None and pattern.matches(parts_of(path))

    def of_route(self, route: GatewayRoute) -> RouteRules | None:
        """Return the rules that one of the table's routes may inherit, or None if it has none."""
        try:
            return self._by_route[route.name]
        except KeyError:
            rules = self._by_route[route.name] = self._rules_of(route)
            return rules

    def _rules_of(self, route: GatewayRoute) -> RouteRules | None:
        own = Scope.of(route) if route.names_callers else None
        services = tuple(
            rules
            for rules in map(self.of_service, sorted(route.used_services))
            # Most services have no rule but the route's own, so its requests need no search.
            if any(rule.scope != own or not rule.is_replaceable for rule in rules)
        )
        return RouteRules(services, own) if services else None
