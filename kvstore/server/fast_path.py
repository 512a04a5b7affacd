"""The fast path for unary v3 calls over HTTP/1, which needs no task per request."""

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping
from email.utils import formatdate
from typing import Final, Protocol

import msgspec
from msgspec.structs import replace
from multidict import CIMultiDict

from kvstore.api.caller_headers import caller_of
from kvstore.api.json.decode import decode
from kvstore.api.json.keep_alive import NotSingleError
from kvstore.api.response import HttpResponse, Leave, Outcome, Reply, error_response
from kvstore.api.rest.basic_auth import is_basic
from kvstore.api.rpc_stats import CallCounts
from kvstore.errors import Code, KvError
from kvstore.http.bodies import CHUNKED
from kvstore.http.errors import HttpError
from kvstore.http.head_parser import Request
from kvstore.http.interfaces import Exchange, Receiver
from kvstore.http.server_connection import ServerConnection
from kvstore.http.status import status_line
from kvstore.http.timeouts import LATE_HEAD
from kvstore.rpc.context import CallContext, Sending, unaccounted
from kvstore.rpc.fairness.costs import response_size
from kvstore.server.cors import AccessRules
from kvstore.server.counters import Counters
from kvstore.server.errors import closing_response
from kvstore.tracing.propagation import read
from kvstore.types import Record

log = logging.getLogger("kvstore.api")

BODY_BYTES_MAX: Final = 256 * 1024
"""Larger bodies are handed to aiohttp."""
_GRPC_HEADERS: Final = (b"grpc-metadata-authorization", b"grpc-metadata-token")
"""The ``grpc-`` headers supported here. Others can set a deadline or require a leader."""


class FastCall(Protocol):
    """A unary call that completes promptly."""

    @property
    def counts(self) -> CallCounts:
        """The method's counters."""

    def begin(self, body: bytes, caller: CallContext, reply: Reply) -> Leave | None:
        """Start the call, or raise NotSingleError if the body needs a stream."""

    def finish(self, outcome: Outcome) -> HttpResponse:
        """Convert the outcome to an HTTP response."""


class FastRequest(msgspec.Struct, frozen=True, gc=False):
    """The parsed headers of a fast-path request.

    Attributes:
        call: The handler.
        caller: The call context.
        headers: The request headers if CORS rules apply, otherwise None.
        raw: The unparsed request line and headers.
    """

    call: FastCall
    caller: CallContext
    headers: CIMultiDict[str] | None
    raw: bytes


class FastPath:
    """The ``Handler`` for calls that need only a path and a body."""

    def __init__(
        self,
        calls: Mapping[str, FastCall],
        counters: Counters,
        access: AccessRules,
        sending: Sending = unaccounted,
    ) -> None:
        self._calls = {path.encode(): call for path, call in calls.items()}
        self._access = access
        self._date = b""
        self._date_expires_at = 0.0
        self._heads: dict[tuple[int, bytes], bytes] = {}
        loop = asyncio.get_running_loop()
        self.counters = counters
        self.sending = sending
        self.now = loop.time
        self.new_future: Callable[[], asyncio.Future[None]] = loop.create_future

    def takes(self, request: Request, raw: bytes) -> bool:
        """Return whether the fast path can serve a request, and if so attach a ``FastRequest``."""
        head = request.head
        call = self._calls.get(head.target)
        if (
            call is None
            or head.method != b"POST"
            or not 0 <= request.length <= BODY_BYTES_MAX
            or not (head.minor and request.keeps_alive)
            or request.upgrade
            or request.expects_continue
        ):
            return False
        headers: CIMultiDict[str] = CIMultiDict()
        for name, value in head.headers:
            if name.startswith(b"grpc-") and name not in _GRPC_HEADERS:
                return False
            headers.add(name.decode("ascii"), value.decode("utf-8", "surrogateescape"))
        if self._access.check_host(headers) is not None:
            return False
        try:
            caller = caller_of(headers)
        except KvError:
            # aiohttp responds with the error.
            return False
        if (caller.token is None or is_basic(caller)) and self._access.untrusted_origin(headers):
            # aiohttp checks for credentials that the browser has added.
            return False
        browsers = self._access.browsers
        claim = browsers.claim("POST", headers)
        if claim.rejection and caller.token is None:
            return False
        is_open = self._access.is_open and not browsers.is_console_request(headers)
        readers = None if is_open else headers
        request.note = FastRequest(call, browsers.caller(claim, caller), readers, raw)
        return True

    def on_request(self, exchange: Exchange, request: Request) -> Receiver | None:
        """Start a call, and return the receiver of its body."""
        self.counters.requests += 1
        parsed: FastRequest = request.note
        # Parsed requests are cached across connections, so each keeps a copy with its address.
        peer = exchange.peer
        callers: tuple[CallContext, CallContext] | None = peer.note
        if callers is None or callers[0] is not parsed.caller:
            own = replace(parsed.caller, address=peer.address.decode())
            callers = peer.note = (parsed.caller, own)
        call = InflightCall(self, exchange, parsed, callers[1])
        if not request.length:
            call.on_body(b"", is_last=True)
        return call

    def error_response(self, error: HttpError) -> bytes:
        """Encode the response to a timeout. Malformed requests are left to aiohttp."""
        self.counters.late_heads += error is LATE_HEAD
        return closing_response(408, Code.DEADLINE_EXCEEDED, str(error))

    def head(self, response: HttpResponse, headers: CIMultiDict[str] | None, now: float) -> bytes:
        """Return the status line and headers of a response, except for its length.

        The result is cached for one second, the resolution of the Date header.
        """
        if now >= self._date_expires_at:
            self._date_expires_at = now + 1.0
            self._date = f"Date: {formatdate(usegmt=True)}\r\n".encode()
            self._heads.clear()
        lines = response.head if headers is None else self._access.head(response.head, headers)
        key = (response.status, lines)
        cached = self._heads.get(key)
        if cached is None:
            cached = self._heads[key] = status_line(response.status) + lines + self._date
        return cached


