"""A request in flight: reading its body and writing its response, for every API and version."""

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterator, Mapping
from contextvars import copy_context
from email.utils import formatdate
from typing import Any

import msgspec
from msgspec.structs import replace
from multidict import MultiMapping

from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.eager import EagerRun
from kvstore.member.api.json.streams import Stream
from kvstore.member.api.limits import ApiLimits
from kvstore.member.api.response import V3_HEAD, HttpResponse
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.member.server.aiohttp_loader import AiohttpLoader
from kvstore.member.server.authentication import RequestCallers
from kvstore.member.server.cors import AccessRules
from kvstore.member.server.counters import Counters
from kvstore.member.server.errors import ClosingError, body_error, response_for, too_large, too_slow
from kvstore.member.server.inflight import InflightRequests
from kvstore.member.server.slow_requests import SlowRequests
from kvstore.shared.http.bodies import CHUNKED, NO_BODY, UNBUFFERED
from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.head_parser import Request
from kvstore.shared.http.interfaces import Exchange
from kvstore.shared.http.status import status_line

log = logging.getLogger("kvstore.api")

type Start = Callable[["Shared", Exchange, "Plan", CallContext], "InflightRequest[object]"]
"""A subclass of ``InflightRequest``, with its endpoint bound by ``partial``."""


class Sender(msgspec.Struct, frozen=True, gc=False):
    """Everything that follows from a request's method and headers.

    Attributes:
        method: The method.
        headers: The headers that handlers can read.
        caller: The caller, without its address. It is provisional if ``is_unusual``.
        is_open: Whether responses keep their default CORS headers.
        is_unusual: Whether the access rules must be checked for each request.
    """

    method: str
    headers: MultiMapping[str]
    caller: CallContext
    is_open: bool
    is_unusual: bool


class Plan(Request, kw_only=True, gc=False):
    """A request head of either HTTP version, and how to serve every request that has it.

    ``head.target`` is not meaningful, because plans for different targets share their ``head``.

    Attributes:
        start: Creates the request in flight. ``routes.py`` chooses its class and endpoint.
        path: The decoded path.
        target: The normalized path and query.
        sender: The method and headers.
        caller: The sender's caller, with the request's trace.
        body_bytes_max: The limit for the body, unless it is a stream.
        is_stream: Whether the body is a stream of messages, which may never end.
        is_usual: Whether a body of a known and allowed size is all that the request waits for.
        is_simple: Whether responses have a body, the default status line and default CORS headers.
        trace_fields: The trace headers, if the server traces requests.
    """

    start: Start
    path: str
    target: str
    sender: Sender
    caller: CallContext
    body_bytes_max: int
    is_stream: bool
    is_usual: bool
    is_simple: bool
    trace_fields: tuple[tuple[bytes, bytes], ...] = ()

    def method_and_target(self) -> tuple[bytes, bytes]:
        """See ``Request``."""
        return self.head.method, self.target.encode(errors="replace")


class Shared:
    """The objects that all HTTP requests of a server use. Create it on its event loop."""

    def __init__(
        self,
        service: Service,
        limits: ApiLimits,
        counters: Counters,
        access: AccessRules,
        slow_requests: SlowRequests,
        streams: Mapping[str, Stream],
    ) -> None:
        self.service = service
        self.limits = limits
        self.counters = counters
        self.access = access
        self.slow_requests = slow_requests
        self.streams = streams
        """The handlers of the v3 streams, keyed by path."""
        self.callers = RequestCallers(service, access.browsers)
        self.running = InflightRequests(counters)
        self.now = asyncio.get_running_loop().time
        self.new_context = copy_context().copy
        """Creates a request's context. The current one may be another request's."""
        self.aiohttp = AiohttpLoader()
        self._date = b""
        self.date_expires_at = 0.0
        self.v3_head = b""
        """The head of a successful v3 response, until the date expires."""

    def head(self, status: int, lines: bytes, now: float) -> bytes:
        """Return the status line and headers of a response, except for its framing."""
        if now >= self.date_expires_at:
            self.date_expires_at = now + 1.0
            self._date = f"Date: {formatdate(usegmt=True)}\r\n".encode()
            self.v3_head = status_line(200) + V3_HEAD + self._date
        return status_line(status) + lines + self._date


