"""The call that asks an auth service whether to admit a request.

A check is a GET with the client's headers and no body. It runs on a ``Relay`` of its own, so it is
balanced, retried, timed out, traced, counted and logged like any call, under the route name
``issuers/NAME``. ``AuthCheck`` takes the place of that relay's client, and collects the response.
The client's own relay waits for it, and holds the start of the request body.

The check goes directly to an instance, because a call through the routes could need a check itself.
"""

from functools import lru_cache
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from kvstore.gateway.proxy.auth_messages import (
    DENIAL_BYTES_MAX,
    admission,
    check_head,
    denial,
    failure_error,
)
from kvstore.gateway.proxy.relay import Relay
from kvstore.routes.table.availability import unavailable_error
from kvstore.routes.table.policy import Decision, Policy, Timeouts
from kvstore.routes.table.routes import RouteTarget
from kvstore.shared.http.client import SUCCESSES
from kvstore.shared.http.head_parser import Request, ResponseHead
from kvstore.shared.http.request_head import RequestHead

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvstore.gateway.proxy.dispatcher import Dispatcher
    from kvstore.routes.callers.auth_service import Admission, AuthService
    from kvstore.routes.errors import GatewayError
    from kvstore.shared.http.interfaces import Receiver

_CUT_SHORT: Final = "Its response ended early"
_TOO_LARGE: Final = f"Its denial has a body of more than {DENIAL_BYTES_MAX // 1024} KiB"


class _CheckRelay(Relay):
    """A relay that keeps the instance's response head, or the reason why there is none."""

    __slots__ = ("failure", "response")

    def __init__(self, dispatcher: Dispatcher, check: AuthCheck, request: Request) -> None:
        super().__init__(dispatcher, check, request)
        self.response: ResponseHead | None = None
        self.failure = ""

    @property
    def is_admitted(self) -> bool:
        return False

    def on_response(self, response: ResponseHead, first: bytes, *, is_whole: bool) -> None:
        self.response = response
        super().on_response(response, first, is_whole=is_whole)

    def reject(self, rejection: GatewayError) -> None:
        # The detail may hold an instance's address, so only the check's log line has it.
        self.failure = rejection.title
        super().reject(rejection)


class AuthCheck:
    """One check, and the ``Exchange`` to which its relay responds.

    Args:
        waiting: The client's request. It is rejected unless the auth service admits it.
        secrets: The request headers that carry the gateway's own credentials.
        on_admitted: Continues the request.
    """

    __slots__ = ("_body", "_on_admitted", "_relay", "_secrets", "_service", "_waiting", "peer")

    def __init__(
        self,
        service: AuthService,
        waiting: Relay,
        secrets: frozenset[bytes],
        on_admitted: Callable[[Admission], None],
    ) -> None:
        self._service = service
        self._waiting = waiting
        self._secrets = secrets
        self._on_admitted = on_admitted
        self._relay: _CheckRelay | None = None
        """The call in flight. It refers to this check, so it is dropped when the check ends."""
        self._body = b""
        """The response body, which stops growing once it exceeds ``DENIAL_BYTES_MAX``."""
        self.peer = waiting.client.peer

    def start(self, dispatcher: Dispatcher) -> None:
        """Send the check. The request may be rejected before this returns."""
        service, waiting = self._service, self._waiting
        head = RequestHead(b"GET", service.path, waiting.request.head.headers)
        request = Request(head, waiting.request.host, 0, True, b"", False)
        relay = self._relay = _CheckRelay(dispatcher, self, request)
        parent = waiting.context
        relay.context = replace(parent, span_id=relay.context.span_id, parent_id=parent.span_id)
        relay.service, relay.route, relay.origin = service.service, service.route, waiting.origin
        waiting.task = self
        services = dispatcher.table.services
        instances = services.instances(service.service)
        if not instances:
            relay.reject(unavailable_error(services, [RouteTarget(service.service)], relay.route))
            return
        policy = _policy(service.timeout_seconds)
        decision = Decision(relay.route, service.service, instances, service.path, policy)
        relay.begin(decision, check_head(service, waiting, self._secrets))

    def cancel(self) -> None:
        """Abort the check, because the client has left."""
        relay, self._relay = self._relay, None
        if relay is not None:
            relay.on_client_lost()

    def _end(self, failure: str = "") -> None:
        relay, self._relay = self._relay, None
        if relay is None:
            return
        service, waiting, response = self._service, self._waiting, relay.response
        waiting.task = None
        failure = failure or relay.failure
        if failure or response is None:
            waiting.reject(failure_error(service, failure))
        elif response.status in SUCCESSES:
            self._on_admitted(admission(service, response, waiting.request.head, self._secrets))
        elif len(self._body) > DENIAL_BYTES_MAX:
            waiting.reject(failure_error(service, _TOO_LARGE))
        else:
            waiting.reject(denial(service, response, self._body, waiting))

    # --- Exchange: the response -------------------------------------------------------------------

    def respond(self, head: bytes, body: bytes) -> None:
        """Take a complete response."""
        del head
        self._body = body
        self._end()

    def begin_response(self, head: bytes, length: int, first: bytes = b"") -> None:
        """Take the start of the body."""
        del head, length
        self._body = first

    def write(self, data: bytes) -> None:
        """Take more of the body."""
        if len(self._body) <= DENIAL_BYTES_MAX:
            self._body += data

    write_framed = write

    def end_response(self, trailers: bytes = b"") -> None:
        """End the check. Trailers neither name the user nor are passed."""
        del trailers
        self._end()

    def abort(self) -> None:
        """Fail the check, even if its status was a success."""
        self._end(_CUT_SHORT)

    # --- Exchange: a client that has sent everything, and is never slow ---------------------------

    is_stream = is_slow = is_chunked = is_awaited = False
    is_open = True
    waited_seconds = 0.0
    transport = None
    trailers = b""

    def send_interim(self, head: bytes) -> None:
        """Ignore an interim response."""

    def begin_tunnel(self, head: bytes) -> None:
        """Do nothing: a check requests no upgrade."""

    def replace_receiver(self, receiver: Receiver) -> None:
        """Do nothing: a check has no request body."""

    def send_continue(self) -> None:
        """Do nothing: a check has no request body."""

    pause_body = resume_body = discard_body = send_continue


@lru_cache(maxsize=64)
def _policy(seconds: float) -> Policy:
    """Return a check's policy, which leaves time to retry a connection that times out."""
    return Policy(
        timeouts=Timeouts(min(Timeouts().connect, seconds / 2), seconds, seconds, seconds)
    )
