"""The order in which an overloaded server takes in its clients' work.

An event loop handles every readable socket in one iteration. With thousands of clients that takes
seconds, during which timers and peers wait. So clients get one *turn* of a few milliseconds per
iteration. Work that does not fit waits here, in one queue per ``Priority``. Connections that do not
go through the intake, such as those of peers, are read in every iteration.

For example, 8,000 clients connect together. A few connections are opened per turn. When their calls
begin to wait, the rest are held back, so that admitted clients finish before their deadlines.

The decision record on overload explains the design.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter, deque
from collections.abc import Callable
from enum import IntEnum
from functools import partial
from typing import Final, Protocol, TypeAlias

from kvstore.shared.http.open_rate import OpenRate

log = logging.getLogger("kvstore.http")

TURN_SECONDS: Final = 0.01
"""The time for clients in one loop iteration, a tenth of the default heartbeat interval."""
CHECK_EVERY: Final = 16
"""The number of reads between two checks of the clock, which a lone caller should not pay for."""
OVERLOAD_SECONDS: Final = 0.1
"""The server is overloaded while input has waited this long."""
NEWEST_FIRST_SECONDS: Final = 1.0
"""After this wait, every other call or connection is taken from the back of its queue.

In strict order, everyone would wait equally long, and could all miss their deadlines.
"""
DEPARTED_SECONDS: Final = 0.25
"""Work that has waited this long is dropped if its client has closed the connection.

Without a wait, a client may send a request and close its side immediately.
"""
HANDSHAKES_MAX: Final = 64
HANDSHAKE_SECONDS_MAX: Final = 2.0
"""No connection is opened while this many clients, each for up to this long, owe a response to the
server's first frame. Such clients are overloaded themselves, and more of them would time out.
"""
WAITING_BYTES_MAX: Final = 16 * 1024
"""A connection is not read while more of its input waits."""
ADDRESSES_MAX: Final = 20_000
_CHUNK_BYTES: Final = 256
"""The memory of a waiting chunk, in addition to its data."""


class Priority(IntEnum):
    """The kinds of work, in the order in which they are served."""

    RENEWAL = 0
    CALL = 1
    CLOSE = 2
    OPEN = 3


_TURN_SHARES: Final = tuple(zip(Priority, (0.6, 0.3, 0.05, 0.05), strict=True))
"""The part of a turn that is reserved for each kind. Later kinds inherit unused time."""

Open: TypeAlias = Callable[[float], bool]
"""Opens a connection that has waited for some seconds, or returns False if its client has left."""


class Reader(Protocol):
    """A connection whose input may have to wait."""

    @property
    def address(self) -> str:
        """The client's IP address."""

    def is_renewal(self, data: bytes) -> bool:
        """Return whether input appears to renew a lease. This affects only its priority."""

    def read(self, data: bytes, waited_seconds: float) -> None:
        """Process input."""

    def hold_input(self, *, is_held: bool) -> None:
        """Stop reading from the socket, or continue unless there is another reason not to."""


class _Input:
    """The waiting input of one connection.

    Attributes:
        chunks: Each chunk's arrival time and data.
        priority: The best queue that lists the connection. A worse one may list it too.
    """

    __slots__ = ("chunks", "priority", "size_bytes")

    def __init__(self) -> None:
        self.chunks: deque[tuple[float, bytes]] = deque()
        self.priority = Priority.OPEN
        self.size_bytes = 0


