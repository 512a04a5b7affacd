"""The dispatcher of every HTTP request except gRPC calls. It applies the access rules.

An HTTP/1 connection or an HTTP/2 stream passes the ``Plan`` that ``heads.py`` made of its headers.
``routes.py`` has chosen the class that serves it, such as ``JsonRequest`` or ``PreparedRest``,
whose ``start`` calls the service. Only WebSocket and the console are relayed to aiohttp.
"""

from msgspec.structs import replace

from kvstore.errors import Code, KvError
from kvstore.member.api.response import HttpResponse
from kvstore.member.server.ambient_credentials import reject_forged
from kvstore.member.server.errors import closing_response
from kvstore.member.server.heads import LONG_HEAD, RequestHeads
from kvstore.member.server.inflight_request import Plan, Shared
from kvstore.member.server.routes import FixedRequest
from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.head_parser import Request
from kvstore.shared.http.interfaces import Exchange, Receiver
from kvstore.shared.http.peer import Peer
from kvstore.util.cycles import copy_of


class Dispatcher:
    """The server's ``Handler``.

    Args:
        shared: The objects that requests use.
        heads: Plans the requests.
        checks_access: Whether the host and origin rules apply.
    """

    def __init__(self, shared: Shared, heads: RequestHeads, *, checks_access: bool) -> None:
        self.heads = heads
        self._shared = shared
        self._counters = shared.counters
        self._checks_access = checks_access

    def on_request(self, exchange: Exchange, request: Request) -> Receiver | None:
        """Start a request, and return the receiver of its body."""
        assert isinstance(request, Plan), "the server reads heads with ``self.heads``"
        self._counters.requests += 1
        # Plans are cached across connections, so they have no address.
        caller = replace(request.caller, address=exchange.peer.address.decode())
        # The longer way deducts a wait from the caller's timeout.
        is_timely = caller.timeout_seconds is None or not exchange.waited_seconds
        if request.is_usual and is_timely and 0 <= request.length <= request.body_bytes_max:
            inflight = request.start(self._shared, exchange, request, caller)
            if not request.length:
                inflight.start(b"")
            return inflight
        rejection = self._rejection(request, exchange.peer) if self._checks_access else None
        if rejection is None:
            inflight = request.start(self._shared, exchange, request, caller)
        else:
            inflight = FixedRequest(rejection, self._shared, exchange, request, caller)
        inflight.open()
        return inflight

    def _rejection(self, plan: Plan, peer: Peer) -> HttpResponse | KvError | None:
        """Return the response to a request for an unknown host or from a forged origin."""
        sender, access = plan.sender, self._shared.access
        if not sender.is_unusual:
            return None
        rejection = access.check_host(sender.headers)
        if rejection is not None:
            return rejection
        has_auth = self._shared.service.machine.auth.enabled
        try:
            reject_forged(sender.method, plan.path, sender.headers, peer, access, has_auth=has_auth)
        except KvError as error:
            return copy_of(error)
        return None

    def error_response(self, error: HttpError) -> bytes:
        """Encode the response to a head that is late, too long or malformed."""
        if error.status == 408:
            return closing_response(408, Code.DEADLINE_EXCEEDED, str(error))
        if error.status == 431:
            return closing_response(431, Code.INVALID_ARGUMENT, LONG_HEAD)
        return closing_response(400, Code.INVALID_ARGUMENT, str(error))
