"""The routing table, built from the store's contents and consulted for every request.

A table is immutable. Each change creates a new one that shares the unchanged parts.
"""

import hashlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from operator import attrgetter
from typing import Final

from msgspec.structs import asdict, replace

from kvstore.routes.callers.auth_service import (
    CREDENTIAL_HEADERS,
    AuthService,
    AuthServices,
    InvalidAuthService,
)
from kvstore.routes.callers.authenticator import access_error
from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.errors import GatewayError
from kvstore.routes.path_normalization import (
    ENCODED_SLASH,
    PathError,
    parts_of,
    slash_spellings,
    split_target,
    with_slashes,
)
from kvstore.routes.services.catalog import KnownServices
from kvstore.routes.services.health import Health
from kvstore.routes.services.instances import InvalidInstance, ServiceInstance
from kvstore.routes.table.access import NOBODY, AccessIndex, leaves_scope
from kvstore.routes.table.availability import unavailable_error
from kvstore.routes.table.cors import preflight_error, preflight_of
from kvstore.routes.table.matchers import PERCENT, cookie_of, has_fields, host_of, shown
from kvstore.routes.table.policy import EVERY_CONSUMER, Decision, Policy, Rules, Versions
from kvstore.routes.table.redirects import is_navigation, slash_redirect
from kvstore.routes.table.routes import GatewayRoute, InvalidRoute, Routes, RouteTarget
from kvstore.shared.http.request_head import RequestHead

_BY_NAME: Final = Policy()
_AUTHENTICATED: Final = Rules(frozenset({EVERY_CONSUMER}))
_NOT_PUBLIC: Final = GatewayError(
    404, "No route matches this request", "This address serves only routes; add one."
)
"""The same for every request, so that it does not reveal which services exist."""
_NAMES_CALLERS: Final = attrgetter("names_callers")
_ADMITS_ANYONE: Final = attrgetter("admits_anyone")
_DIGEST_BYTES: Final = 6
"""Few enough bits for a float to represent exactly."""
AFFINITIES: Final = 1 << 16
"""Sticky clients fall into this many classes, so that each class's instance can be cached."""

type _Instances = tuple[ServiceInstance, ...]
type _Choice = tuple[RouteTarget, _Instances]


class RouteResponse(GatewayError, frozen=True, gc=False):
    """A route's ``respond``, or the error that it has no instances. Only its callers may see it.

    The attributes are those of a ``Decision``.
    """

    inherited: tuple[str, ...] = ()
    enclosing: str = ""
    limited_by: tuple[str, ...] = ()


