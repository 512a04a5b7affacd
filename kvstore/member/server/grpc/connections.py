"""The state shared by all gRPC connections of a server."""

import asyncio
from typing import Protocol

from kvstore.member.api.grpc.interfaces import Long
from kvstore.member.api.limits import ApiLimits
from kvstore.member.rpc.context import Sending
from kvstore.member.server.counters import Counters, Http2Counters
from kvstore.member.server.grpc.large_responses import LargeResponses, LongCall
from kvstore.shared.http.h2.connection import Connection
from kvstore.shared.http.h2.protocol import Connections, Http2Protocol
from kvstore.shared.http.intake import Intake
from kvstore.util.time_slicing import Budget, RoundRobin


class LongRunningCall(Protocol):
    """A long-running call."""

    def stop(self) -> None:
        """End the call because the server is shutting down."""


class GrpcConnections(Connections):
    """All gRPC connections of a server.

    Args:
        limits: Client limits.
        counters: The server's counters.
        loop: The event loop.
        budget: The budget for reading client data in one loop iteration.
        sending: Accounts for large responses.
        intake: Decides when to read input.

    Attributes:
        long_running: The long-running calls in flight.
    """

    limits: ApiLimits
    counters: Http2Counters

    def __init__(
        self,
        limits: ApiLimits,
        counters: Counters,
        loop: asyncio.AbstractEventLoop,
        budget: Budget,
        sending: Sending,
        intake: Intake | None,
    ) -> None:
        super().__init__(limits, counters.http2, loop, budget, intake)
        self.sending = sending
        self.message_bytes_max = limits.raw_body_bytes_max
        self.long_running: dict[LongRunningCall, None] = {}
        self.new_future = loop.create_future
        self.new_task = loop.create_task
        self.internal_error = counters.internal_error
        self.limit_log = counters.limit_log
        self._counters = counters
        self.call_soon = RoundRobin(loop.call_soon, loop.time).call_soon
        """Schedules one slice of long work, round-robin with other such work."""
        self._large_responses: dict[Connection, LargeResponses] = {}

    def add(self, connection: Connection, protocol: Http2Protocol) -> None:
        """Register a new connection."""
        super().add(connection, protocol)
        self.counters.add(connection)

    def remove(self, connection: Connection) -> None:
        """Unregister a closed connection."""
        super().remove(connection)
        self.counters.remove(connection)
        self._large_responses.pop(connection, None)

    def encode_long(self, connection: Connection, call: LongCall, response: Long) -> None:
        """Queue a large response for encoding, after the connection's earlier ones."""
        queue = self._large_responses.get(connection)
        if queue is None:
            outbox, bytes_max = connection.outbox, self.limits.unsent_bytes_max
            queue = LargeResponses(
                self.call_soon,
                self.call_later,
                lambda: outbox.pending_bytes > bytes_max,
                self.internal_error,
            )
            self._large_responses[connection] = queue
        queue.add(call, response)

    def count_streams(self, change: int) -> None:
        """Adjust the number of open streaming calls."""
        self._counters.streams_open += change
