"""The gRPC server: asyncio protocols and graceful shutdown."""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import ClassVar, Final

from msgspec.structs import replace

from kvstore.member.api.grpc.interfaces import CallsByPath, Unary
from kvstore.member.api.limits import ApiLimits
from kvstore.member.rpc.context import Sending, unaccounted
from kvstore.member.server.counters import Counters
from kvstore.member.server.dispatcher import Dispatcher
from kvstore.member.server.grpc.call_stream import STREAMS_FLAG, RejectedCall
from kvstore.member.server.grpc.connections import GrpcConnections
from kvstore.member.server.grpc.metadata import CallHead, HeaderParser
from kvstore.member.server.grpc.streaming import StreamingCall
from kvstore.member.server.grpc.unary import UnaryStream
from kvstore.member.server.heads import Plans
from kvstore.shared.http.h2.connection import Stream
from kvstore.shared.http.h2.header_blocks import MalformedHeaders
from kvstore.shared.http.h2.hpack_decode import Field
from kvstore.shared.http.h2.protocol import Http2Protocol
from kvstore.shared.http.h2.server_connection import TOO_MANY_PINGS, Http2Connection
from kvstore.shared.http.head_parser import GRPC_TYPE
from kvstore.shared.http.intake import Intake
from kvstore.shared.http.peer import Peer, peer_of
from kvstore.shared.http.server_http2 import ServerStream
from kvstore.shared.http.tls.hostnames import common_name
from kvstore.shared.http.trace_headers import HEADER_NAMES
from kvstore.shared.tracing.propagation import read
from kvstore.util.time_slicing import Budget

log = logging.getLogger("kvstore.api")

RENEWAL_PLANS_MAX: Final = 2
"""Enough for an instance's registration and its report."""
_RENEWAL_PATHS: Final = ("/v1/services/", "/v1/instances/")
_GRPC: Final = (b"content-type", b"application/grpc")

type _Head = CallHead | Plans


class GrpcServer:
    """A protocol factory that serves gRPC on already accepted connections.

    Args:
        calls: The handlers, keyed by path.
        limits: Client limits.
        counters: The server's counters.
        loop: The event loop.
        on_lost: Called when a connection closes.
        budget: The budget for reading client data in one loop iteration.
        needs_details: Whether call contexts need the client's trace.
        sending: Accounts for large responses.
        intake: Decides when to read input. By default, it is read immediately.
    """

    def __init__(
        self,
        calls: CallsByPath,
        limits: ApiLimits,
        counters: Counters,
        loop: asyncio.AbstractEventLoop,
        on_lost: Callable[[], None],
        budget: Budget,
        *,
        needs_details: bool = False,
        sending: Sending = unaccounted,
        intake: Intake | None = None,
    ) -> None:
        self._new_protocol = DetailedGrpcProtocol if needs_details else GrpcProtocol
        self._heads = HeaderParser(calls, counters.http2.calls)
        self._on_lost = on_lost
        self._emptied = asyncio.Event()
        self.connections = GrpcConnections(limits, counters, loop, budget, sending, intake)

    def __call__(self, http: Dispatcher | None = None, *, serves_grpc: bool = True) -> GrpcProtocol:
        """Create the protocol for a new connection.

        Args:
            http: Serves the requests that are not gRPC calls. Without it, they are rejected.
            serves_grpc: If false, gRPC calls go to ``http`` too.
        """
        return self._new_protocol(
            self.connections, self._heads, self._lost, http, serves_grpc=serves_grpc
        )

    def _lost(self) -> None:
        self._on_lost()
        if self.connections.is_empty:
            self._emptied.set()

    def departures(self) -> list[Callable[[], object]]:
        """Return a function for each connection, which sends its client to another member."""
        return [partial(self._send_away, protocol) for protocol in self.connections.protocols]

    def _send_away(self, protocol: Http2Protocol) -> None:
        if protocol.transport is None:
            return
        protocol.drain()
        long_running = self.connections.long_running
        for stream in protocol.streams:
            if isinstance(stream, StreamingCall | UnaryStream) and stream in long_running:
                stream.stop()

    def end_streams(self) -> None:
        """End all long-running calls, and reject new ones."""
        self.connections.is_stopping = True
        for protocol in self.connections.protocols:
            protocol.drain()
        for call in list(self.connections.long_running):
            call.stop()

    async def close(self, grace_seconds: float) -> None:
        """End streams, give other calls up to ``grace_seconds`` to finish, then close."""
        self.end_streams()
        if not self.connections.is_empty:
            self._emptied.clear()
            try:
                async with asyncio.timeout(grace_seconds):
                    await self._emptied.wait()
            except TimeoutError:
                log.info("aborting %d gRPC connections", len(self.connections.protocols))
        for protocol in self.connections.protocols:
            protocol.abort()


