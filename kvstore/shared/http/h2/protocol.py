"""The asyncio protocol that connects an HTTP/2 connection to a transport.

``Connections`` holds the state that connections share: limits, the clock and the write schedule.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from kvstore.shared.http.h2.connection import Connection, Stream
from kvstore.shared.http.h2.frames import ErrorCode
from kvstore.shared.http.h2.limits import Http2Limits, StreamCounters
from kvstore.shared.http.h2.read_scheduler import ReadScheduler
from kvstore.shared.http.intake import Intake
from kvstore.shared.http.peer import address_of
from kvstore.shared.runtime.throttled_log import ThrottledLog
from kvstore.util.cycles import released
from kvstore.util.time_slicing import Budget

log = logging.getLogger("kvstore.http")

TICK_SECONDS: Final = 10.0
"""The interval at which timeouts are checked, unless a timeout is shorter."""
TICK_SECONDS_MIN: Final = 0.05
DRAIN_TICK_SECONDS: Final = 1.0
WRITE_BUFFER_BYTES: Final = 256 * 1024
"""Unsent bytes above which a connection pauses both writing and reading."""


class Http2Protocol(asyncio.Protocol):
    """One connection on a transport.

    Args:
        shared: State shared by all connections.
        connection: The protocol state.
        on_lost: Called when the connection closes.
    """

    def __init__(
        self, shared: Connections, connection: Connection, on_lost: Callable[[], None]
    ) -> None:
        self._group = shared
        self._connection = connection
        self._now = shared.now
        self._intake = shared.intake
        self.address = ""
        """The client's IP address, if a subclass records it."""
        self._on_lost = on_lost
        self._transport: asyncio.Transport | None = None
        self._is_ending = False
        """Whether the last frame has been written."""
        self._is_queued = False
        """Whether the connection is queued in the read scheduler."""
        self._lingering_size = 0
        """Unsent bytes at the last check while lingering."""
        self._paused_size: int | None = None
        self._progress_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    # --- asyncio.Protocol -------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the settings and start the timer."""
        # uvloop's transports are not subclasses of asyncio's, so this cannot be checked.
        stream: asyncio.Transport = transport  # type: ignore[assignment]
        self._transport = stream
        stream.set_write_buffer_limits(WRITE_BUFFER_BYTES)
        self._group.add(self._connection, self)
        if self._intake is not None:
            self._intake.on_handshake(self, self._has_handshake_ended)
        self.flush()
        self._schedule_tick()
        if self._group.is_stopping:
            self.drain()

    def _has_handshake_ended(self) -> bool:
        return not self._connection.is_in_handshake

    def data_received(self, data: bytes) -> None:
        """Process input now or in a later pass."""
        if self._intake is None or not self._intake.postpones(self, data):
            self.read(data, 0.0)

    def read(self, data: bytes, waited_seconds: float) -> None:
        """Process frames, and write any immediate responses."""
        connection = self._connection
        connection.is_awake = True
        if waited_seconds:
            # Rate limits and deadlines count from the input's arrival.
            connection.waited_seconds = waited_seconds
            connection.receive(data, max(self._now() - waited_seconds, connection.now))
            connection.waited_seconds = 0.0
        else:
            connection.receive(data, self._now())
        if connection.is_behind:
            self._queue_read()
        if connection.is_silent:
            # The common case: calls complete later.
            connection.is_awake = False
        else:
            self.flush()

    def eof_received(self) -> None:
        """Let asyncio close the transport."""
        if self._intake is not None:
            self._intake.on_eof(self)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        """Stop the timer, and close all streams now or in a later pass."""
        self._transport = None
        if self._timer is not None:
            self._timer.cancel()
        if self._intake is None:
            self._clean_up()
        else:
            self._intake.close(self, self._clean_up)

    def _clean_up(self) -> None:
        self._connection.lose()
        self._group.remove(self._connection)
        self._connection.release()
        on_lost, self._on_lost = self._on_lost, released
        on_lost()

    def pause_writing(self) -> None:
        """Pause writing and reading, because the peer is not keeping up."""
        transport = self._transport
        now = self._now()
        self._connection.set_writable(now, is_writable=False)
        if transport is not None:
            self._paused_size = transport.get_write_buffer_size()
            self._progress_at = now
            transport.pause_reading()

    def resume_writing(self) -> None:
        """Resume writing and reading."""
        self._paused_size = None
        self._connection.set_writable(self._now(), is_writable=True)
        self._resume_reading()
        self._group.wake(self._connection)

    def _resume_reading(self) -> None:
        """Process buffered input, or resume reading from the socket if there is none."""
        transport = self._transport
        if transport is None or transport.is_closing():
            return
        if self._connection.is_behind:
            self._queue_read()
        else:
            transport.resume_reading()

    def _queue_read(self) -> None:
        transport = self._transport
        if self._is_queued or transport is None or transport.is_closing():
            return
        self._is_queued = True
        transport.pause_reading()
        self._group.scheduler.call_soon(self._read_buffered)

    def _read_buffered(self) -> None:
        self._is_queued = False
        connection = self._connection
        if self._transport is None or not connection.outbox.is_writable:
            # The connection is closed, or resumes once the peer reads.
            return
        connection.is_awake = True
        connection.resume_input(self._now())
        self.flush()
        if connection.outbox.is_writable:
            self._resume_reading()

    def is_renewal(self, data: bytes) -> bool:
        """See the intake's ``Reader``."""
        return self._connection.has_renewal(data, self.is_renewal_request)

    def is_renewal_request(self, method: bytes, target: bytes) -> bool:
        """See ``Intake``."""
        return self._intake is not None and self._intake.is_renewal_request(method, target)

    def hold_input(self, *, is_held: bool) -> None:
        """See the intake's ``Reader``."""
        transport = self._transport
        if transport is None or transport.is_closing():
            return
        if is_held:
            transport.pause_reading()
        elif self._connection.outbox.is_writable:
            self._resume_reading()

    def wake(self) -> None:
        """Schedule a write of the pending frames."""
        if not self._connection.is_awake:
            self._group.wake(self._connection)

    def now(self) -> float:
        """Return the loop time in seconds."""
        return self._now()

    @property
    def transport(self) -> asyncio.Transport | None:
        """The transport, or None once it is closed."""
        return self._transport

    @property
    def streams(self) -> list[Stream]:
        """The open streams."""
        return list(self._connection.streams.values())

    @property
    def limits(self) -> Http2Limits:
        """The connection's limits."""
        return self._group.limits

    # --- Output -----------------------------------------------------------------------------------

    def write(self) -> None:
        """Write pending frames early. A ``flush`` is already scheduled."""
        transport = self._transport
        if transport is not None and not (self._is_ending or transport.is_closing()):
            transport.write(self._connection.take(self._now()))

    def flush(self) -> None:
        """Write pending frames, then schedule the next write or close the connection."""
        connection = self._connection
        connection.is_awake = False
        transport = self._transport
        if transport is None:
            return
        data = connection.take(self._now())
        if self._is_ending or transport.is_closing():
            return
        if data:
            transport.write(data)
        if connection.has_more:
            self._group.wake(self._connection)
        elif connection.is_over:
            self._close()

    def _close(self) -> None:
        """Close gracefully, because an abort could discard data that the peer has not read.

        The linger time restarts while the peer reads. At shutdown, only the grace period applies.
        """
        transport = self._transport
        if transport is None:
            return
        self._is_ending = True
        fault = self._connection.fault
        if fault is not None and fault.code is ErrorCode.ENHANCE_YOUR_CALM:
            self.log_limit(fault.message)
        if self._timer is not None:
            self._timer.cancel()
        self._lingering_size = transport.get_write_buffer_size()
        self._progress_at = self._now()
        self._timer = self._group.call_later(self._group.limits.linger_seconds, self._linger)
        if transport.can_write_eof():
            transport.write_eof()
        else:
            transport.close()

    def log_limit(self, reason: str) -> None:
        """Log that the connection is being closed because the peer exceeded a limit."""
        address = address_of(self._transport) if self._transport is not None else ""
        self._group.warnings.warn(reason, f"closed the HTTP/2 connection of {address}: {reason}")

    def _linger(self) -> None:
        """Abort the connection unless the peer is still reading."""
        transport = self._transport
        if transport is None:
            return
        limits = self._group.limits
        before, size = self._lingering_size, transport.get_write_buffer_size()
        now = self._now()
        if size < before:
            self._lingering_size = size
            self._progress_at = now
        elif (
            not size
            or self._connection.fault is not None
            or now >= self._progress_at + limits.stall_seconds
        ):
            # Do not wait for a peer that violated the protocol or has received everything.
            self.abort()
            return
        self._timer = self._group.call_later(limits.linger_seconds, self._linger)

    def drain(self) -> None:
        """Ask the client to send further calls on another connection."""
        self._connection.drain(self._now())
        self._group.wake(self._connection)
        if not self._is_ending:
            self._schedule_tick(DRAIN_TICK_SECONDS)

    def abort(self) -> None:
        """Close the connection immediately."""
        if self._transport is not None:
            self._transport.abort()

    # --- Time -------------------------------------------------------------------------------------

    def _schedule_tick(self, seconds: float = TICK_SECONDS) -> None:
        if self._timer is not None:
            self._timer.cancel()
        limits = self._group.limits
        shortest = min(
            seconds,
            limits.head_seconds,
            limits.body_seconds,
            limits.stall_seconds,
            limits.idle_connection_seconds,
            limits.keepalive_interval_seconds,
            limits.keepalive_timeout_seconds,
        )
        self._timer = self._group.call_later(max(shortest, TICK_SECONDS_MIN), self._tick)

    def _tick(self) -> None:
        now = self._now()
        if self._has_stalled(now):
            self._group.counters.untaken += 1
            self.log_limit("responses were not read in time")
            self.abort()
            return
        connection = self._connection
        if self._intake is None or not self._intake.has_input(self):
            connection.tick(now)
        self._schedule_tick(DRAIN_TICK_SECONDS if connection.is_draining else TICK_SECONDS)
        if not self._connection.is_awake:
            self.flush()

    def _has_stalled(self, now: float) -> bool:
        before = self._paused_size
        transport = self._transport
        if before is None or transport is None:
            return False
        size = transport.get_write_buffer_size()
        if size < before:
            self._paused_size = size
            self._progress_at = now
            return False
        return now >= self._progress_at + self._group.limits.stall_seconds