@dataclass(eq=False, repr=False, slots=True)
class RoutingTable:
    """Maps requests to routing decisions. ``RoutingTable()`` is empty."""

    services: KnownServices = field(default_factory=lambda: KnownServices("internal"))
    routes: Routes = field(default_factory=Routes)
    invalid: Mapping[str, InvalidRoute] = frozendict()
    auth_services: AuthServices = field(default_factory=AuthServices)
    is_probe: bool = False
    """Whether routes forward in spite of ``respond``, so that a change's checks see their rules."""
    access: AccessIndex = field(init=False)
    """The rules of ``routes`` and ``invalid``."""
    _policies: dict[tuple[str, str, bool], Policy] = field(default_factory=dict, init=False)
    """A cache for ``_policy``, which is valid until the routes or auth services change."""
    _passed: dict[str, frozenset[bytes] | None] = field(default_factory=dict, init=False)
    """Likewise, by service. None means that no route to it may ask an auth service."""

    _narrowed: dict[tuple[str, str], GatewayRoute] = field(default_factory=dict, init=False)
    """The results of ``GatewayRoute.within``, by the names of both routes."""

    def __post_init__(self) -> None:
        self.access = AccessIndex(self.routes, self.invalid)

    def with_instances(
        self, changes: Mapping[bytes, ServiceInstance | InvalidInstance | None]
    ) -> RoutingTable:
        """Return a new table with changes under ``services/`` applied."""
        services = self.services.changed(changes)
        table = RoutingTable(services, self.routes, self.invalid, self.auth_services)
        table.access, table._policies, table._passed = self.access, self._policies, self._passed
        return table

    def with_short_hosts(self, hosts: frozenset[bytes]) -> RoutingTable:
        """Return a new table in which these are the hosts that have named a service."""
        table = self.with_instances({})
        table.services = table.services.with_short_hosts(hosts)
        return table

    def with_routes(self, changes: Mapping[str, GatewayRoute | None]) -> RoutingTable:
        """Return a new table with changes under ``gateway/routes/`` applied.

        Args:
            changes: Routes by name, or None for a deleted route. Omit an invalid document to keep
                its last valid version in effect.
        """
        routes = {**self.routes.by_name, **changes}
        invalid = {name: route for name, route in self.invalid.items() if name not in changes}
        index = Routes(route for route in routes.values() if route)
        return RoutingTable(self.services, index, invalid, self.auth_services)

    def with_auth_services(
        self, valid: Iterable[AuthService], invalid: Iterable[InvalidAuthService] = ()
    ) -> RoutingTable:
        """Return a new table in which these are all the auth services."""
        return RoutingTable(self.services, self.routes, self.invalid, AuthServices(valid, invalid))

    def with_invalid(self, name: str, route: InvalidRoute) -> RoutingTable:
        """Return the table with an invalid route that has no valid version.

        The route may have had access rules. Requests that it might match or protect get a 503, and
        so do calls by name to any service that it mentions.
        """
        invalid = dict(sorted({**self.invalid, name: route}.items()))
        return RoutingTable(self.services, self.routes, invalid, self.auth_services)

    def routed_services(self) -> set[str]:
        """Return the services that routes send requests or checks to."""
        routes = self.routes.by_name.values()
        asked = self.auth_services.to_ask([it.policy.rules for it in routes if it.policy.rules])
        used = {*route.used_services for route in routes}
        return used | {each.service for each in asked}

    def decide(
        self,
        head: RequestHead,
        draw: float,
        *,
        is_public: bool = False,
        address: bytes | None = b"",
        health_of: Callable[[_Instances], Health] = lambda _: Health.PASSING,
    ) -> Decision | GatewayError:
        """Route a request.

        Args:
            head: The request head as received.
            draw: A random number in [0, 1) that chooses among weighted targets.
            is_public: Whether it arrived on a public address, where services have no names.
            address: The client's IP address. None assumes one that every address rule admits.
            health_of: Returns the best health among a target's instances.
        """
        try:
            path, query = split_target(head.target)
        except PathError as error:
            return GatewayError(400, "Invalid request path", f"{error}.")
        host = host_of(head)
        parts = parts_of(path)
        called = self.called_host(host) if self.routes.has_hostless and not is_public else ""
        route = self.routes.find(host, parts, head, called)
        preflight = None
        if head.method == b"OPTIONS":
            route, preflight = self._preflight(host, parts, head, route, called)
        if is_public and (route is None or route.is_internal_host(host, self.services.suffix)):
            return self._blocked(host, parts, route) or _NOT_PUBLIC
        if self.invalid and (rejection := self._blocked(host, parts, route)):
            return rejection
        if preflight is not None:
            return preflight
        if self.routes.closed and (rejection := self._check_case(route, host, parts, head, called)):
            return rejection
        if PERCENT in path:
            for spelling in slash_spellings(path):
                if rejection := self._check_encoded_slash(
                    route, host, spelling, head, called, is_public
                ):
                    return rejection
        if route is None:
            return self._by_name(host, parts, path, query, head, draw, address, health_of)
        outer = None
        if self.routes.closed and self.access.of_route(route) and not route.names_callers:
            outer = self.enclosing(host, parts, head, is_public=is_public)
        if route.name in self.routes.may_narrow:
            route = self.narrowed(route, host, parts, head, is_public=is_public)
        return self._by_route(
            route, path, query, head, draw, address, health_of, b"", outer, is_public
        )

    def enclosing(
        self, host: bytes, parts: Sequence[bytes], head: RequestHead, *, is_public: bool = False
    ) -> GatewayRoute | None:
        """Return the route with ``allow`` from which a route without one takes a request."""
        return self._find_in(self.routes.subset(_NAMES_CALLERS), host, parts, head, is_public)

    def lifting(
        self, route: GatewayRoute, head: RequestHead, forwarded: bytes, *, is_public: bool = False
    ) -> GatewayRoute | None:
        """Return the request's own or enclosing route with ``allow: anyone``, if it has one."""
        if route.admits_anyone or route.is_by_name:
            return route if route.admits_anyone else None
        routes = self.routes.subset(_ADMITS_ANYONE)
        if not routes.by_name:
            return None
        outer = self._find_in(routes, host_of(head), _parts(head), head, is_public)
        return outer if outer and self.access.reaches_handler(outer, route, forwarded) else None

    def targets_source(
        self,
        route: GatewayRoute,
        host: bytes,
        parts: Sequence[bytes],
        head: RequestHead,
        *,
        is_public: bool = False,
    ) -> GatewayRoute | None:
        """Return the route with ``targets`` from which a route with ``service`` takes a request."""
        if route.name not in self.routes.may_narrow:
            return None
        routes = self.routes.targets_subset(route.targets[0].service)
        return self._find_in(routes, host, parts, head, is_public)

    def narrowed(
        self,
        route: GatewayRoute,
        host: bytes,
        parts: Sequence[bytes],
        head: RequestHead,
        *,
        is_public: bool = False,
    ) -> GatewayRoute:
        """Return a request's route with the targets that it keeps from an enclosing one."""
        source = self.targets_source(route, host, parts, head, is_public=is_public)
        if source is None:
            return route
        key = route.name, source.name
        if key not in self._narrowed:
            self._narrowed[key] = route.within(source)
        return self._narrowed[key]

    def _find_in(
        self,
        routes: Routes,
        host: bytes,
        parts: Sequence[bytes],
        head: RequestHead,
        is_public: bool,
    ) -> GatewayRoute | None:
        """Return the route that would take a request if only some routes existed."""
        needs_name = not is_public and (routes.has_hostless or routes.for_calls)
        called = self.called_host(host) if needs_name else ""
        route = routes.find(host, parts, head, called) or routes.for_calls.get(called)
        is_hidden = is_public and route and route.is_internal_host(host, self.services.suffix)
        return None if is_hidden else route

    def called_host(self, host: bytes) -> str:
        """Return the service that a host names before any route without a host, or "".

        The service must exist or have existed, since ``gateway.internal`` may name the gateway.
        A dotted name without the suffix comes after those routes, since ``shop.io`` may be a site.
        """
        label = host.removesuffix(b"." + self.services.suffix.encode())
        if label == host and b"." in host:
            return ""
        name = self.called(host, ())[0]
        if not name or host in self.services.by_host:
            return name
        is_known = label in self.services.short_hosts or label in self.routes.service_hosts
        return name if is_known or any(name in it.words for it in self.invalid.values()) else ""

    def called(self, host: bytes, parts: Sequence[bytes]) -> tuple[str, bool]:
        """Return the service that a request names, and whether the host (not the path) names it.

        A route with ``by_name`` keeps its service's name, even if the route is invalid or no
        instance is known. Otherwise ``http://cart/users/7`` could reach the service ``users``.
        """
        name, is_host = self.services.called(host, parts)
        if self.invalid and not is_host:
            word = host.decode("latin-1")
            if any({word, "by_name"} <= each.words for each in self.invalid.values()):
                return word, True
        hosts = self.routes.call_hosts
        if not hosts or (is_host and name in self.routes.for_calls):
            return name, is_host
        label = host.removesuffix(b"." + self.services.suffix.encode())
        if routed := hosts.get(label):
            # As in the catalog, shop wins over Shop.
            return (max(name, routed) if host in self.services.by_host else routed), True
        if name or not parts:
            return name, is_host
        return self.routes.call_parts.get(parts[0], ""), False

    def _by_name(
        self,
        host: bytes,
        parts: Sequence[bytes],
        path: bytes,
        query: bytes,
        head: RequestHead,
        draw: float,
        address: bytes | None,
        health_of: Callable[[_Instances], Health],
    ) -> Decision | GatewayError:
        """Route a request that matches no route's conditions to the service that it names."""
        name, is_host = self.called(host, parts)
        if not name:
            return _not_found_error(host, parts)
        if (self.invalid or name in self.routes.closed) and (rejection := self._check_call(name)):
            return rejection
        route = self.routes.for_calls.get(name)
        cors = route.policy.cors if route and head.method == b"OPTIONS" else None
        if route and cors and (preflight := preflight_of(head)):
            return cors.respond(preflight, route.name)
        prefix = b""
        if not is_host:
            part, slash, rest = path[1:].partition(b"/")
            if not slash and is_navigation(head) and self.services.instances(name):
                return slash_redirect(path, query, name, route.name if route else "")
            prefix, path = b"/" + part, b"/" + rest
        if route is not None:
            return self._by_route(route, path, query, head, draw, address, health_of, prefix)
        instances = self.services.instances(name)
        if not instances:
            return unavailable_error(self.services, [RouteTarget(name)])
        return Decision("", name, instances, path + query, _BY_NAME, prefix)

    def _by_route(
        self,
        route: GatewayRoute,
        path: bytes,
        query: bytes,
        head: RequestHead,
        draw: float,
        address: bytes | None,
        health_of: Callable[[_Instances], Health],
        prefix: bytes,
        enclosing: GatewayRoute | None = None,
        is_public: bool = False,
    ) -> Decision | GatewayError:
        """Apply a route's targets and rewrites. A call by path has already lost its ``prefix``."""
        affinity = None
        if route.sticky and (digest := _client_digest(route, head, address)) is not None:
            # The high bits pick the target, and the low bits the instance.
            draw, affinity = digest / (1 << 8 * _DIGEST_BYTES), digest % AFFINITIES
        rewrite = route.rewrite
        forwarded = rewrite.path(path) if rewrite else path
        inherited: tuple[str, ...] = ()
        source = ""
        if enclosing and self.access.reaches_handler(enclosing, route, forwarded):
            source = enclosing.name
            inherited = self.access.enclosed(enclosing, forwarded, head.method)
        elif (self.routes.closed or self.invalid) and (rules := self.access.of_route(route)):
            inherited = rules.inherited(forwarded, head.method)
            if enclosing and enclosing.policy.rules and leaves_scope(enclosing, route, forwarded):
                source = enclosing.name
                inherited = tuple(dict.fromkeys((source, *inherited)))
        if inherited and self.invalid and (names := self.invalid.keys() & inherited):
            return _blocked_error(min(names))
        limited_by: tuple[str, ...] = ()
        if route.addresses or self.routes.limited:
            limited_by = self._limiting(route, head, forwarded, is_public)
            if address is not None and (error := self._check_address(route, limited_by, address)):
                return error
        responds = route.respond and not (self.is_probe and route.targets)
        chosen = None if responds else _choose(route, self.services, head, draw, health_of)
        if chosen is None:
            error = self._own_response(route, path, query)
            return RouteResponse(
                **asdict(error), inherited=inherited, enclosing=source, limited_by=limited_by
            )
        target, instances, other_versions = chosen
        base = b""
        if rewrite:
            prefix, base = rewrite.prefixes(path)
            is_prefix = rewrite.rest_from is not None and not path.endswith(b"/")
            if forwarded == b"/" and is_prefix and is_navigation(head):
                return slash_redirect(path, query, target.service, route.name)
        policy = route.policy
        if inherited or self.auth_services.by_name or self.auth_services.invalid:
            policy = self._policy(route, target.service, bool(inherited))
        return Decision(
            route.name,
            target.service,
            instances,
            forwarded + query,
            policy,
            prefix,
            base,
            affinity,
            route.path_headers(path) if route.header_template else b"",
            inherited,
            other_versions,
            source,
            limited_by,
            not (limited_by or len(route.targets) > 1 or route.sticky == "address"),
        )

    def _own_response(self, route: GatewayRoute, path: bytes, query: bytes) -> GatewayError:
        respond = route.respond
        if respond is None:
            return unavailable_error(self.services, route.targets, route.name)
        url = respond.location.url(path, query) if respond.location else b""
        return GatewayError(
            respond.status,
            f"Redirect to {url.decode()}" if url else "Fixed response",
            f"Route {route.name} has respond, so no instance gets the request.",
            route=route.name,
            foreign=(respond.head(url), respond.body),
        )

    def _limiting(
        self, route: GatewayRoute, head: RequestHead, forwarded: bytes, is_public: bool
    ) -> tuple[str, ...]:
        """Return the routes whose addresses a request must come from."""
        names = [route.name] if route.addresses else []
        limited = self.routes.limited
        services = sorted(limited.keys() & route.used_services)
        if not services:
            return tuple(names)
        lifting = self.lifting(route, head, forwarded, is_public=is_public)
        names += self.access.limiting(route, lifting, forwarded, head.method)
        if not (route.admits_anyone or route.is_by_name):
            # An enclosing route's addresses hold wherever the request is forwarded, and an open
            # route lifts nothing from the routes between it and the request's own.
            host, parts = host_of(head), _parts(head)
            for other in (*limited[service] for service in services):
                if other.is_by_name or not (lifting or other.rewrite or route.rewrite):
                    continue
                is_match = not other.conditions.failing(host, parts, head)[1]
                if is_match and not (lifting and lifting.rank(host) <= other.rank(host)):
                    names.append(other.name)
        return tuple(dict.fromkeys(names))

    def _check_address(
        self, route: GatewayRoute, limited_by: Sequence[str], address: bytes
    ) -> GatewayError | None:
        for name in limited_by:
            addresses = self.routes.by_name[name].addresses
            if not (addresses and addresses.admits(address)):
                return GatewayError(
                    403,
                    f"The address {shown(address)} is not allowed to call this route",
                    f"It is not among the addresses of route {name}. Behind a proxy, the gateway "
                    "needs --trusted-proxies to see the client's address.",
                    route=route.name,
                )
        return None

    def _policy(self, route: GatewayRoute, service: str, inherits: bool) -> Policy:
        """Return a route's policy for one of its services, including the passed headers."""
        policy = self._policies.get((route.name, service, inherits))
        if policy is None:
            policy = route.policy
            if inherits and policy.rules is None:
                policy = replace(policy, rules=_AUTHENTICATED)
            passed = self._passed_to(service) if service else None
            if route.respond and self.auth_services.by_name:
                # No instance gets any header, but an auth service may still have to admit it.
                passed = frozenset()
            if passed is not None:
                kept = frozenset() if policy.rules else CREDENTIAL_HEADERS
                policy = replace(policy, has_auth_service=True, passed=passed - kept)
            self._policies[route.name, service, inherits] = policy
        return policy

    def passed_headers(self, service: str) -> frozenset[bytes]:
        """Return the headers that a service trusts, because a route to it asks an auth service."""
        return self._passed_to(service) or frozenset()

    def _passed_to(self, service: str) -> frozenset[bytes] | None:
        if service not in self._passed:
            groups = self._groups_of(service)
            passed = self.auth_services.passed_headers(groups)
            may_ask = passed or self.auth_services.granting(groups)
            self._passed[service] = passed if may_ask else None
        return self._passed[service]

    def _groups_of(self, service: str) -> set[str]:
        """Return the groups that a service's routes allow, or might allow if they were valid."""
        groups: set[str] = set()
        for route in self.routes.by_service.get(service, ()):
            if route.policy.rules:
                groups |= route.policy.rules.groups
        for invalid in self.invalid.values():
            if service in invalid.words:
                groups |= invalid.words
        return groups

    def allow_of(self, route: str) -> Rules | None:
        """Return a route's own ``allow``. An invalid route admits nobody."""
        valid = self.routes.by_name.get(route)
        return valid.policy.rules if valid else NOBODY if route in self.invalid else None

    def access_policy(self, decision: Decision | GatewayError) -> Policy | None:
        """Return the policy that admits a request's client, or None if anyone gets the response.

        Only the clients that may call a route may learn that it has no instances, or get its
        ``respond``.
        """
        if isinstance(decision, Decision):
            return decision.policy
        if not isinstance(decision, RouteResponse):
            return None
        route, inherits = self.routes.by_name[decision.route], bool(decision.inherited)
        if inherits or route.policy.rules or (route.respond and route.policy.rate_limit):
            return self._policy(route, decision.service, inherits)
        return None

    def denial(
        self,
        decision: Decision | GatewayError,
        consumer: Consumer | None,
        *,
        is_public: bool = False,
    ) -> GatewayError | None:
        """Return the error for a caller that fails its route's ``allow`` or an inherited one."""
        policy = self.access_policy(decision)
        if policy is None or policy.rules is None:
            return None
        name, groups = (consumer.name, consumer.groups) if consumer else (None, ())
        is_outsider = consumer is not None and consumer.is_outsider
        if policy.rules is not _AUTHENTICATED and not policy.rules.allow(name, groups, is_outsider):
            return access_error(consumer)
        for source in inherited_by(decision):
            if not (self.allow_of(source) or NOBODY).allow(name, groups, is_outsider):
                error = access_error(consumer)
                return error if is_public else _inherited_error(error, decision.route, source)
        return None

    def to_ask(
        self, decision: Decision | GatewayError, consumer: Consumer | None = None
    ) -> tuple[AuthService, ...]:
        """Return the auth services that a request needs. With more than one, it gets 503.

        Only the ``allow`` of the route or of its enclosing route asks one, because a login works
        only on its own hosts.

        Args:
            decision: The routing result.
            consumer: The consumer that the gateway's own credentials identify, if any.
        """
        policy = self.access_policy(decision)
        if not (policy and policy.rules) or (consumer and not self.denial(decision, consumer)):
            return ()
        assert isinstance(decision, (Decision, RouteResponse)), "no other result has a policy"
        rules = self.allow_of(decision.enclosing) if decision.enclosing else policy.rules
        return self.auth_services.granting(rules.groups) if rules else ()

    def _preflight(
        self,
        host: bytes,
        parts: Sequence[bytes],
        head: RequestHead,
        route: GatewayRoute | None,
        called: str,
    ) -> tuple[GatewayRoute | None, GatewayError | None]:
        """Return the route of an OPTIONS request and, if the gateway responds, the response."""
        preflight = preflight_of(head)
        if preflight is None:
            return route, None
        announced = self.routes.find(
            host, parts, self.routes.announced(host, parts, head, preflight), called
        )
        if announced and (cors := announced.policy.cors):
            return announced, cors.respond(preflight, announced.name)
        if route and route.policy.cors:
            fix = f"Add a route with cors for {shown(preflight.method)} requests to this path"
            return route, preflight_error(route.name, fix)
        return route, None

    def _check_case(
        self,
        route: GatewayRoute | None,
        host: bytes,
        parts: Sequence[bytes],
        head: RequestHead,
        called: str,
    ) -> GatewayError | None:
        """Return an error if an instance that ignores case would see a protected route's path."""
        other = self.routes.find_ignoring_case(host, parts, head, called)
        if other is None or other.policy.rules in (None, route and route.policy.rules):
            return None
        return GatewayError(
            400,
            "The request path differs from a protected path only in case or escaping",
            f"Ignoring both, it matches route {other.name}, which restricts its clients. Spell it "
            f"as in {other.conditions.path.text}.",
            route=route.name if route else "",
        )

    def _blocked(
        self, host: bytes, parts: Sequence[bytes], match: GatewayRoute | None
    ) -> GatewayError | None:
        for name, route in self.invalid.items():
            if route.blocks(host, parts, match):
                return _blocked_error(name)
        return None

    def _check_encoded_slash(
        self,
        route: GatewayRoute | None,
        host: bytes,
        path: bytes,
        head: RequestHead,
        called: str,
        is_public: bool,
    ) -> GatewayError | None:
        """Return the error for a path with ``%2F`` or ``%5C``, or None if it may be forwarded.

        The instance may still decode it as a slash, so it must not bypass the access rules or rate
        limit of the decoded path.
        """
        decoded = with_slashes(path)
        parts = parts_of(decoded)
        other = self.routes.find(host, parts, head, called)
        if rejection := self._blocked(host, parts, other):
            return rejection
        if self.routes.closed and (rejection := self._check_case(route, host, parts, head, called)):
            return rejection
        name, policy = (route.name, route.policy) if route else ("", _BY_NAME)
        theirs = other.policy if other else policy
        is_restricted = theirs.rate_limit or theirs.rules not in (None, policy.rules)
        if other and other is not route and is_restricted:
            reason = f"Decoded, it matches route {other.name}, which restricts its clients"
            hint = f"make route {name} match" if route else "add a route that matches"
            return _encoded_slash_error(reason, f"{hint} the decoded path too", name)
        if route is None or route.keeps_slashes:
            return None
        hint = f"set encoded_slashes: keep on route {name}"
        # A backslash needs no setting if it cannot change the route.
        if route.keeps_slashes is False and (other is not route or ENCODED_SLASH in path):
            return _encoded_slash_error("Servers interpret it inconsistently", hint, name)
        # Where a service cannot be called by name, its routes define which paths clients reach.
        is_confined = is_public or any(each in self.routes.closed for each in route.services)
        if is_confined and not (other and _forwards_alike(route, path, other, decoded)):
            return _encoded_slash_error("Decoded, it is a path that no route exposes", hint, name)
        return None

    def _check_call(self, service: str) -> GatewayError | None:
        """Return an error if a service cannot be called by name."""
        if closing := self.routes.closing_route(service):
            return _restricted_error(service, closing)
        for route, invalid in self.invalid.items():
            if service in invalid.words:
                return _invalid_route_error(service, route)
        return None


