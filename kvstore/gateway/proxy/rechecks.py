"""Checks the requests in flight again after routes, consumers or issuers have changed.

A WebSocket, an event stream or a gRPC call can outlast the access that admitted it. Each request
gets the verdict that a new one would get, and its relay ends it if it is or becomes such a stream.

Only a change of access counts. Weights, missing instances and rate limits do not, a token is judged
as of the start of its request, and an auth service's admission stands while its check is the same.
"""

import asyncio
import enum
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from kvstore.gateway.proxy.forgery import forgery_error
from kvstore.gateway.proxy.relay import Relay
from kvstore.routes.callers.authenticator import KeyRefresh
from kvstore.routes.callers.certificates import names_of_certificate
from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.callers.passwords import PasswordCheck
from kvstore.routes.errors import GatewayError

if TYPE_CHECKING:
    from kvstore.gateway.consumer_registry import ConsumerRegistry
    from kvstore.gateway.proxy.dispatcher import Dispatcher
    from kvstore.routes.callers.auth_service import AuthService

SETTLE_SECONDS: Final = 0.5
"""The delay of a check. Routes and consumers from one transaction arrive on separate watches."""
SLICE_REQUESTS: Final = 100
"""The number of requests to check in one iteration of the event loop."""

_UNAVAILABLE: Final = 503
_MOVED: Final = GatewayError(503, "The request now belongs to another service", "Send it again.")


class _Verdict(enum.Enum):
    UNKNOWN = enum.auto()
    """The credentials cannot be verified yet."""


class Rechecks:
    """Revokes the requests in flight that the current documents would not forward alike.

    Attributes:
        is_due: Set this after a document has changed.
    """

    def __init__(self, registry: ConsumerRegistry, dispatcher: Dispatcher) -> None:
        self._registry = registry
        self._dispatcher = dispatcher
        self.is_due = asyncio.Event()

    async def run(self) -> None:
        """Check after each change, until canceled."""
        undecided: list[Relay] = []
        while undecided or await self.is_due.wait():
            await asyncio.sleep(SETTLE_SECONDS)
            if self.is_due.is_set():
                self.is_due.clear()
                undecided = [it for it in self._dispatcher.in_flight() if isinstance(it, Relay)]
            undecided = await self._check(undecided)

    async def _check(self, relays: list[Relay]) -> list[Relay]:
        """Give each request its verdict, and return those that have none yet."""
        undecided = []
        for count, relay in enumerate(relays, 1):
            if relay.is_admitted:
                verdict = await self._verdict(relay)
                if verdict is _Verdict.UNKNOWN:
                    undecided.append(relay)
                else:
                    relay.revocation = verdict
            if count % SLICE_REQUESTS == 0:
                await asyncio.sleep(0)
        return undecided

    async def _verdict(self, relay: Relay) -> GatewayError | _Verdict | None:
        """Return why a request must end, or None if it may continue."""
        table, head = self._dispatcher.table, relay.request.head
        address = (relay.origin or relay.client.peer).address
        decision = table.decide(head, 0.0, is_public=relay.is_public, address=address)
        # Only the error for a lack of instances has this status and a service.
        if isinstance(decision, GatewayError) and not (
            decision.status == _UNAVAILABLE and decision.service
        ):
            return decision
        route = table.routes.by_name.get(decision.route)
        if relay.service not in (route.services if route else (decision.service,)):
            return _MOVED
        policy = table.access_policy(decision)
        if policy is None or policy.rules is None:
            return None
        consumer = await self._identify(relay, is_delegated=bool(table.to_ask(decision)))
        if isinstance(consumer, GatewayError | _Verdict):
            return consumer
        if services := table.to_ask(decision, consumer):
            consumer = _still_admitted(relay, services)
        if consumer and consumer.is_ambient and (forged := forgery_error(head, policy)):
            return forged
        return table.denial(decision, consumer, is_public=relay.is_public)

    async def _identify(
        self, relay: Relay, *, is_delegated: bool
    ) -> Consumer | GatewayError | _Verdict | None:
        registry, head = self._registry, relay.request.head
        names = names_of_certificate(relay.client.peer.certificate)
        began = relay.began_ns / 1e9
        result = registry.consumers.identify(head, names, began, is_delegated=is_delegated)
        if isinstance(result, Consumer) and result.secrets:
            # Unlike a token, a key can be revoked by setting its expiry.
            now = self._dispatcher.wall_clock() / 1e9
            result = registry.consumers.identify(head, names, now, is_delegated=is_delegated)
        if isinstance(result, KeyRefresh):
            name, keys = result.issuer.name, registry.keys
            is_fetching = result.issuer.keys_url and name not in {*keys.published, *keys.failures}
            return _Verdict.UNKNOWN if is_fetching else result.otherwise
        if not isinstance(result, PasswordCheck):
            return result
        checked = await registry.complete(head, names, result, is_delegated=is_delegated)
        is_busy = isinstance(checked, GatewayError) and checked.status == _UNAVAILABLE
        return _Verdict.UNKNOWN if is_busy else checked


def _still_admitted(relay: Relay, services: tuple[AuthService, ...]) -> Consumer | None:
    """Return a request's user with its current groups, if the same check admitted it."""
    admission = relay.admission
    if admission is None or len(services) > 1:
        return None
    old, new = admission.service, services[0]
    if (old.name, old.service, old.path) != (new.name, new.service, new.path):
        return None
    return replace(admission.consumer, groups=new.groups)
