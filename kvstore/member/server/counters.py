"""Counters for client connections and requests."""

import asyncio
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager

from kvstore.errors import Code, KvError
from kvstore.member.api.rpc_stats import CallCounts, CallDetails, CountedCalls, MethodTotals, totals
from kvstore.member.server.limit_log import LimitLog
from kvstore.shared.http.h2.connection import Connection
from kvstore.shared.http.h2.limits import StreamCounters


@contextmanager
def timed(counts: CallCounts, call: CallDetails) -> Iterator[None]:
    """Record the status code and duration of a unary call."""
    now = asyncio.get_running_loop().time
    began = now()
    try:
        yield
    except KvError as error:
        counts.note_error(error)
        counts.end(error.code, now() - began, call)
        raise
    counts.end(Code.OK, now() - began, call)


class Http2Counters(StreamCounters):
    """HTTP/2 and gRPC counters."""

    __slots__ = (
        "calls",
        "connections",
        "received_bytes",
        "sent_bytes",
    )

    def __init__(self) -> None:
        super().__init__()
        self.calls: CountedCalls = defaultdict(CallCounts)
        self.connections: set[Connection] = set()
        """The open connections."""
        self.received_bytes = 0
        """Message bytes received on connections that have closed."""
        self.sent_bytes = 0
        """Message bytes sent on connections that have closed."""

    @property
    def responses(self) -> list[int]:
        """The number of finished calls, indexed by gRPC code."""
        handled = [counts.handled for counts in self.calls.values()]
        return [sum(row[code] for row in handled) for code in Code]

    @property
    def connections_open(self) -> int:
        """The number of open HTTP/2 connections."""
        return len(self.connections)

    def add(self, connection: Connection) -> None:
        """Register a new connection."""
        self.connections.add(connection)

    def remove(self, connection: Connection) -> None:
        """Unregister a closed connection, keeping its byte counts."""
        self.connections.remove(connection)
        self.received_bytes += connection.received_bytes
        self.sent_bytes += connection.sent_bytes


class CheckCount:
    """The result counts of one health check."""

    __slots__ = ("failed", "is_healthy", "succeeded")

    def __init__(self) -> None:
        self.succeeded = self.failed = 0
        self.is_healthy = True
        """Whether the last one succeeded."""


class Counters:
    """The client server's counters, which ``client_metrics.py`` exports."""

    __slots__ = (
        "checks",
        "connections_accepted",
        "healthy",
        "http2",
        "internal_errors",
        "json_calls",
        "late_heads",
        "limit_log",
        "malformed",
        "relayed",
        "requests",
        "responses",
        "rest_reads",
        "streams_open",
        "unhealthy",
    )

    def __init__(self) -> None:
        self.responses: dict[int, int] = defaultdict(int)
        """Non-streaming responses by HTTP status."""
        self.checks: dict[tuple[str, str], CheckCount] = defaultdict(CheckCount)
        """Check results by type (``livez`` or ``readyz``) and name."""
        self.connections_accepted = 0
        self.healthy = 0
        """Successful /health checks."""
        self.http2 = Http2Counters()
        self.json_calls: CountedCalls = defaultdict(CallCounts)
        """JSON calls by gRPC path."""
        self.late_heads = 0
        self.limit_log = LimitLog()
        self.malformed = 0
        """Malformed HTTP requests."""
        self.relayed = 0
        """Requests that aiohttp has served."""
        self.requests = 0
        self.rest_reads = 0
        """Key reads through the REST API."""
        self.streams_open = 0
        self.internal_errors = 0
        self.unhealthy = 0
        """Failed /health checks."""

    def note_check(self, kind: str, name: str, is_healthy: bool) -> None:
        """Record the result of a ``livez`` or ``readyz`` check."""
        counts = self.checks[kind, name]
        counts.is_healthy = is_healthy
        counts.succeeded += is_healthy
        counts.failed += not is_healthy

    def internal_error(self) -> KvError:
        """Count an internal error, and return the error to send to the client."""
        self.internal_errors += 1
        return KvError(Code.INTERNAL, "kvstore: internal error")

    @property
    def methods(self) -> list[MethodTotals]:
        """The totals of each gRPC method, including JSON calls."""
        return totals(self.http2.calls, self.json_calls)

    @property
    def client_received_bytes(self) -> int:
        """Bytes received in gRPC messages and JSON request bodies."""
        bodies = sum(counts.received_bytes for counts in self.json_calls.values())
        open_bytes = sum(connection.received_bytes for connection in self.http2.connections)
        return self.http2.received_bytes + open_bytes + bodies

    @property
    def client_sent_bytes(self) -> int:
        """Bytes sent in gRPC messages and JSON response bodies."""
        bodies = sum(counts.sent_bytes for counts in self.json_calls.values())
        open_bytes = sum(connection.sent_bytes for connection in self.http2.connections)
        return self.http2.sent_bytes + open_bytes + bodies