def inherited_by(decision: Decision | GatewayError) -> tuple[str, ...]:
    """Return the other routes whose ``allow`` a request must pass."""
    return decision.inherited if isinstance(decision, (Decision, RouteResponse)) else ()


def _parts(head: RequestHead) -> list[bytes]:
    return parts_of(split_target(head.target)[0])


def _inherited_error(error: GatewayError, route: str, source: str) -> GatewayError:
    origin = f"Route {route} inherits the allow of route {source} for this path."
    if error.status == HTTPStatus.FORBIDDEN:
        advice = "Ask the gateway's operator to allow this consumer, or one of its groups, there."
        return replace(error, detail=f"{origin} {advice}")
    return replace(error, detail=f"{origin} {error.detail}")


def _blocked_error(route: str) -> GatewayError:
    return GatewayError(
        503,
        f"The route {route} is invalid",
        "It may apply to this request and has no valid version. Fix or delete it; "
        "'kvstore gateway status' shows the error.",
        route=route,
    )


def _forwards_alike(route: GatewayRoute, path: bytes, other: GatewayRoute, decoded: bytes) -> bool:
    """Return whether a decoding instance sees the same request for both spellings of a path."""
    sent = route.rewrite.path(path) if route.rewrite else path
    expected = other.rewrite.path(decoded) if other.rewrite else decoded
    return route.services <= other.services and with_slashes(sent) == with_slashes(expected)