class Connections:
    """A set of open connections and their shared state.

    Args:
        limits: The limits of each connection.
        counters: The failure counters.
        loop: The event loop.
        budget: The time for reading in one iteration of the loop.
        intake: Decides when to read input. By default, it is read immediately.
    """

    def __init__(
        self,
        limits: Http2Limits,
        counters: StreamCounters,
        loop: asyncio.AbstractEventLoop,
        budget: Budget,
        intake: Intake | None = None,
    ) -> None:
        self.intake = intake
        self.limits = limits
        self.counters = counters
        self.now = loop.time
        self.call_later = loop.call_later
        self.is_stopping = False
        self.warnings = ThrottledLog(log, loop.time)
        self.scheduler = ReadScheduler(loop.call_soon, budget)
        self._connections: dict[Connection, Http2Protocol] = {}
        self._call_soon = loop.call_soon
        self._due: list[Http2Protocol] = []
        """Connections that are flushed in the next iteration."""

    def add(self, connection: Connection, protocol: Http2Protocol) -> None:
        """Register a new connection."""
        self._connections[connection] = protocol

    def remove(self, connection: Connection) -> None:
        """Remove a closed connection."""
        del self._connections[connection]

    @property
    def is_empty(self) -> bool:
        """Whether there are no connections."""
        return not self._connections

    @property
    def protocols(self) -> list[Http2Protocol]:
        """All connections."""
        return list(self._connections.values())

    def wake(self, connection: Connection) -> None:
        """Schedule a flush of a connection at the end of this loop iteration."""
        if connection.is_awake:
            return
        protocol = self._connections.get(connection)
        if protocol is None:
            return
        connection.is_awake = True
        if not self._due:
            # Use one callback for all connections: each costs as much as a small response.
            self._call_soon(self._flush_due)
        self._due.append(protocol)

    def _flush_due(self) -> None:
        due, self._due = self._due, []
        for protocol in due:
            try:
                protocol.flush()
            except Exception:
                log.exception("failed to write to a connection")

    def write(self, connection: Connection) -> None:
        """Write a connection's frames now, while a large response is still being produced."""
        protocol = self._connections.get(connection)
        if protocol is not None:
            protocol.write()
