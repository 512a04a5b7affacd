"""The request handler: routing, authentication, authorization and rate limiting."""

from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from kvstore.gateway.consumer_registry import ConsumerRegistry, PasswordWait
from kvstore.gateway.proxy.auth_check import AuthCheck
from kvstore.gateway.proxy.auth_messages import with_cookies
from kvstore.gateway.proxy.dispatcher import Dispatcher, closing_error_response
from kvstore.gateway.proxy.forgery import forgery_error
from kvstore.gateway.proxy.pages import page_rejection
from kvstore.gateway.proxy.rate_limit import RateLimits, counted_by, rate_limit_error
from kvstore.gateway.proxy.relay import Relay
from kvstore.routes.callers.auth_service import Admission, AuthService, several_services_error
from kvstore.routes.callers.authenticator import Authenticator, KeyRefresh, PendingAuth
from kvstore.routes.callers.certificates import names_of_certificate
from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.callers.headers import ReservedHeaders
from kvstore.routes.callers.passwords import PasswordCheck
from kvstore.routes.errors import GatewayError
from kvstore.routes.headers.client_ip import Networks, origin_of
from kvstore.routes.headers.cookies import AuthCookies
from kvstore.routes.headers.request_headers import (
    forwarded_request_headers,
    trusted_lines,
    with_origin,
)
from kvstore.routes.headers.response_edits import response_edits
from kvstore.routes.headers.response_headers import HeaderEdits
from kvstore.routes.table.matchers import host_of
from kvstore.routes.table.policy import Decision, Policy, RateLimit
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.head_parser import Request
from kvstore.shared.http.interfaces import Exchange
from kvstore.shared.http.origins import is_plain_loopback
from kvstore.shared.http.peer import Peer

_PLAIN: Final = b"X-Forwarded-Proto: http\r\n"
_SECURE: Final = b"X-Forwarded-Proto: https\r\n"
_NOT_LOADED: Final = GatewayError(
    503,
    "The gateway has not read the store yet",
    "Check its log. It needs read access to services/ and gateway/ at --endpoints.",
)
SIMILAR_HEADS_MAX: Final = 2048
SIMILAR_LINES_BYTES_MAX: Final = 4096

type _Similarity = tuple[object, str, str, bytes, bytes, tuple[str, ...], bool]


class _CachedHead(msgspec.Struct, frozen=True, gc=False):
    """The results for a request head, reused by later requests with identical bytes.

    A similar request is routed itself, and reuses everything but the decision.

    Attributes:
        table_number: The table for which the decision holds, or 0 if it cannot be reused.
        lines: The header lines to forward.
        authenticator: The authenticator, if its result is reusable; None to authenticate again.
        may_expire: Whether that result depends on the time, so that each reuse must confirm it.
        edits: The changes to the response headers, or None.
        has_password: Whether ``lines`` omit Basic credentials that have a consumer's name.
        overridden: The identity headers that even a trusted proxy cannot send.
    """

    decision: Decision
    table_number: int
    consumer: Consumer | None
    lines: bytes
    authenticator: Authenticator | None
    may_expire: bool
    edits: HeaderEdits | None
    has_password: bool
    overridden: frozenset[bytes]


class _Routed(msgspec.Struct, frozen=True, gc=False):
    """A routing result, and the policy that must admit the client first."""

    decision: Decision | GatewayError
    policy: Policy


