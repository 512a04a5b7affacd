"""The relay of one request to an instance, and of its response back to the client.

Bodies are streamed with backpressure in both directions, so a request never buffers more than a few
chunks, unless its route has ``buffer`` (``buffering.py``, ``response_spool.py``).
"""

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from kvstore.gateway import grpc_status
from kvstore.gateway.proxy.buffering import BODY_BYTES_MAX, TOO_LARGE, BufferedBody
from kvstore.gateway.proxy.response_spool import ResponseSpool, is_live
from kvstore.gateway.proxy.retries import REPLAY_BYTES_MAX, Attempts
from kvstore.gateway.proxy.tunnel import Tunnel
from kvstore.gateway.proxy.websocket import POLICY_VIOLATION, Frames
from kvstore.gateway.telemetry.request_record import RequestOutcome
from kvstore.gateway.telemetry.waits import Wait
from kvstore.routes.errors import GatewayError, date_line
from kvstore.routes.headers.public_urls import (
    PublicUrls,
    find_urls,
    has_full_location,
    with_proxy_prefix,
)
from kvstore.routes.headers.request_headers import forwarded_trailers, has_connection_login
from kvstore.routes.headers.response_headers import HeaderEdits, forwarded_response_head
from kvstore.routes.headers.sse import Events, is_event_stream
from kvstore.routes.table.availability import timeout_error
from kvstore.routes.table.table import RouteResponse
from kvstore.shared.http.bodies import CHUNKED, NO_BODY
from kvstore.shared.http.client import ClientConnection, UploadCutError
from kvstore.shared.http.errors import describe_connect_error, is_refused
from kvstore.shared.http.head_parser import SWITCHING, Request, ResponseHead
from kvstore.shared.http.upgrades import WEBSOCKET, accepted_protocols
from kvstore.shared.tracing.propagation import formats_of, lines, passed_through

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvstore.gateway.proxy.dispatcher import Dispatcher
    from kvstore.gateway.proxy.load_balancer import InstanceState
    from kvstore.routes.callers.auth_service import Admission
    from kvstore.routes.headers.client_ip import Origin
    from kvstore.routes.table.policy import Decision
    from kvstore.routes.table.table import RoutingTable
    from kvstore.shared.http.h2.client import ClientStream
    from kvstore.shared.http.interfaces import Exchange

_BODILESS: Final = frozenset({204, 304})
STREAM_SECONDS: Final = 1.0
"""How long upgraded connections and event streams continue once draining starts. The same timeout
then applies to closing them.
"""
GRPC_SILENCE_SECONDS: Final = 3.0
"""During a drain, a gRPC call that is open in both directions ends after this much silence. Such a
call, like a watch, lasts until its client leaves, and the client reconnects.
"""
TRACE: Final = "trace"
"""The metadata key with which an instance requests additional trace header formats."""
BUFFERED_BYTES_MAX: Final = 64 * 1024
"""The limit on request body bytes buffered while connecting. Beyond it, reading pauses."""
INTERIM_RESPONSES_MAX: Final = 32
"""Further interim responses are dropped, because no backpressure applies to them."""


class Cancelable(Protocol):
    """Work that a request waits for, such as a task."""

    def cancel(self) -> object:
        """Stop the work."""


