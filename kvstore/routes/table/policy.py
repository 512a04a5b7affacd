"""Routing decisions and per-route policy: timeouts, retries, limits and access rules."""

from collections.abc import Collection
from typing import Final

import msgspec

from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.addresses import Addresses
from kvstore.routes.table.cors import Cors

EVERY_CONSUMER: Final = "*"

IDEMPOTENT_METHODS: Final = frozenset({b"GET", b"HEAD", b"OPTIONS", b"PUT", b"DELETE", b"TRACE"})
"""The idempotent methods (RFC 9110 §9.2.2)."""

type Versions = tuple[tuple[int, tuple[ServiceInstance, ...]], ...]
"""The weight and the instances of some versions of one service."""


class Timeouts(msgspec.Struct, frozen=True, gc=False):
    """A route's timeouts, in seconds.

    Attributes:
        connect: The time to connect to the instance.
        response: The time from sending the request until the response starts.
        idle: The time between two chunks of a body.
        total: The time for the whole exchange, or None for no limit, as streams need.
    """

    connect: float = 2.0
    response: float = 30.0
    idle: float = 60.0
    total: float | None = None


class RetryPolicy(msgspec.Struct, frozen=True, gc=False):
    """The policy for retrying a request on another instance.

    Attributes:
        times: The maximum number of retries.
        methods: The methods to retry even if an instance may have received the request. Any method
            is retried if it cannot have arrived.
    """

    times: int = 1
    methods: frozenset[bytes] = IDEMPOTENT_METHODS


class RateLimit(msgspec.Struct, frozen=True, gc=False):
    """A route's rate limit.

    Attributes:
        requests: The number of requests allowed per period.
        seconds: The length of the period.
        burst: The number of requests allowed back to back.
        by: The key for separate counters: ``consumer``, ``address`` or ``header:NAME``. If empty,
            all requests of the route share one counter.
    """

    requests: int
    seconds: float
    burst: int
    by: str = ""


class Rules(msgspec.Struct, frozen=True, gc=False):
    """A route's access rules. Anonymous clients are always denied.

    Attributes:
        consumers: The allowed consumers; ``*`` allows all.
        groups: The allowed groups. Membership in one is enough.
    """

    consumers: frozenset[str] = frozenset()
    groups: frozenset[str] = frozenset()

    def allow(
        self, consumer: str | None, groups: Collection[str] = (), is_outsider: bool = False
    ) -> bool:
        """Return whether a consumer is allowed. None is anonymous, and ``*`` omits outsiders."""
        return consumer is not None and (
            consumer in self.consumers
            or (EVERY_CONSUMER in self.consumers and not is_outsider)
            or not self.groups.isdisjoint(groups)
        )


type Allow = Rules | Addresses
"""Either part of an ``allow``. Each is a rule of its own (``access.py``)."""


class ResponsePolicy(msgspec.Struct, frozen=True, gc=False):
    """A route's changes to its responses, including those that the gateway generates.

    Attributes:
        removed: The lowercase names of the headers that are removed or replaced.
        lines: The header lines to add, each ending in CRLF.
    """

    removed: frozenset[bytes]
    lines: bytes
    cors: Cors | None


class Policy(msgspec.Struct, frozen=True, gc=False):
    """The settings that apply to all requests of a route.

    Attributes:
        host: The ``Host`` to send, or None to keep the client's.
        headers: Header lines to add, each ending in CRLF. They replace the client's.
        without: The lowercase names of client headers to drop: those in ``headers`` and those that
            the route removes.
        body_bytes_max: The request body limit, or None for no limit.
        rules: The consumers and groups of the route's own ``allow``, or None. In a decision, a
            route that only inherits rules has one that admits every consumer.
        response: The changes to responses, or None.
        buffer: Whether to read the whole request body first, or None if the field is absent.
        maps_urls: Whether ``Location`` and cookies' paths are mapped to public URLs.
        has_auth_service: Whether a route to the chosen service may ask an auth service. The routing
            table fills in this field and the next, because they depend on other documents.
        passed: The lowercase names of the headers that only an auth service may send to it.
    """

    host: bytes | None = None
    headers: bytes = b""
    without: frozenset[bytes] = frozenset()
    timeouts: Timeouts = Timeouts()
    retry: RetryPolicy = RetryPolicy()
    body_bytes_max: int | None = None
    rate_limit: RateLimit | None = None
    rules: Rules | None = None
    response: ResponsePolicy | None = None
    buffer: bool | None = None
    maps_urls: bool = True
    has_auth_service: bool = False
    passed: frozenset[bytes] = frozenset()

    @property
    def cors(self) -> Cors | None:
        """The CORS settings, or None if CORS is left to the instances."""
        return self.response.cors if self.response else None


class Decision(msgspec.Struct, frozen=True, gc=False):
    """The routing decision for one request.

    Attributes:
        route: The route name, or empty for a call by name that has no route.
        instances: The eligible instances, at least one, sorted by name. The tuple keeps its
            identity until they change, so it can serve as a cache key.
        prefix: The start of the path that is not forwarded, because it named the service or the
            route rewrites it.
        base: The start of the forwarded path that replaces ``prefix``; empty if nothing does.
        affinity: The hash that pins the client to an instance, or None if it is not sticky.
        path_headers: The header lines to add that depend on the path. Requests with different
            paths share their other lines.
        inherited: The other routes whose ``allow`` the request must pass (``access.py``).
        other_versions: The versions that take the request if all of ``instances`` fail. Empty
            unless the weights chose its version.
        enclosing: The enclosing route whose ``allow`` counts as the request's own, if any.
        limited_by: The routes whose ``addresses`` admitted the client.
        is_reusable: Whether it depends only on the request head and the table.
    """

    route: str
    service: str
    instances: tuple[ServiceInstance, ...]
    target: bytes
    policy: Policy
    prefix: bytes = b""
    base: bytes = b""
    affinity: int | None = None
    path_headers: bytes = b""
    inherited: tuple[str, ...] = ()
    other_versions: Versions = ()
    enclosing: str = ""
    limited_by: tuple[str, ...] = ()
    is_reusable: bool = True