class Intake:
    """The clients' turn in each loop iteration, and the work that waits for one.

    Args:
        loop: The event loop, whose clock measures waits.
        clock: A finer clock, which measures turns.

    Attributes:
        postponed_total: The work that had to wait, by ``Priority``.
        is_http_renewal: Recognizes the start of an HTTP/1 request that renews a lease.
        dropped_total: The waiting inputs and connections whose clients left.
        addresses: How often each client address had to wait. Its reader clears it.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, clock: Callable[[], float]) -> None:
        self._loop = loop
        self._clock = clock
        self._queues: tuple[deque[tuple[float, Callable[[], object]]], ...] = tuple(
            deque() for _ in Priority
        )
        """When each job arrived, and the function that does it."""
        self._inputs: dict[Reader, _Input] = {}
        self._credit = CHECK_EVERY
        """The reads left until the next check. It is not positive while any input waits."""
        self._turn_end: float | None = None
        """When this iteration's turn ends. If set, the next turn is scheduled."""
        self._open_rate = OpenRate(loop.time())
        self._handshakes: dict[Reader, tuple[float, Callable[[], bool]]] = {}
        """When each recent handshake stops counting, and a test of whether it has ended."""
        self._is_sleeping = False
        """Whether a timer is set for the next open."""
        self._takes_newest = [False for _ in Priority]
        self.postponed_total = [0 for _ in Priority]
        self.is_http_renewal: Callable[[bytes], bool] = lambda _: False
        self.dropped_total = 0
        self.addresses: Counter[str] = Counter()

    def waiting(self, priority: Priority) -> int:
        """Return the number of connections in a queue."""
        return len(self._queues[priority])

    def has_input(self, reader: Reader) -> bool:
        """Return whether a connection's input waits, so that its client must not time out."""
        return reader in self._inputs

    def delay_seconds(self, now: float) -> float:
        """Return how long the oldest unread input or unopened connection has waited."""
        return self._waited(now, Priority.RENEWAL, Priority.CALL, Priority.OPEN)

    def _waited(self, now: float, *priorities: Priority) -> float:
        queues = [self._queues[priority] for priority in priorities]
        return max([now - queue[0][0] for queue in queues if queue], default=0.0)

    # --- Arrivals ---------------------------------------------------------------------------------

    def postpones(self, reader: Reader, data: bytes) -> bool:
        """Return False if input may be processed now, or else keep it for ``reader.read``."""
        self._credit -= 1
        if self._credit > 0 or self._has_time():
            return False
        waiting = self._inputs.get(reader)
        if waiting is None:
            waiting = self._inputs[reader] = _Input()
        now = self._loop.time()
        waiting.chunks.append((now, data))
        waiting.size_bytes += len(data) + _CHUNK_BYTES
        if waiting.size_bytes > WAITING_BYTES_MAX:
            reader.hold_input(is_held=True)
        priority = Priority.RENEWAL if reader.is_renewal(data) else Priority.CALL
        if priority < waiting.priority:
            waiting.priority = priority
            self._enqueue(priority, now, partial(self._read, reader, waiting), reader.address)
        return True

    def on_eof(self, reader: Reader) -> None:
        """Process a connection's waiting input before it closes, unless its client gave up.

        A renewal is still useful then, because it keeps the lease until the client's next one.
        """
        waiting = self._inputs.get(reader)
        if waiting is not None and (
            waiting.priority is Priority.RENEWAL
            or self._loop.time() - waiting.chunks[0][0] < DEPARTED_SECONDS
        ):
            self._read(reader, waiting)

    def take(self, reader: Reader) -> bytes:
        """Remove and return a connection's waiting input, for the protocol that takes it over."""
        waiting = self._inputs.pop(reader, None)
        if waiting is None:
            return b""
        if waiting.size_bytes > WAITING_BYTES_MAX:
            reader.hold_input(is_held=False)
        data = b"".join([data for _, data in waiting.chunks])
        waiting.chunks.clear()
        return data

    def close(self, reader: Reader, clean_up: Callable[[], None]) -> None:
        """Drop a closed connection's waiting input, and call ``clean_up`` now or in its turn."""
        self._handshakes.pop(reader, None)
        if self.take(reader):
            self.dropped_total += 1
        self._credit -= 1
        if self._credit > 0 or self._has_time():
            clean_up()
        else:
            self._enqueue(Priority.CLOSE, self._loop.time(), clean_up, reader.address)

    def open(self, address: str, open_connection: Open) -> None:
        """Open an accepted connection now or in its turn."""
        if self._turn_end is None:
            self._begin_turn()
        if not self._queues[Priority.OPEN] and self._may_open():
            self._open_rate.on_open()
            open_connection(0.0)
        else:
            now = self._loop.time()
            self._enqueue(Priority.OPEN, now, partial(self._open, open_connection, now), address)

    def on_handshake(self, reader: Reader, has_ended: Callable[[], bool]) -> None:
        """Record that a new connection's client owes a response, until ``has_ended``."""
        self._handshakes[reader] = (self._loop.time() + HANDSHAKE_SECONDS_MAX, has_ended)

    def _may_open(self) -> bool:
        if len(self._handshakes) >= HANDSHAKES_MAX and self._open_rate.may_open:
            now = self._loop.time()
            for reader, (until, has_ended) in list(self._handshakes.items()):
                if now >= until or has_ended():
                    del self._handshakes[reader]
        return len(self._handshakes) < HANDSHAKES_MAX and self._open_rate.may_open

    def _has_time(self) -> bool:
        """Return whether work may skip the queues, and if so, renew the credit."""
        if self._inputs:
            return False
        if self._turn_end is None:
            self._begin_turn()
        elif self._clock() >= self._turn_end:
            return False
        self._credit = CHECK_EVERY
        return True

    def _enqueue(
        self, priority: Priority, now: float, work: Callable[[], object], address: str
    ) -> None:
        self._queues[priority].append((now, work))
        self.postponed_total[priority] += 1
        if len(self.addresses) < ADDRESSES_MAX or address in self.addresses:
            self.addresses[address] += 1

    # --- Turns ------------------------------------------------------------------------------------

    def _begin_turn(self) -> float:
        """Start the clients' time in this iteration, and return when it began."""
        now = self._loop.time()
        waited = self._waited(now, Priority.RENEWAL, Priority.CALL) if self._inputs else 0.0
        self._open_rate.begin_turn(now, is_overloaded=waited >= OVERLOAD_SECONDS)
        began = self._clock()
        self._turn_end = began + TURN_SECONDS
        self._loop.call_soon(self._next_turn)
        return began

    def _next_turn(self) -> None:
        self._turn_end = None
        renewals, calls, closes, opens = self._queues
        if renewals or calls or closes or (opens and self._may_open()):
            self._serve_all()
        elif opens and not self._is_sleeping:
            self._is_sleeping = True
            self._loop.call_later(max(self._open_rate.interval_seconds, TURN_SECONDS), self._wake)

    def _wake(self) -> None:
        self._is_sleeping = False
        if self._turn_end is None:
            self._begin_turn()

    def _serve_all(self) -> None:
        """Take a turn. Each queue gets to do one job, however late it is."""
        until = self._begin_turn()
        now = self._loop.time()
        for priority, share in _TURN_SHARES:
            until += share * TURN_SECONDS
            queue = self._queues[priority]
            while queue and (priority is not Priority.OPEN or self._may_open()):
                self._serve(priority, now)
                if self._clock() >= until:
                    break

    def _serve(self, priority: Priority, now: float) -> None:
        queue = self._queues[priority]
        takes_newest = self._takes_newest[priority] = (
            priority in (Priority.CALL, Priority.OPEN)
            and now - queue[0][0] >= NEWEST_FIRST_SECONDS
            and not self._takes_newest[priority]
        )
        _, work = queue.pop() if takes_newest else queue.popleft()
        try:
            work()
        except Exception:
            # One broken connection must not stop the others.
            log.exception("internal error while serving a connection")

    def _read(self, reader: Reader, waiting: _Input) -> None:
        chunks = waiting.chunks
        if not chunks:
            return
        if waiting.size_bytes > WAITING_BYTES_MAX:
            reader.hold_input(is_held=False)
        self._open_rate.on_read()
        now = self._loop.time()
        try:
            # A chunk may hand the connection over, which takes the remaining ones.
            while chunks:
                arrived, data = chunks.popleft()
                reader.read(data, now - arrived)
        finally:
            chunks.clear()
            self._inputs.pop(reader, None)

    def _open(self, open_connection: Open, arrived: float) -> None:
        if open_connection(self._loop.time() - arrived):
            self._open_rate.on_open()
        else:
            self.dropped_total += 1