class Proxy:
    """The handler for requests on the gateway's client ports.

    Attributes:
        is_published: Whether every connection counts as one over loopback.
        trusted_proxies: The proxies whose forwarding headers are trusted.
        is_loaded: Whether services and documents are loaded. Until then, all requests get 503.
        on_short_host: Called with a host such as ``cart`` when it names a service.
    """

    def __init__(self, registry: ConsumerRegistry, dispatcher: Dispatcher) -> None:
        self._registry = registry
        self._dispatcher = dispatcher
        self._health_of = dispatcher.balancer.health_of
        self._table = RoutingTable()
        self._table_number = 1
        self.is_published = False
        self.rate_limits = RateLimits()
        self.trusted_proxies: Networks = ()
        self.is_loaded = True
        self.on_short_host: Callable[[bytes], None] | None = None
        self._reserved_headers: dict[tuple[frozenset[bytes], ...], ReservedHeaders] = {}
        """Keyed by the additional header names that a route and its auth services control."""
        self._similar: dict[_Similarity, _CachedHead] = {}
        """The results for the latest admitted request of each kind, under the current table."""

    @property
    def table(self) -> RoutingTable:
        """The routing table, which is replaced whenever the store changes."""
        return self._table

    @table.setter
    def table(self, table: RoutingTable) -> None:
        self._table = self._dispatcher.table = table
        self._table_number += 1
        self._dispatcher.balancer.forget_groups()
        self._reserved_headers.clear()
        self._similar.clear()

    # --- Request handling -------------------------------------------------------------------------

    def on_request(self, exchange: Exchange, request: Request, is_public: bool = False) -> Relay:
        """Route, authenticate and forward a request. A public address serves only routes."""
        head = request.head
        relay = Relay(self._dispatcher, exchange, request, is_public)
        if self.trusted_proxies:
            relay.origin = origin_of(exchange.peer, head, self.trusted_proxies)
        cached = request.decision
        if (
            isinstance(cached, _CachedHead)
            and cached.authenticator is self._registry.consumers
            and cached.table_number == self._table_number
            and not cached.may_expire
            and not exchange.peer.certificate
        ):
            # Fast path: the head is cached, and nothing it depends on has changed.
            decision = cached.decision
            relay.service, relay.route = decision.service, decision.route
            if cached.consumer is not None:
                relay.consumer = cached.consumer.name
            relay.edits = cached.edits
            relay.begin(decision, self._head(relay, cached))
            return relay
        result = self._decide(relay, is_public)
        if isinstance(result, Decision) and self._forward_like_similar(relay, result):
            return relay
        routed = self._route(relay, result)
        if routed is None:
            return relay
        is_open = routed.policy.rules is None
        now = relay.began_ns / 1e9
        names = _certificate_names(exchange.peer)
        address = (relay.origin or exchange.peer).address
        is_delegated = routed.policy.has_auth_service and bool(self._to_ask(routed, None))
        consumer = self._registry.identify(
            head, names, address, now, is_open=is_open, is_delegated=is_delegated
        )
        if isinstance(consumer, (PasswordCheck, PasswordWait, KeyRefresh)):
            relay.task = self._dispatcher.new_task(
                self._complete_auth(
                    relay, consumer, is_open=is_open, is_delegated=is_delegated, is_public=is_public
                )
            )
        elif is_delegated:
            self._ask(relay, routed, consumer, is_public)
        else:
            self._admit(relay, routed, consumer, is_public)
        return relay

    def reject(
        self, exchange: Exchange, request: Request, response: GatewayError, is_public: bool
    ) -> Relay:
        """Send and record the gateway's own response to a request, without routing it."""
        relay = Relay(self._dispatcher, exchange, request, is_public)
        relay.origin = origin_of(exchange.peer, request.head, self.trusted_proxies)
        relay.reject(response)
        return relay

    def error_response(self, error: HttpError) -> bytes:
        """Return the response to a malformed request."""
        return closing_error_response(GatewayError(error.status, "Malformed request", f"{error}."))

    async def _complete_auth(
        self,
        relay: Relay,
        pending: PendingAuth | PasswordWait,
        *,
        is_open: bool,
        is_delegated: bool,
        is_public: bool,
    ) -> None:
        names = _certificate_names(relay.client.peer)
        head = relay.request.head
        consumer = await self._registry.complete(
            head, names, pending, is_open=is_open, is_delegated=is_delegated
        )
        relay.task = None
        # The routes may have changed in the meantime.
        routed = self._route(relay, self._decide(relay, is_public))
        if routed is not None and is_delegated:
            self._ask(relay, routed, consumer, is_public)
        elif routed is not None:
            self._admit(relay, routed, consumer, is_public)

    def _to_ask(self, routed: _Routed, consumer: Consumer | None) -> tuple[AuthService, ...]:
        return self._table.to_ask(routed.decision, consumer)

    def _ask(
        self,
        relay: Relay,
        routed: _Routed,
        consumer: Consumer | GatewayError | None,
        is_public: bool,
    ) -> None:
        """Ask the auth service about a request, unless the gateway's own credentials settle it."""
        if isinstance(consumer, GatewayError) or not (services := self._to_ask(routed, consumer)):
            self._admit(relay, routed, consumer, is_public)
            return
        if len(services) > 1:
            relay.reject(several_services_error(services))
            return
        # This limit needs no identity, so it also protects the auth service.
        limit = routed.policy.rate_limit
        if limit is not None and limit.by == "address" and self._is_limited(relay, limit, ""):
            return
        secrets = frozenset() if consumer is None else consumer.secrets
        on_admitted = partial(self._on_admitted, relay, routed, self._table_number, is_public)
        AuthCheck(services[0], relay, secrets, on_admitted).start(self._dispatcher)

    def _on_admitted(
        self,
        relay: Relay,
        routed: _Routed,
        table_number: int,
        is_public: bool,
        admission: Admission,
    ) -> None:
        current: _Routed | None = routed
        if table_number != self._table_number:
            current = self._route(relay, self._decide(relay, is_public))
        if current is not None:
            self._admit(relay, current, admission.consumer, is_public, admission)

    def _on_buffered(
        self, relay: Relay, consumer: Consumer | None, is_public: bool, admission: Admission | None
    ) -> None:
        # The routes and instances may have changed during the upload.
        routed = self._route(relay, self._decide(relay, is_public))
        if routed is not None:
            self._admit(relay, routed, consumer, is_public, admission, is_buffered=True)

    def _decide(self, relay: Relay, is_public: bool) -> Decision | GatewayError:
        """Look up a request in the routing table."""
        if not self.is_loaded:
            return _NOT_LOADED
        cached = relay.request.decision
        if isinstance(cached, _CachedHead) and cached.table_number == self._table_number:
            return cached.decision
        return self._table.decide(
            relay.request.head,
            self._dispatcher.draw(),
            is_public=is_public,
            address=(relay.origin or relay.client.peer).address,
            health_of=self._health_of,
        )

    def _route(self, relay: Relay, decision: Decision | GatewayError) -> _Routed | None:
        """Assign a request to its route, or send an error response and return None."""
        route = self._table.routes.by_name.get(decision.route)
        relay.edits = response_edits(route, relay.request.head)
        relay.service, relay.route = decision.service, decision.route
        if (policy := self._table.access_policy(decision)) is not None:
            return _Routed(decision, policy)
        assert isinstance(decision, GatewayError), "every decision has a policy"
        relay.reject(decision)
        return None

    def _forward_like_similar(self, relay: Relay, decision: Decision) -> bool:
        """Forward a request if its route has admitted a similar one, or return False."""
        request = relay.request
        if request.template is None:
            return False
        key, consumers = _similarity(request, decision), self._registry.consumers
        similar = self._similar.get(key)
        if (
            similar is None
            or similar.authenticator is not consumers
            or relay.client.peer.certificate
        ):
            return False
        if similar.may_expire:
            is_open = decision.policy.rules is None
            consumer = consumers.identify(request.head, (), relay.began_ns / 1e9, is_open=is_open)
            if consumer is not similar.consumer:
                del self._similar[key]
                return False
        relay.service, relay.route, relay.edits = decision.service, decision.route, similar.edits
        if similar.consumer is not None:
            relay.consumer = similar.consumer.name
        request.decision = cached = msgspec.structs.replace(similar, decision=decision)
        relay.begin(decision, self._head(relay, cached))
        return True

    def _admit(
        self,
        relay: Relay,
        routed: _Routed,
        consumer: Consumer | GatewayError | None,
        is_public: bool,
        admission: Admission | None = None,
        *,
        is_buffered: bool = False,
    ) -> None:
        if admission is not None and admission.cookies:
            # Also on errors, because the auth service may already have replaced the session.
            cookies = AuthCookies(admission.cookies, relay.request.head.target)
            relay.edits = with_cookies(relay.edits, cookies)
        if isinstance(consumer, GatewayError):
            relay.reject(consumer)
            return
        decision, rules = routed.decision, routed.policy.rules
        if consumer is not None and consumer.is_ambient:
            forged = forgery_error(relay.request.head, routed.policy)
            if forged is not None and rules is not None:
                relay.reject(forged)
                return
            # An open route serves anyone, but the instance must not take it for the consumer.
            consumer = consumer if forged is None else None
        if consumer is not None:
            relay.consumer = consumer.name
        if rules and (denial := self._table.denial(decision, consumer, is_public=is_public)):
            relay.reject(denial)
        elif isinstance(decision, Decision):
            self._forward(relay, decision, consumer, is_public, admission, is_buffered=is_buffered)
        elif not (
            decision.foreign and not is_buffered and self._is_over(relay, routed.policy, admission)
        ):
            relay.reject(decision)

    def _is_over(self, relay: Relay, policy: Policy, admission: Admission | None) -> bool:
        """Apply a route's rate limit to an admitted request, unless that preceded its check."""
        limit = policy.rate_limit
        if limit is None or (admission and limit.by == "address"):
            return False
        is_named = admission is None or admission.has_subject
        return self._is_limited(relay, limit, relay.consumer if is_named else "")

    def _forward(
        self,
        relay: Relay,
        decision: Decision,
        consumer: Consumer | None,
        is_public: bool,
        admission: Admission | None,
        *,
        is_buffered: bool,
    ) -> None:
        page = page_rejection(self._table, decision, relay.request.head)
        if page is not None and (not page.is_about_host or self._is_plain_loopback(relay)):
            relay.reject(page.error)
            return
        relay.admission = admission
        limit = decision.policy.rate_limit
        if limit and not is_buffered and self._is_over(relay, decision.policy, admission):
            return
        if admission is not None and not admission.service.headers <= decision.policy.passed:
            # The documents changed after the check began, but its headers are still passed.
            passed = decision.policy.passed | admission.service.headers
            policy = msgspec.structs.replace(decision.policy, passed=passed)
            decision = msgspec.structs.replace(decision, policy=policy)
        consumers = self._registry.consumers
        # An auth service may have a user with a consumer's name.
        has_password = admission is None and consumers.has_consumer_login(relay.request.head)
        lines = self._lines(relay.request, decision, consumer, has_password=has_password)
        if isinstance(lines, GatewayError):
            relay.reject(lines)
            return
        # A gRPC client may wait for a response before it ends its request.
        if (
            decision.policy.buffer
            and relay.request.length
            and not (is_buffered or relay.request.is_grpc)
        ):
            # Nothing is cached for this head, so it never takes the fast path.
            relay.buffer(
                decision, partial(self._on_buffered, relay, consumer, is_public, admission)
            )
            return
        if not (decision.route or decision.prefix) and self.on_short_host is not None:
            host = host_of(relay.request.head)
            if host == decision.service.lower().encode():
                self.on_short_host(host)
        number = self._table_number if decision.is_reusable else 0
        # An admission belongs to the request, a certificate and a tolerated host name to the
        # connection, and a password must pass the registry's gate.
        is_cacheable = (
            limit is None
            and admission is None
            and page is None
            and not relay.client.peer.certificate
            and not (consumer is not None and consumer.is_ambient)
            and (consumers.is_cacheable or not decision.policy.has_auth_service)
        )
        policy = decision.policy
        cached = _CachedHead(
            decision,
            number,
            consumer,
            lines,
            consumers if is_cacheable else None,
            not consumers.is_cacheable,
            relay.edits,
            has_password,
            policy.without if admission is None else policy.without | policy.passed,
        )
        relay.request.decision = cached
        is_shared = admission is None and relay.request.template is not None
        if is_shared and len(lines) <= SIMILAR_LINES_BYTES_MAX:
            if len(self._similar) >= SIMILAR_HEADS_MAX:
                self._similar.clear()
            self._similar[_similarity(relay.request, decision)] = cached
        relay.begin(decision, self._head(relay, cached))

    def _is_plain_loopback(self, relay: Relay) -> bool:
        client = relay.origin or relay.client.peer
        return is_plain_loopback(
            client.address, is_tls=client.is_tls, is_published=self.is_published
        )

    def _is_limited(self, relay: Relay, limit: RateLimit, consumer: str) -> bool:
        """Count a request, or reject it and return True if it exceeds its route's rate limit."""
        address = (relay.origin or relay.client.peer).address
        by = counted_by(limit, relay.request.head, consumer, address)
        wait = self.rate_limits.take((relay.route, by), limit, self._dispatcher.now())
        if wait:
            relay.reject(rate_limit_error(relay.route, wait))
        return bool(wait)

    def _head(self, relay: Relay, cached: _CachedHead) -> bytes:
        """Return the request head to forward, without the body framing headers."""
        request = relay.request
        lines = cached.lines + cached.decision.path_headers
        if relay.origin is not None:
            if relay.origin.is_trusted and (trusted := self._dispatcher.trusted_headers):
                lines += trusted_lines(request.head, trusted, cached.overridden)
            lines = with_origin(lines, relay.origin, relay.context.trace_id)
            return b"%b %b HTTP/1.1\r\n%b" % (request.head.method, cached.decision.target, lines)
        peer = relay.client.peer
        return b"%b %b HTTP/1.1\r\n%b%bX-Forwarded-For: %b\r\nX-Request-Id: %b\r\n" % (
            request.head.method,
            cached.decision.target,
            lines,
            _SECURE if peer.is_tls else _PLAIN,
            peer.address,
            relay.context.trace_id,
        )

    def _lines(
        self, request: Request, decision: Decision, consumer: Consumer | None, *, has_password: bool
    ) -> bytes | GatewayError:
        """Return the forwarded header lines that are constant for this request head."""
        policy: Policy = decision.policy
        cached = request.decision or self._similar.get(_similarity(request, decision))
        if (
            isinstance(cached, _CachedHead)
            and cached.decision.policy is policy
            and cached.consumer is consumer
            and cached.has_password == has_password
        ):
            return cached.lines
        names = policy.without, policy.passed
        reserved = self._reserved_headers.get(names)
        if reserved is None:
            passed = policy.passed | self._dispatcher.trusted_headers
            reserved = self._reserved_headers[names] = ReservedHeaders(policy.without, passed)
        return forwarded_request_headers(
            request.head, decision, consumer, reserved, has_password=has_password
        )


def _similarity(request: Request, decision: Decision) -> _Similarity:
    """Return a key shared by requests with the same credentials, policy and forwarded lines."""
    return (
        request.template,
        decision.route,
        decision.service,
        decision.prefix,
        decision.base,
        decision.inherited,
        decision.is_reusable,
    )


def _certificate_names(peer: Peer) -> tuple[str, ...]:
    if peer.certificate_names is None:
        peer.certificate_names = names_of_certificate(peer.certificate)
    return peer.certificate_names