class GrpcProtocol(Http2Protocol):
    """The asyncio protocol of one HTTP/2 connection. See ``GrpcServer.__call__``."""

    _UNREAD_HEADERS: ClassVar = HEADER_NAMES

    def __init__(
        self,
        shared: GrpcConnections,
        heads: HeaderParser,
        on_lost: Callable[[], None],
        http: Dispatcher | None,
        *,
        serves_grpc: bool,
    ) -> None:
        self._heads = heads
        self._shared = shared
        self._http = http
        self._recent: dict[tuple[Field, ...], Plans] = {}
        """The latest plans of renewals, oldest first. A fleet's heads overflow the shared cache."""
        self._serves_grpc = serves_grpc
        self._last_stream = shared.limits.max_streams - 1
        self._common_name: str | None = None
        self._peer = Peer()
        connection: Http2Connection[_Head] = Http2Connection(
            self._read_head,
            self._open_stream,
            shared.limits,
            shared.counters,
            shared.scheduler.is_spent,
            shared.now(),
        )
        connection.skip_header_values(self._UNREAD_HEADERS)
        super().__init__(shared, connection, on_lost)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Record the client's address and the common name of its certificate."""
        self._peer = peer_of(transport)
        self.address = self._peer.address.decode()
        # The certificate is verified. The service decides whether it identifies a user.
        self._common_name = common_name(transport.get_extra_info("peercert"))
        super().connection_made(transport)

    def log_limit(self, reason: str) -> None:
        """See ``Http2Protocol``."""
        advice = "; see --grpc-keepalive-min-time" if reason == TOO_MANY_PINGS else ""
        self._shared.limit_log.reached(reason, f"{reason} (disconnected){advice}", self.address)

    def _read_head(self, fields: list[Field]) -> _Head | MalformedHeaders:
        if self._http is None or (self._serves_grpc and (_GRPC in fields or _is_grpc(fields))):
            return self._read_call_head(fields)
        known = self._recent.pop(tuple(fields), None) if self._recent else None
        plans = known or self._http.heads.read_fields(fields)
        if isinstance(plans, tuple) and plans[0].path.startswith(_RENEWAL_PATHS):
            self._recent[tuple(fields)] = plans
            if len(self._recent) > RENEWAL_PLANS_MAX:
                del self._recent[next(iter(self._recent))]
        return plans

    def _read_call_head(self, fields: list[Field]) -> CallHead | MalformedHeaders:
        return self._heads.read(fields, self._common_name, self.address)

    def _open_stream(
        self, connection: Http2Connection[_Head], stream_id: int, head: _Head
    ) -> Stream:
        if len(connection.streams) == self._last_stream:
            # Further calls wait inside the client, without an error.
            text = f"{self._last_stream + 1} calls in flight on a connection; see {STREAMS_FLAG}"
            self._shared.limit_log.reached(STREAMS_FLAG, text, self.address)
        if not isinstance(head, CallHead):
            assert self._http is not None, "only gRPC calls are read without it"
            connection.is_grpc_only = False
            return ServerStream(self, connection, stream_id, head, self._http, self._peer)
        call = head.call
        if head.error is not None:
            return RejectedCall(self._shared, connection, stream_id, head, head.error)
        if isinstance(call, Unary):
            return UnaryStream(self._shared, connection, stream_id, head, call)
        assert call is not None, "valid headers have a handler"
        return StreamingCall(self._shared, connection, stream_id, head, call)


class DetailedGrpcProtocol(GrpcProtocol):
    """A protocol that adds the client's trace to each call context."""

    _UNREAD_HEADERS: ClassVar = frozenset()

    def _read_call_head(self, fields: list[Field]) -> CallHead | MalformedHeaders:
        trace = read(fields)
        head = super()._read_call_head(fields)
        if isinstance(head, MalformedHeaders):
            return head
        # Parsed headers are cached across connections, so modify a copy.
        return replace(head, caller=replace(head.caller, trace=trace))


def _is_grpc(fields: list[Field]) -> bool:
    # A loop is faster than a generator, and this runs for most requests that are not gRPC calls.
    for name, value in fields:  # noqa: SIM110
        if name == b"content-type" and GRPC_TYPE.match(value):
            return True
    return False