class DetailedFastPath(FastPath):
    """A fast path that adds the client's trace to the call context."""

    def on_request(self, exchange: Exchange, request: Request) -> Receiver | None:
        """Start a call with a detailed call context."""
        parsed: FastRequest = request.note
        caller = replace(parsed.caller, trace=read(request.head.headers))
        # Parsed requests are cached across connections, so modify a copy.
        return super().on_request(exchange, replace(request, note=replace(parsed, caller=caller)))


class InflightCall:
    """One fast-path call in flight. The object itself is the reply callback."""

    __slots__ = (
        "_began",
        "_body",
        "_data",
        "_exchange",
        "_leave",
        "_outcome",
        "_path",
        "_request",
        "_sending",
        "_writable",
        "caller",
    )

    def __init__(
        self, path: FastPath, exchange: Exchange, parsed: FastRequest, caller: CallContext
    ) -> None:
        self.caller = caller
        self._leave: Leave | None = None
        self._path = path
        self._exchange: Exchange | None = exchange
        self._request = parsed
        self._began = path.now()
        self._body: bytearray | None = None
        """The buffer for a body that arrives in several chunks."""
        self._writable: asyncio.Future[None] | None = None
        """Resolved when the client can accept more of a long response; None if it already can."""
        self._sending: asyncio.Task[None] | None = None

    # --- Receiver ---------------------------------------------------------------------------------

    def on_body(self, data: bytes, *, is_last: bool) -> None:
        """Start the call once the body is complete."""
        if self._body is not None:
            self._body += data
            data = bytes(self._body) if is_last else b""
        elif not is_last:
            self._body = bytearray(data)
        if not is_last:
            return
        parsed = self._request
        self._data = data
        try:
            self._leave = parsed.call.begin(data, self.caller, self)
        except NotSingleError:
            assert isinstance(self._exchange, ServerConnection), "the fast path serves only HTTP/1"
            self._path.counters.requests -= 1
            self._exchange.delegate_request(parsed.raw + data)
        except Exception:
            log.exception("internal error while handling an RPC")
            self(self._path.counters.internal_error())

    def on_client_lost(self) -> None:
        """Abandon the response."""
        self._exchange = None
        if self._leave is not None:
            self._leave()
        if self._sending is not None:
            self._sending.cancel()

    def on_client_slow(self, *, is_slow: bool) -> None:
        """Pause or resume a long response."""
        if is_slow:
            self._writable = self._path.new_future()
        elif self._writable is not None:
            self._writable.set_result(None)
            self._writable = None

    # --- The call ---------------------------------------------------------------------------------

    def __call__(self, outcome: Outcome) -> None:
        """Send the response for the service's outcome."""
        exchange = self._exchange
        if exchange is None:
            return
        parsed, path = self._request, self._path
        try:
            response = parsed.call.finish(outcome)
        except Exception:
            log.exception("internal error while encoding a response")
            response = error_response(path.counters.internal_error())
        path.counters.responses[response.status] += 1
        if response.code and isinstance(outcome, KvError):
            path.counters.limit_log.note(outcome, self.caller.address)
        now = path.now()
        self._outcome, self._leave = outcome, None
        parsed.call.counts.end(response.code, now - self._began, self)
        head = path.head(response, parsed.headers, now)
        if response.slices is None:
            exchange.respond(head, response.body)
        else:
            exchange.begin_response(head, CHUNKED)
            self._sending = asyncio.create_task(self._send(exchange, response.slices))
            release = path.sending(self.caller, outcome)
            self._sending.add_done_callback(lambda _: release())
            self._outcome = None

    @property
    def response_bytes(self) -> int:
        """The size of the keys and values in the response."""
        return response_size(self._outcome)[1]

    def decode(self, request_type: type[Record]) -> object:
        """Decode the request again."""
        return decode(request_type, self._data)

    async def _send(self, exchange: Exchange, chunks: Iterator[bytes]) -> None:
        """Encode and write one chunk at a time, as the client accepts them."""
        try:
            for chunk in chunks:
                exchange.write(chunk)
                if self._writable is not None:
                    await self._writable
                # Let other tasks run between chunks.
                await asyncio.sleep(0)
        except Exception:
            log.exception("internal error while sending a response")
            self._path.counters.internal_error()
            exchange.abort()
        else:
            exchange.end_response()