class InflightRequest[Endpoint_co](ABC):
    """The ``Receiver`` of a request. Subclasses implement ``start`` and call ``respond``.

    Args:
        endpoint: The handler that ``start`` calls.
        shared: The objects that requests use.
        exchange: The HTTP/1 exchange or HTTP/2 stream.
        plan: The request's head.
        caller: The call context.
    """

    __slots__ = (
        "_began", "_body", "_cancel", "_endpoint", "_exchange", "_has_begun", "_is_counted",
        "_plan", "_received_at", "_shared", "_writable", "caller",
    )  # fmt: skip

    def __init__(
        self,
        endpoint: Endpoint_co,
        shared: Shared,
        exchange: Exchange,
        plan: Plan,
        caller: CallContext,
    ) -> None:
        self._endpoint = endpoint
        self.caller = caller
        self._shared = shared
        self._exchange: Exchange | None = exchange
        """None once the client has left."""
        self._plan = plan
        self._began = shared.now() - exchange.waited_seconds
        self._received_at = None if plan.length else self._began
        """When the whole request had arrived. Only subclasses that measure latency update it."""
        self._is_counted = False
        """Whether such a subclass has counted the request."""
        self._body: bytearray | None = None
        """The body so far, unless a usual request receives all of it in one read."""
        self._cancel: Callable[[], object] | None = None
        """Stops the current work when the client leaves."""
        self._writable: asyncio.Future[None] | None = None

    @abstractmethod
    def start(self, body: bytes) -> None:
        """Handle the request."""

    # --- The body ---------------------------------------------------------------------------------

    def open(self) -> None:
        """Prepare for the body of a request that is not usual."""
        exchange, length = self._exchange, self._plan.length
        assert exchange is not None, "nothing has happened yet"
        self._body = bytearray()
        error = self._body_error(length)
        if error is not None:
            self.fail(error)
        elif length:
            exchange.send_continue()
        else:
            self.on_body(b"", is_last=True)

    def on_body(self, data: bytes, *, is_last: bool) -> None:
        """Start the request once its body is complete."""
        if self._body is None:
            if is_last:
                self.start(data)
                return
            self._body = bytearray()
        self._body += data
        error = self._body_error(len(self._body))
        if error is not None:
            self.fail(error)
        elif is_last:
            data, self._body = bytes(self._body), None
            if self._identify():
                self.start(data)

    def _body_error(self, size_bytes: int) -> ClosingError | None:
        """Return an error if the body is too large or is taking too long."""
        shared, bytes_max = self._shared, self._plan.body_bytes_max
        if self._plan.is_stream:
            return None
        if size_bytes > bytes_max:
            return self._too_large(size_bytes, bytes_max)
        return too_slow() if shared.now() - self._began > shared.limits.body_seconds else None

    def _too_large(self, size_bytes: int, bytes_max: int) -> ClosingError:
        return too_large(size_bytes, bytes_max)

    def _identify(self) -> bool:
        """Complete a provisional caller, and deduct the upload from its timeout, or else fail."""
        sender, known = self._plan.sender, self.caller
        if sender.is_unusual or known.timeout_seconds is not None:
            waited = self._shared.now() - self._began
            try:
                caller = self._shared.callers.identify(sender.method, sender.headers, waited)
            except KvError as error:
                self.fail(error)
                return False
            self.caller = replace(caller, address=known.address, trace=known.trace)
        return True

    def on_body_error(self, error: HttpError) -> None:
        """See ``BodyErrorReceiver``."""
        self.fail(body_error(error))

    # --- The client -------------------------------------------------------------------------------

    def on_client_lost(self) -> None:
        """Abandon the request."""
        self._exchange = None
        cancel, self._cancel = self._cancel, None
        if cancel is not None:
            cancel()

    def on_client_slow(self, *, is_slow: bool) -> None:
        """Resume a long response."""
        writable = self._writable
        if not is_slow and writable is not None and not writable.done():
            writable.set_result(None)

    # --- The response -----------------------------------------------------------------------------

    def fail(self, error: KvError) -> None:
        """Respond with an error."""
        if isinstance(error, ClosingError) and self._exchange is not None:
            self._exchange.discard_body()
        self._shared.counters.limit_log.note(error, self.caller.address)
        self.respond(response_for(self._plan.path, error), self._shared.now())

    def _expected(self, error: BaseException) -> KvError:
        """Return the error to report for a handler's exception, logging an unexpected one."""
        if isinstance(error, KvError):
            return error
        if self._exchange is None and isinstance(error, asyncio.CancelledError | ConnectionError):
            return ErrorKind.CANCELED.error()
        log.error("internal error while handling a request to %s", self._plan.path, exc_info=error)
        return self._shared.counters.internal_error()

    def respond(self, response: HttpResponse, now: float, outcome: object = None) -> None:
        """Send a response. A long one counts against the client, by the size of ``outcome``."""
        exchange, self._cancel = self._exchange, None
        if exchange is None:
            return
        shared, status = self._shared, response.status
        shared.counters.responses[status] += 1
        if response.slices is None and self._plan.is_simple and status not in (204, 304):
            exchange.respond(shared.head(status, response.head, now), response.body)
            return
        head = self._head(status, response.head)
        if status in (204, 304) or self._plan.sender.method == "HEAD":
            if response.body:
                head += b"Content-Length: %d\r\n" % len(response.body)
            exchange.begin_response(head, NO_BODY)
            exchange.end_response()
        elif response.slices is None:
            exchange.respond(head, response.body)
        else:
            self._has_begun = True
            exchange.begin_response(head, CHUNKED)
            sending = asyncio.create_task(self._send_slices(response.slices))
            release = shared.service.sending(self.caller, outcome)
            sending.add_done_callback(lambda _: release())
            self._cancel = sending.cancel

    def _head(self, status: int, lines: bytes) -> bytes:
        shared, plan = self._shared, self._plan
        if not plan.sender.is_open:
            lines = shared.access.head(lines, plan.sender.headers)
        head = shared.head(status, lines, shared.now())
        return head if plan.head.minor else head.replace(b"HTTP/1.1", b"HTTP/1.0", 1)

    async def _send_slices(self, slices: Iterator[bytes]) -> None:
        """Encode and write one chunk at a time, as the client accepts them."""
        try:
            for chunk in slices:
                await self._write(chunk)
        except Exception as error:  # noqa: BLE001 - it is logged
            self._on_stream_error(error)
        else:
            self._on_streamed(None)

    # --- Streamed responses -----------------------------------------------------------------------

    def _run_stream(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine that calls ``_begin_stream`` or raises, and then end the response."""
        self._has_begun = False
        run = EagerRun(self._shared.new_context(), self._on_streamed, self._on_stream_error)
        self._cancel = run.cancel
        run.start(work)

    def _begin_stream(self, lines: bytes, first: bytes) -> None:
        exchange = self._open_exchange()
        self._has_begun = exchange.is_stream = True
        exchange.begin_response(self._head(200, lines + UNBUFFERED), CHUNKED, first)

    def _open_exchange(self) -> Exchange:
        """Return the exchange, or raise ``ConnectionError`` if the client has disconnected."""
        if self._exchange is None or not self._exchange.is_open:
            raise ConnectionResetError("the client disconnected")
        return self._exchange

    async def _write(self, chunk: bytes) -> None:
        """Write a chunk, and wait until the client and other requests have caught up."""
        self._open_exchange().write(chunk)
        await self._drain()
        await asyncio.sleep(0)

    async def _drain(self) -> None:
        if self._exchange is not None and self._exchange.is_slow:
            self._writable = asyncio.get_running_loop().create_future()
            await self._writable

    def _on_streamed(self, _: None) -> None:
        self._cancel = None
        if self._exchange is not None and self._exchange.is_open:
            self._exchange.end_response()

    def _on_stream_error(self, error: BaseException) -> None:
        exchange, self._cancel = self._exchange, None
        if exchange is None or not exchange.is_open:
            return
        reported = self._expected(error)
        if self._has_begun:
            exchange.abort()
        else:
            self.fail(reported)