def _encoded_slash_error(reason: str, hint: str, route: str) -> GatewayError:
    return GatewayError(
        400,
        "The request path has an escaped slash (%2F) or a backslash",
        f"{reason}. Send it in the query, or {hint}.",
        route=route,
    )


def _invalid_route_error(service: str, route: str) -> GatewayError:
    return GatewayError(
        503,
        f"Service {service} cannot be called by name right now",
        f"The route {route} mentions it and is invalid. Fix the route; the gateway's log has the "
        "error.",
    )


def _restricted_error(service: str, route: str) -> GatewayError:
    return GatewayError(
        403,
        f"Service {service} cannot be called by name",
        f"The route {route} restricts access to it. Send a request that matches that route, or add "
        f"a route with service: {service}, by_name: true and its own allow.",
        service=service,
        route=route,
    )


def _not_found_error(host: bytes, parts: Sequence[bytes]) -> GatewayError:
    names = " or ".join(shown(name) for name in (host, *parts[:1]) if name)
    return GatewayError(
        404,
        "No route or service matches this request",
        "To call a service, use its name as the host or as the first path segment. "
        f"There is no service {names}.",
    )


def _choose(
    route: GatewayRoute,
    services: KnownServices,
    head: RequestHead,
    draw: float,
    health_of: Callable[[_Instances], Health],
) -> tuple[RouteTarget, _Instances, Versions] | None:
    """Return a target, its instances and the versions it may yield to, or None if there is none.

    Targets without instances are skipped, as are those that are less healthy than another.
    """
    if len(route.targets) == 1:
        target = route.targets[0]
        instances = services.instances(target.service, target.version)
        return (target, instances, ()) if instances else None
    available = [
        (target, instances)
        for target in route.targets
        if (instances := services.instances(target.service, target.version))
    ]
    chosen = _pick(available, head, draw)
    while chosen is not None and (health := health_of(chosen[1])):
        healthier = _pick([each for each in available if health_of(each[1]) < health], head, draw)
        if healthier is None:
            break
        chosen = healthier
    if chosen is None:
        return None
    target, instances = chosen
    versions: Versions = ()
    if not (target.headers and has_fields(head, target.headers)):
        for other, theirs in available:
            if other is not target and other.weight and other.service == target.service:
                versions += ((other.weight, theirs),)
    return target, instances, versions


def _pick(available: Sequence[_Choice], head: RequestHead, draw: float) -> _Choice | None:
    """Pick the target whose headers match, or else one by weight."""
    for chosen in available:
        if chosen[0].headers and has_fields(head, chosen[0].headers):
            return chosen
    rest = sum([chosen[0].weight for chosen in available]) * draw
    for chosen in available:
        rest -= chosen[0].weight
        if rest < 0:
            return chosen
    return None


def _client_digest(route: GatewayRoute, head: RequestHead, address: bytes | None) -> int | None:
    """Return the hash of a request's sticky value, or None if it has none."""
    kind, _, name = route.sticky.partition(":")
    key = name.encode()
    value = address if not name else cookie_of(head, key) if kind == "cookie" else head.first(key)
    if not value:
        return None
    return int.from_bytes(hashlib.blake2b(value, digest_size=_DIGEST_BYTES).digest())