class Relay:
    """One request and its response.

    Attributes:
        admission: An auth service's decision to admit the request, or None.
        began_ns: When the request head arrived, in Unix nanoseconds.
        edits: The changes to the response headers, which also apply to the gateway's errors.
        is_public: Whether the request arrived on a public address.
        origin: The request's origin, or None if the gateway trusts no proxies.
        revocation: Why the request must end if it is a stream (``rechecks.py``), or None.
        service: The requested service, or empty if it is unknown.
        last_activity: The time of the last activity, on the loop's clock.
        status: The response status, or 0 before the response starts.
        task: The pending authentication, connection attempt or work on a buffered body.
    """

    __slots__ = (
        "_attempts",
        "_began",
        "_body",
        "_body_bytes_max",
        "_buffered",
        "_cause",
        "_decision",
        "_dispatcher",
        "_error",
        "_grpc_code",
        "_has_length",
        "_head",
        "_interim_responses",
        "_is_body_complete",
        "_is_ended",
        "_may_spool",
        "_received_bytes",
        "_replay",
        "_sent_bytes",
        "_server",
        "_spool",
        "_spooling",
        "_stream",
        "_streamed",
        "_table",
        "_trailers",
        "admission",
        "began_ns",
        "client",
        "consumer",
        "context",
        "edits",
        "is_public",
        "last_activity",
        "origin",
        "request",
        "revocation",
        "route",
        "service",
        "status",
        "task",
    )

    def __init__(
        self, dispatcher: Dispatcher, client: Exchange, request: Request, is_public: bool = False
    ) -> None:
        self._dispatcher = dispatcher
        self.client = client
        self.request = request
        self.is_public = is_public
        self.context = dispatcher.on_begun(self, request.head.headers)
        self.began_ns = dispatcher.wall_clock()
        self.last_activity = dispatcher.now()
        self._began = dispatcher.clock()
        self.consumer = self.service = self.route = ""
        self.status = 0
        self.origin: Origin | None = None
        self.edits: HeaderEdits | None = None
        self.task: Cancelable | None = None
        self.admission: Admission | None = None
        self.revocation: GatewayError | None = None
        self._decision: Decision | None = None
        self._table: RoutingTable | None = None
        """The table that a queued request's instances come from."""
        self._head = b""
        """The head to forward, without the body framing headers."""
        self._buffered = b""
        """Body bytes received but not yet forwarded."""
        self._body: BufferedBody | None = None
        """The body while it is being buffered, and afterward if it is in a file."""
        self._replay: list[bytes] | None = None
        """All body bytes received so far, or None if the request cannot be repeated."""
        self._trailers = b""
        self._interim_responses = 0
        self._is_body_complete = request.length == 0
        self._server: ClientConnection | ClientStream | None = None
        self._attempts = Attempts(dispatcher)
        self._error = self._cause = ""
        self._grpc_code: int | None = None
        self._has_length = False
        """Whether a streamed response declares its length to the client."""
        self._is_ended = False
        self._sent_bytes = 0
        self._received_bytes = 0
        self._body_bytes_max: int | None = None
        self._stream: Frames | Tunnel | Events | None = None
        """A long-lived response, which ends when its instance or the gateway drains."""
        self._streamed: ResponseHead | None = None
        """The head of a response that did not arrive whole."""
        self._may_spool = False
        self._spool: ResponseSpool | None = None
        """The part of the response that the client has not taken, while it is behind."""
        self._spooling: asyncio.Task[None] | None = None

    # --- Buffering --------------------------------------------------------------------------------

    @property
    def _caller(self) -> str:
        return self.consumer or (self.origin or self.client.peer).address.decode()

    def buffer(self, decision: Decision, on_buffered: Callable[[], None]) -> None:
        """Read the whole request body, and then call ``on_buffered``."""
        self._decision = decision
        self._body_bytes_max = decision.policy.body_bytes_max
        if self._is_ended or self._is_too_long(max(self.request.length, self._received_bytes)):
            return
        if self.request.length > BODY_BYTES_MAX:
            self.reject(TOO_LARGE)
            return
        self.client.send_continue()
        self.client.resume_body()
        self._body = body = BufferedBody(self._dispatcher.buffer_space, self._caller, self.client)
        self.task = self._dispatcher.new_task(self._collect(body, on_buffered))
        received, self._buffered = self._buffered, b""
        if error := body.add(received, is_last=self._is_body_complete):
            self.reject(error)

    async def _collect(self, body: BufferedBody, on_buffered: Callable[[], None]) -> None:
        try:
            data = await body.collect()
        except OSError as error:
            self.reject(self._dispatcher.buffer_space.file_error(error))
            return
        self.task = None
        if data is not None:
            body.close()
            self._body, self._buffered = None, data
        # Django and other WSGI applications read only a body with a length. Trailers need chunks.
        length = CHUNKED if self._trailers else body.size_bytes
        head = self.request.head if length else self.request.head.with_empty_body()
        self.request = msgspec.structs.replace(
            self.request,
            head=head,
            length=length,
            expects_continue=False,
            decision=None,
            template=None,
        )
        self.last_activity = self._dispatcher.now()
        on_buffered()

    async def _send_file(
        self, body: BufferedBody, connection: ClientConnection | ClientStream
    ) -> None:
        def write(data: bytes, is_last: bool) -> None:
            self.last_activity = self._dispatcher.now()
            if is_last:
                self._write_last(connection, data)
            else:
                connection.write(data, is_last=False)

        try:
            await body.send(write)
        except OSError as error:
            connection.abort()
            self._server = None
            rejection = self._dispatcher.buffer_space.file_error(error)
            if self.status:
                self._abort("buffer_unreadable")
            else:
                self.reject(rejection)

    def _start_spool(self, server: ClientConnection | ClientStream) -> bool:
        """Start spooling the response, or return False if there is no space."""
        spool = ResponseSpool(self._dispatcher.spool_space, self._caller, server, self.client)
        if not spool.open():
            return False
        self._spool = spool
        self._spooling = self._dispatcher.new_task(self._drain_spool(spool))
        return True

    async def _drain_spool(self, spool: ResponseSpool) -> None:
        try:
            await spool.drain(self._send_spooled)
        except OSError as error:
            self._dispatcher.spool_space.log_file_error("response", error)
            if self._server is not None:
                self._server.abort()
                self._server = None
            self._abort("buffer_unreadable")
            return
        if not self.client.is_open:
            # ``on_client_lost`` follows.
            return
        spool.close()
        self._spool = self._spooling = None
        if spool.trailers is not None:
            self._end(spool.trailers)

    def _send_spooled(self, data: bytes) -> None:
        if self.client.is_open:
            self.last_activity = self._dispatcher.now()
            self._sent_bytes += len(data)
            self.client.write(data)

    # --- To the instance --------------------------------------------------------------------------

    def begin(self, decision: Decision, head: bytes) -> None:
        """Forward the request to an instance."""
        if self._dispatcher.retry_budgets.used:
            self._dispatcher.retry_budgets.refill(decision.service)
        if self._is_ended:
            return
        self._decision = decision
        self._head = head
        if has_connection_login(head):
            self._attempts.owner = self.client.peer
        self._body_bytes_max = limit = decision.policy.body_bytes_max
        if limit is not None and self._is_too_long(max(self.request.length, self._received_bytes)):
            return
        if (
            self.request.length
            and self.request.head.method in decision.policy.retry.methods
            and max(self.request.length, self._received_bytes) <= REPLAY_BYTES_MAX
        ):
            self._replay = [self._buffered]
        if self.request.expects_continue:
            self.client.send_continue()
        self._attempt(decision)

    def _attempt(self, decision: Decision, reason: str = "") -> None:
        state = self._attempts.begin(decision, reason)
        if state is None:
            self._table = self._dispatcher.table
            resume = partial(self._resume, reason)
            self._attempts.wait_for_room(decision, resume, self.reject)
            return
        if self._attempts.slot is not None and self._may_be_silent:
            self._attempts.release_slot(is_stream=False)
        connection = self._attempts.idle_connection(state, decision, self.request)
        if connection is None:
            self.task = self._dispatcher.new_task(self._connect(state, decision))
        else:
            self._send(connection, state)

    def _resume(self, reason: str) -> None:
        decision = self._decision
        assert decision is not None, "a request is routed before it is queued"
        if self._table is not self._dispatcher.table:
            # A deployment may have replaced the instances that the request waits for.
            address = (self.origin or self.client.peer).address
            decision = self._dispatcher.with_current_instances(decision, self.request, address)
            self._decision = decision
        self._table = None
        # The time in the queue is not the instance's.
        self.last_activity = self._dispatcher.now()
        self._attempt(decision, reason)

    def _retry(self, reason: str, decision: Decision, *, is_free: bool = False) -> None:
        if self._attempts.may_retry(decision, is_free=is_free):
            self._attempt(decision, reason)
        else:
            self.reject(self._attempts.failure)

    async def _connect(self, state: InstanceState, decision: Decision) -> None:
        try:
            pool = state.pool_for(self.request)
            connection = await pool.connect(decision.policy.timeouts.connect)
        except OSError as error:
            self.task = None
            state.is_down = is_refused(error)
            title = f"Service {decision.service} cannot be reached"
            self._attempts.fail(title, describe_connect_error(error))
            # Nothing was sent, so any method is safe to retry.
            if state.is_down and self._attempts.excuse_refusal(decision):
                self._attempt(decision, "connection_refused")
            else:
                self._retry("connection_refused", decision)
            return
        self.task = None
        if self._is_ended:
            connection.abort()
        else:
            self._send(connection, state)

    def _send(self, connection: ClientConnection | ClientStream, state: InstanceState) -> None:
        self._server = connection
        if self._attempts.owner is not None and isinstance(connection, ClientConnection):
            connection.owner = self._attempts.owner
        request = self.request
        head = self._head + self._trace_lines(state)
        if request.upgrade:
            head += b"Connection: Upgrade\r\nUpgrade: %b\r\n" % request.upgrade
        buffered, self._buffered = self._buffered, b""
        is_whole = self._is_body_complete and not self._trailers
        # In HTTP/1, only a chunked body can have trailers.
        length = CHUNKED if request.has_trailers and request.length else request.length
        if self._body is not None:
            connection.send(self, request.head.method, head, length, b"", is_whole=False)
            self.task = self._dispatcher.new_task(self._send_file(self._body, connection))
            return
        connection.send(self, request.head.method, head, length, buffered, is_whole=is_whole)
        if self._trailers:
            self._write_last(connection, b"")
        elif not is_whole:
            self.client.resume_body()

    def _trace_lines(self, state: InstanceState) -> bytes:
        metadata = state.instance.metadata
        formats = formats_of(metadata[TRACE]) if TRACE in metadata else ()
        if self._dispatcher.is_tracing:
            return lines(self.context, formats)
        assert self._decision is not None, "a request is routed before it is sent"
        headers = self.request.head.headers
        if removed := self._decision.policy.without:
            headers = tuple(field for field in headers if field[0] not in removed)
        return passed_through(headers, formats)

    def _write_last(self, connection: ClientConnection | ClientStream, data: bytes) -> None:
        assert self._decision is not None, "a request is routed before it is sent"
        trusted = self._dispatcher.trusted_headers
        trailers = forwarded_trailers(self._trailers, self._decision.policy, trusted)
        connection.write(data, is_last=True, trailers=trailers)

    def on_body(self, data: bytes, *, is_last: bool) -> None:
        """Forward or buffer a chunk of the request body."""
        self.last_activity = self._dispatcher.now()
        self._received_bytes += len(data)
        if self._is_ended or self._is_too_long(self._received_bytes):
            return
        self._is_body_complete = is_last
        self._trailers = self.client.trailers
        if self._received_bytes > REPLAY_BYTES_MAX:
            self._replay = None
        elif self._replay is not None and data:
            self._replay.append(data)
        if self._server is None:
            self._keep(data, is_last=is_last)
        elif self._trailers:
            self._write_last(self._server, data)
        else:
            self._server.write(data, is_last=is_last)

    def _keep(self, data: bytes, *, is_last: bool) -> None:
        """Keep body data until there is a connection to an instance."""
        if self._body is None:
            self._buffered += data
            if len(self._buffered) >= BUFFERED_BYTES_MAX:
                self.client.pause_body()
        elif error := self._body.add(data, is_last=is_last):
            self.reject(error)

    def _is_too_long(self, size: int) -> bool:
        """Reject the request and return True if its body exceeds the route's limit."""
        limit = self._body_bytes_max
        if limit is None or size <= limit:
            return False
        server, self._server = self._server, None
        if server is not None:
            server.abort()
        if self.status:
            self._abort("body_too_long")
        else:
            detail = f"The route accepts at most {limit} bytes (body_limit)."
            self.reject(GatewayError(413, "Request body too large", detail))
        return True

    def on_server_slow(self, *, is_slow: bool) -> None:
        """Apply the instance's backpressure to the request body."""
        if self._body is not None:
            self._body.on_server_slow(is_slow=is_slow)
        elif is_slow:
            self.client.pause_body()
        else:
            self.client.resume_body()

    # --- Back to the client -----------------------------------------------------------------------

    def on_interim(self, response: ResponseHead) -> None:
        """Forward an interim response, such as 103 Early Hints."""
        self._interim_responses += 1
        if self._interim_responses <= INTERIM_RESPONSES_MAX:
            head = self._with_public_urls(forwarded_response_head(response, b""), response.status)
            self.client.send_interim(self._without_removed(head))

    def _without_removed(self, lines: bytes) -> bytes:
        return lines if self.edits is None else HeaderEdits(self.edits.removed).apply(lines)

    def on_response(self, response: ResponseHead, first: bytes, *, is_whole: bool) -> None:
        """Forward the response head and the first chunk of the body."""
        self.last_activity = self._dispatcher.now()
        status = response.status
        head = response.forwarded
        if head is None:
            head = response.forwarded = forwarded_response_head(response, self.request.head.method)
            response.has_urls = find_urls(head) is not None
        if response.has_urls:
            head = self._with_public_urls(head, status)
        if self.edits is not None:
            head = self.edits.apply(head)
        if status == SWITCHING:
            self._switch_protocols(response, head, first)
            return
        self.status = status
        if self.request.is_grpc:
            self._grpc_code = grpc_status.parse_status(head)
        has_body = self.request.head.method != b"HEAD" and status not in _BODILESS
        self._sent_bytes = len(first)
        if is_whole and has_body and response.length == len(first):
            self._server = None
            self.client.respond(head, first)
            self._finish()
            return
        self._replay, self._streamed = None, response
        length = response.length if has_body else NO_BODY
        if not is_whole and (length == 0 or (length > 0 and b"\r\ntrailer: " in head)):
            # HTTP/2 allows trailers after a body of known length, but HTTP/1 does not.
            length = CHUNKED
        self._has_length = length >= 0
        if self._decision is not None and self._decision.policy.buffer:
            self._may_spool = not (is_whole or self.request.is_grpc or is_live(response))
        self.client.begin_response(head, length, first)
        if is_whole:
            self._end()
        elif (
            response.length < 0
            # Only EventSource, which always uses GET, reconnects when its stream ends.
            and self.request.head.method == b"GET"
            and is_event_stream(response.headers)
        ):
            self._stream = Events()
            self._stream.forward(first)
            self._attempts.on_stream()
        elif response.length < 0 and self._attempts.slot is not None:
            is_stream = self.request.is_grpc or is_event_stream(response.headers)
            self._attempts.release_slot(is_stream=is_stream)

    def _switch_protocols(self, response: ResponseHead, head: bytes, first: bytes) -> None:
        """Relay the connection in both directions, if the client asked for the new protocol."""
        offered = self.request.upgrade
        protocols = offered and accepted_protocols(offered, response.headers)
        if not protocols:
            if self._server is not None:
                self._server.abort()
            self.on_lost("it switched to a protocol that was not requested", response_started=True)
            return
        self.status = SWITCHING
        self.client.begin_tunnel(b"%bConnection: Upgrade\r\nUpgrade: %b\r\n" % (head, protocols))
        self._stream = Frames() if protocols.lower() == WEBSOCKET else Tunnel()
        self._attempts.on_stream()
        self.on_response_body(first, is_last=False)

    def _with_public_urls(self, head: bytes, status: int) -> bytes:
        decision, state, origin = self._decision, self._attempts.state, self.origin
        if decision is None or state is None or not decision.policy.maps_urls:
            return head
        request = self.request.head
        is_moved = decision.target != request.target or (origin is not None and origin.prefix)
        if not (is_moved or has_full_location(head)):
            return head
        table, address = self._dispatcher.table, state.instance.address
        urls = PublicUrls(table, request, decision, address, origin, self.is_public)
        return urls.apply(head, status)

    def on_response_body(self, data: bytes, *, is_last: bool, trailers: bytes = b"") -> None:
        """Forward a chunk of the response body."""
        self.last_activity = self._dispatcher.now()
        if self._spool is not None:
            self._spool.add(data, is_last=is_last, trailers=trailers)
            if is_last:
                self._server = None
                self._attempts.complete_ahead(self.status)
            return
        if self._stream is not None:
            data = self._stream.forward(data)
        self._sent_bytes += len(data)
        self.client.write(data)
        if is_last:
            self._end(trailers)

    def on_client_slow(self, *, is_slow: bool) -> None:
        """Spool the response body, or apply the client's backpressure to it."""
        if self._spool is not None:
            self._spool.wake()
        elif self._server is not None:
            if not is_slow:
                self._server.resume()
            elif not (self._may_spool and self._start_spool(self._server)):
                self._server.pause()

    # --- Completion -------------------------------------------------------------------------------

    def on_lost(
        self, reason: str | UploadCutError, *, response_started: bool, unread: bytes | None = None
    ) -> None:
        """Retry or fail the request after the instance's connection closed early."""
        was_kept_alive = self._attempts.was_idle and isinstance(self._server, ClientConnection)
        self._server = None
        self._cancel_task()
        decision = self._decision
        assert decision is not None, "a request is routed before it is sent"
        if isinstance(reason, UploadCutError):
            # Any client can cause this, by sending a large body to an endpoint that ignores it.
            title = f"Service {decision.service} did not read the whole request"
            self._attempts.failure = GatewayError(502, title, f"The instance {reason}.")
            self._attempts.end()
        else:
            self._attempts.fail(f"Service {decision.service} did not respond", reason)
        if self.status:
            self._cause = str(reason)
            self._abort("backend_lost")
            return
        if unread is not None:
            # The server never read the request, for example because it raced with a GOAWAY.
            self._buffered = unread
            self._retry("refused_unread", decision, is_free=True)
            return
        # An idle connection may have closed while the request was in transit. The instance may
        # still have received it, so retry only idempotent requests whose body was kept.
        is_repeatable = self.request.head.method in decision.policy.retry.methods
        if response_started or not is_repeatable or (self.request.length and self._replay is None):
            self.reject(self._attempts.failure)
            return
        self._buffered = b"".join(self._replay or ())
        # Many idle connections can expire together, which is no sign of overload.
        self._retry("connection_lost", decision, is_free=was_kept_alive)

    def on_canceled(self, reason: str) -> None:
        """Note why the server gives up on the client."""
        self._cause = reason

    def on_client_eof(self) -> bool:
        """Pass a tunnel's half-close on to the instance, and return whether that was possible."""
        stream, server = self._stream, self._server
        if not (isinstance(stream, Tunnel) and isinstance(server, ClientConnection)):
            return False
        self.last_activity = self._dispatcher.now()
        stream.is_half_closed = server.half_close()
        return stream.is_half_closed

    def on_client_lost(self) -> None:
        """Abort the request because the client disconnected."""
        if wait := self.wait(self._dispatcher.now()):
            self._attempts.abandon(wait.seconds)
        server, self._server = self._server, None
        if server is not None:
            self._attempts.disconnect(server)
        self._error = "client_lost"
        if self._stream is None:
            self._cause = self._cause or "its connection or stream was closed"
        self._grpc_code = grpc_status.CANCELLED
        self._finish()

    @property
    def stream_kind(self) -> str:
        """The kind of long-lived stream, or an empty string."""
        if isinstance(self._stream, Tunnel):
            return "tunnel"
        if self._stream is not None:
            return "websocket" if isinstance(self._stream, Frames) else "events"
        return "grpc" if self.status and self.request.is_grpc else ""

    @property
    def is_admitted(self) -> bool:
        """Whether a client's request has passed its access rules, and has not ended."""
        return self._decision is not None and not self._is_ended

    @property
    def _is_revoked(self) -> bool:
        """Whether this is a stream that has lost its access. Other requests may finish."""
        if self.revocation is None:
            return False
        has_events = self._streamed is not None and is_event_stream(self._streamed.headers)
        return has_events or self.status == SWITCHING or self.request.is_grpc

    def wait(self, now: float) -> Wait | None:
        """Return the service and instance that owe a response, and for how many seconds."""
        if self.status or self._server is None or self.client.is_awaited or self._may_be_silent:
            return None
        return Wait(self.service, self._attempts.instance, now - self.last_activity)

    @property
    def _may_be_silent(self) -> bool:
        """Whether this is a gRPC call without a deadline, which may be an idle stream."""
        return self.request.is_grpc and not self.request.head.first(b"grpc-timeout")

    def is_overdue(self, now: float) -> bool:
        """Return whether the request has timed out, or is a stream that must end."""
        if self._decision is None:
            return False
        if self._is_revoked:
            return True
        if self._stream is not None and self._must_drain_stream(self._stream, now):
            return True
        timeouts = self._decision.policy.timeouts
        if self.status == SWITCHING:
            # After a half-close, only a write can show that the client has left.
            is_half_closed = isinstance(self._stream, Tunnel) and self._stream.is_half_closed
            return is_half_closed and now - self.last_activity > timeouts.idle
        if timeouts.total is not None and self._dispatcher.clock() - self._began > timeouts.total:
            return True
        if self.request.is_grpc:
            # The client sets the deadline, because gRPC streams may be silent for a long time.
            return self._must_drain_grpc(now)
        if self.client.is_awaited or self._attempts.is_queued:
            # These waits have their own timeouts, and are not the instance's fault.
            self.last_activity = now
            return False
        waited = now - self.last_activity
        return waited > (timeouts.idle if self.status else timeouts.response)

    def _must_drain_stream(self, stream: Frames | Tunnel | Events, now: float) -> bool:
        """Return whether a stream must end because the instance or the gateway is draining."""
        return now > self._attempts.draining_since + STREAM_SECONDS * (2 if stream.is_ending else 1)

    def _must_drain_grpc(self, now: float) -> bool:
        """Return whether this is a silent gRPC stream whose instance or gateway is draining."""
        # The response to a complete request may be finite, however long the instance is silent.
        if not self.status or self._is_body_complete or self.client.is_slow:
            return False
        return now > max(self._attempts.draining_since, self.last_activity) + GRPC_SILENCE_SECONDS

    def expire(self) -> None:
        """End the request because it timed out, its instance is draining, or it lost its access."""
        if self.revocation is not None and self._is_revoked:
            self._revoke(self.revocation)
            return
        if self._attempts.is_queued:
            self.reject(self._attempts.failure)
            return
        stream = self._stream
        is_draining = stream is not None and self._must_drain_stream(stream, self._dispatcher.now())
        if isinstance(stream, Frames | Events) and is_draining and not stream.is_ending:
            # The client's reply is forwarded to the instance, which then closes the connection.
            self.client.write(stream.end())
            return
        server, self._server = self._server, None
        if server is not None:
            self._attempts.disconnect(server)
        if isinstance(stream, Events) and not stream.is_over:
            self._abort("left" if is_draining else "timeout")
            return
        if stream is not None:
            self._end()
            return
        is_draining = self.request.is_grpc and self._must_drain_grpc(self._dispatcher.now())
        if self.client.is_awaited or is_draining:
            self._attempts.end()
        else:
            self._attempts.time_out()
        if self.status:
            self._abort("left" if is_draining else "timeout")
            return
        elapsed = self._dispatcher.clock() - self._began
        if self.request.is_grpc and grpc_status.has_expired(
            self.request.head.first(b"grpc-timeout"), elapsed
        ):
            self.status, self._grpc_code = 504, grpc_status.DEADLINE_EXCEEDED
            self._cause = "Deadline exceeded"
            trailers = grpc_status.status_lines(self._grpc_code, self._cause)
            self.client.respond(grpc_status.HEAD + date_line() + trailers, b"")
            self._finish()
            return
        self.reject(timeout_error(self.service, self.route))

    def _revoke(self, reason: GatewayError) -> None:
        """End a stream in both directions, without waiting for either side."""
        server, self._server = self._server, None
        if server is not None:
            self._attempts.disconnect(server)
        self._attempts.end()
        if not self.status:
            self.reject(reason)
            return
        self._cause = reason.title
        stream = self._stream
        if isinstance(stream, Frames) and stream.can_close:
            self._error = "revoked"
            self.client.write(POLICY_VIOLATION)
            self._end()
        else:
            self._abort("revoked")

    def reject(self, rejection: GatewayError) -> None:
        """Send an error response, unless the request has already ended."""
        if not self._is_ended:
            self._attempts.end()
            self.status = rejection.status
            if rejection.is_error:
                self._cause = f"{rejection.title}: {rejection.detail}"
                if self.is_public:
                    request_id = (self.origin and self.origin.request_id) or self.context.trace_id
                    rejection = self._dispatcher.withhold_cause(rejection, request_id.decode())
            elif self.origin is not None and self.origin.prefix:
                lines = with_proxy_prefix(rejection.lines, self.origin.prefix)
                foreign = rejection.foreign
                if foreign is not None and isinstance(rejection, RouteResponse):
                    foreign = with_proxy_prefix(foreign[0], self.origin.prefix), foreign[1]
                rejection = msgspec.structs.replace(rejection, lines=lines, foreign=foreign)
            if self.edits is not None:
                lines = self.edits.apply(rejection.lines)
                rejection = msgspec.structs.replace(rejection, lines=lines)
            self._sent_bytes = self._dispatcher.send_error(self.client, rejection, self.request)
            self._finish()

    def _abort(self, error: str) -> None:
        """Abort the response, so that the client cannot mistake it for a complete one."""
        self._error = error
        self._grpc_code = grpc_status.UNAVAILABLE
        self._finish()
        if self.request.is_grpc and self.request.head.minor and not self._has_length:
            cause = "" if self.is_public else f" ({error})"
            message = f"The instance or the gateway ended the call{cause}; retry it"
            self.client.end_response(grpc_status.status_lines(grpc_status.UNAVAILABLE, message))
        else:
            self.client.abort()

    def _end(self, trailers: bytes = b"") -> None:
        self._server = None
        if trailers and self.request.is_grpc:
            self._grpc_code = grpc_status.parse_status(trailers)
        self._finish()
        self.client.end_response(trailers and self._without_removed(trailers))

    def _cancel_task(self) -> None:
        task, self.task = self.task, None
        if task is not None:
            task.cancel()

    def _finish(self) -> None:
        if self._is_ended:
            return
        self._is_ended = True
        if self.task is not None:
            # The request has ended, so the pending work is no longer needed.
            self._cancel_task()
        if self._body is not None:
            self._body.close()
        if self._spool is not None and self._spooling is not None:
            self._spooling.cancel()
            self._spool.close()
            self._spool = self._spooling = None
        now = self._dispatcher.clock()
        attempts = self._attempts
        code = grpc_status.name_of(self._grpc_code, self.status) if self.request.is_grpc else ""
        attempts.complete(self.status, code)
        peer = self.client.peer
        outcome = RequestOutcome(
            self.request.head,
            self.context,
            self.began_ns,
            now - self._began,
            self.status,
            self._sent_bytes,
            self.service,
            attempts.instance,
            self.route,
            self.consumer,
            attempts.seconds(now),
            self._dispatcher.revision,
            attempts.retries,
            self._error,
            (self.origin or peer).address.decode(),
            peer.is_tls,
            code,
            b"" if self.origin is None else self.origin.request_id,
            self._stream is not None,
            self._cause,
        )
        self._dispatcher.on_ended(self, outcome)
