"""The order in which an overloaded server takes in its clients' work.

An event loop handles every readable socket in one iteration. With thousands of clients that takes
seconds, during which timers and peers wait. So clients get one *pass* of a few milliseconds per
iteration. Work that does not fit waits here, in one queue per ``Priority``. Connections that do not
go through the intake, such as those of peers, are read in every iteration.

For example, 8,000 clients connect together. A few connections are opened per pass. While their
calls wait, the rest are opened more slowly, so that admitted clients finish before their deadlines.
No overload stops the opening, because a client without a connection only dials again.

The decision record on overload explains the design.
"""

import asyncio
import logging
from collections import Counter, deque
from collections.abc import Callable, Container
from enum import IntEnum
from functools import partial
from math import inf
from typing import Final, Protocol

from kvstore.shared.http.open_queue import NEWEST_FIRST_SECONDS, Open, OpenQueue, Unopened

log = logging.getLogger("kvstore.http")

PASS_SECONDS: Final = 0.01
"""The time for clients in one loop iteration, a tenth of the default heartbeat interval."""
CHECK_EVERY: Final = 16
"""The number of reads between two checks of the clock, which a lone caller should not pay for."""
OVERLOAD_SECONDS: Final = 0.1
"""The server is overloaded while input has waited this long."""
LATE_RENEWAL_SECONDS: Final = 0.25
CATCH_UP_SECONDS: Final = 0.03
"""The additional time in one loop iteration for renewals that are late.

Work outside the passes, such as responding to thousands of long polls, can take most of each
iteration. Their share of a pass is then too short for the renewals that arrive.
"""
OPENS_PER_PASS: Final = 8
"""A new connection costs most of its time in later iterations, so opens are also counted."""
OVERLOAD_OPENS_PER_SECOND: Final = 100
HANDSHAKES_WAITING_MAX: Final = 16
"""Behind this many TLS handshakes, a connection stays unopened, which costs less if it is left."""
ITERATION_SHARE: Final = 0.15
"""Calls, handshakes and opens may each use this part of a loop iteration, however busy it is."""
ITERATION_SECONDS_MAX: Final = 0.1
"""A longer loop iteration counts as this long, so that a pause does not cause a long pass."""
DEPARTED_SECONDS: Final = 0.25
"""Work that has waited this long is dropped if its client has closed the connection.

Without a wait, a client may send a request and close its side immediately.
"""
GIVEN_UP_SECONDS: Final = 1.0
"""A client whose renewal or unopened connection has waited this long is close to its timeout."""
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
    HANDSHAKE = 3
    OPEN = 4


_SHARES: Final = (
    (Priority.RENEWAL, 0.6, 0.0),
    (Priority.CALL, 0.3, ITERATION_SHARE),
    (Priority.CLOSE, 0.05, 0.0),
    (Priority.HANDSHAKE, 0.05, ITERATION_SHARE),
)
"""Each kind's part of a pass, and its minimum part of a whole loop iteration.

Later kinds inherit unused time. Late renewals and the work outside the passes can make an iteration
many times as long as a pass, which would starve the others.
"""

type _Queue = deque[tuple[float, Callable[[], object], str]]
"""When each job arrived, the function that does it, and its client's address, oldest first."""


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
    """The clients' pass in each loop iteration, and the work that waits for one.

    Args:
        loop: The event loop, whose clock measures waits.
        clock: A finer clock, which measures passes.

    Attributes:
        postponed_total: The work that had to wait, by ``Priority``.
        is_http_renewal: Recognizes the start of an HTTP/1 request that renews a lease.
        dropped_total: The waiting inputs and connections whose clients left.
        given_up_at: When a connection whose client had likely timed out was last dropped unopened.
        addresses: How often each client address had to wait, since ``forget_served``.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, clock: Callable[[], float]) -> None:
        self._loop = loop
        self._clock = clock
        self._queues: tuple[_Queue, ...] = tuple(deque() for _ in _SHARES)
        self._unopened = OpenQueue()
        self._inputs: dict[Reader, _Input] = {}
        self._credit = CHECK_EVERY
        """The reads left until the next check. It is not positive while any input waits."""
        self._pass_end: float | None = None
        """When this iteration's pass ends. If set, the next pass is scheduled."""
        self._pass_began = -inf
        self._opens_left = 0
        """How many more connections this pass may open."""
        self._is_sleeping = False
        """Whether a timer is set for the next open."""
        self._takes_newest = [False for _ in Priority]
        self.postponed_total = [0 for _ in Priority]
        self.is_http_renewal: Callable[[bytes], bool] = lambda _: False
        self.dropped_total = 0
        self.given_up_at = -inf
        self.addresses: Counter[str] = Counter()

    def waiting(self, priority: Priority) -> int:
        """Return the number of connections in a queue."""
        return len(self._unopened if priority is Priority.OPEN else self._queues[priority])

    def is_in_crowd(self, address: str) -> bool:
        """Return whether an address is part of a severe overload. See ``OpenQueue``."""
        return self._unopened.is_in_crowd(address, self._loop.time())

    def has_input(self, reader: Reader) -> bool:
        """Return whether a connection's input waits, so that its client must not time out."""
        return reader in self._inputs

    def is_renewal_request(self, method: bytes, target: bytes) -> bool:
        """Return whether a request of any HTTP version renews a lease."""
        return self.is_http_renewal(b"%b %b " % (method, target))

    def delay_seconds(self, now: float) -> float:
        """Return how long the oldest unread input or unopened connection has waited."""
        renewals, calls, _, handshakes = self._queues
        return max(_waited(now, renewals, calls, handshakes), self._unopened.waited_seconds(now))

    def renewal_delay_seconds(self) -> float:
        """Return how long the oldest unread renewal has waited."""
        return _waited(self._loop.time(), self._queues[Priority.RENEWAL])

    def forget_served(self) -> None:
        """Reset ``addresses`` to the work that still waits, which may yet cause an overload."""
        self.addresses = Counter(address for queue in self._queues for _, _, address in queue)
        self.addresses.update(each.address for each in self._unopened)

    # --- Arrivals ---------------------------------------------------------------------------------

    def postpones(self, reader: Reader, data: bytes) -> bool:
        """Return False if input may be processed now, or else keep it for ``reader.read``."""
        self._credit -= 1
        if self._credit > 0 or self._has_time():
            return False
        self._keep(reader, data, Priority.RENEWAL if reader.is_renewal(data) else Priority.CALL)
        return True

    def postpones_handshake(self, reader: Reader, data: bytes) -> bool:
        """Like ``postpones``, for a TLS handshake, which is too costly to skip a clock check."""
        must_wait = not self._has_time()
        self._credit = 0
        if must_wait:
            self._keep(reader, data, Priority.HANDSHAKE)
        return must_wait

    def _keep(self, reader: Reader, data: bytes, priority: Priority) -> None:
        waiting = self._inputs.get(reader)
        if waiting is None:
            waiting = self._inputs[reader] = _Input()
        now = self._loop.time()
        waiting.chunks.append((now, data))
        waiting.size_bytes += len(data) + _CHUNK_BYTES
        if waiting.size_bytes > WAITING_BYTES_MAX:
            reader.hold_input(is_held=True)
        if priority < waiting.priority:
            waiting.priority = priority
            self._enqueue(priority, now, partial(self._read, reader, waiting), reader.address)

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
        """Drop a closed connection's waiting input, and ``clean_up`` now or in a later pass."""
        self._unopened.handshakes.remove(reader.address, reader)
        if self.take(reader):
            self.dropped_total += 1
        self._credit -= 1
        if self._credit > 0 or self._has_time():
            clean_up()
        else:
            self._enqueue(Priority.CLOSE, self._loop.time(), clean_up, reader.address)

    def open(self, address: str, open_connection: Open) -> None:
        """Open an accepted connection now or in a later pass."""
        if self._pass_end is None:
            self._begin_pass()
        now = self._loop.time()
        if self._may_open() and self._unopened.is_next(address, now):
            self._opens_left -= 1
            open_connection(0.0)
        else:
            self._unopened.add(Unopened(now, open_connection, address))
            self._count(Priority.OPEN, address)

    def forget_unopened(self, dropped: Container[Open]) -> None:
        """Remove the waiting connections that their listener has closed."""
        for connection in self._unopened.remove(dropped):
            self._on_dropped(connection)

    def on_handshake(self, reader: Reader, has_ended: Callable[[], bool]) -> None:
        """Record that a new connection's client owes a response, until ``has_ended``."""
        self._unopened.handshakes.add(reader.address, reader, has_ended, self._loop.time())

    def _may_open(self) -> bool:
        has_room = len(self._queues[Priority.HANDSHAKE]) < HANDSHAKES_WAITING_MAX
        return has_room and self._opens_left > 0

    def _has_time(self) -> bool:
        """Return whether work may skip the queues, and if so, renew the credit."""
        if self._inputs:
            return False
        if self._pass_end is None:
            self._begin_pass()
        elif self._clock() >= self._pass_end:
            return False
        self._credit = CHECK_EVERY
        return True

    def _enqueue(
        self, priority: Priority, now: float, work: Callable[[], object], address: str
    ) -> None:
        self._queues[priority].append((now, work, address))
        self._count(priority, address)

    def _count(self, priority: Priority, address: str) -> None:
        self.postponed_total[priority] += 1
        if len(self.addresses) < ADDRESSES_MAX or address in self.addresses:
            self.addresses[address] += 1

    # --- Passes -----------------------------------------------------------------------------------

    def _begin_pass(self) -> float:
        """Start the clients' time in this iteration, and return how long the last one took."""
        now, began = self._loop.time(), self._clock()
        iteration_seconds = min(began - self._pass_began, ITERATION_SECONDS_MAX)
        self._pass_began, self._pass_end = began, began + PASS_SECONDS
        renewals, calls, _, _ = self._queues
        if self._inputs and _waited(now, renewals, calls) >= OVERLOAD_SECONDS:
            self._opens_left = max(round(iteration_seconds * OVERLOAD_OPENS_PER_SECOND), 1)
        else:
            self._opens_left = OPENS_PER_PASS
        self._loop.call_soon(self._next_pass)
        return iteration_seconds

    def _next_pass(self) -> None:
        self._pass_end = None
        if any(self._queues) or (self._unopened and self._unopened.has_ready(self._loop.time())):
            self._serve_all()
        elif self._unopened and not self._is_sleeping:
            self._is_sleeping = True
            self._loop.call_later(PASS_SECONDS, self._wake)

    def _wake(self) -> None:
        self._is_sleeping = False
        if self._pass_end is None:
            self._begin_pass()

    def _serve_all(self) -> None:
        """Run a pass. Each queue gets to do one job, however late it is."""
        iteration_seconds = self._begin_pass()
        now, until = self._loop.time(), self._pass_began
        renewals, catch_up_end = self._queues[Priority.RENEWAL], until + CATCH_UP_SECONDS
        while _waited(now, renewals) >= LATE_RENEWAL_SECONDS and until < catch_up_end:
            self._serve(Priority.RENEWAL, now)
            until = self._clock()
        for priority, pass_share, iteration_share in _SHARES:
            until += pass_share * PASS_SECONDS
            end = max(until, self._clock() + iteration_share * iteration_seconds)
            while self._queues[priority]:
                self._serve(priority, now)
                if self._clock() >= end:
                    break
        end = max(until, self._clock() + ITERATION_SHARE * iteration_seconds)
        while self._may_open() and (connection := self._unopened.take(now)) is not None:
            _isolated(partial(self._open, connection))
            if self._clock() >= end:
                break

    def _serve(self, priority: Priority, now: float) -> None:
        queue = self._queues[priority]
        takes_newest = self._takes_newest[priority] = (
            priority in (Priority.CALL, Priority.HANDSHAKE)
            and now - _first_arrival(queue) >= NEWEST_FIRST_SECONDS
            and not self._takes_newest[priority]
        )
        _, work, _ = queue.pop() if takes_newest else queue.popleft()
        _isolated(work)

    def _read(self, reader: Reader, waiting: _Input) -> None:
        chunks = waiting.chunks
        if not chunks:
            return
        if waiting.size_bytes > WAITING_BYTES_MAX:
            reader.hold_input(is_held=False)
        now = self._loop.time()
        if waiting.priority is Priority.RENEWAL and now - chunks[0][0] >= GIVEN_UP_SECONDS:
            self._unopened.add_to_crowd(reader.address, now)
        try:
            # A chunk may hand the connection over, which takes the remaining ones.
            while chunks:
                arrived, data = chunks.popleft()
                reader.read(data, now - arrived)
        finally:
            chunks.clear()
            self._inputs.pop(reader, None)

    def _open(self, connection: Unopened) -> None:
        if connection.open(self._loop.time() - connection.arrived):
            self._opens_left -= 1
        else:
            self._on_dropped(connection)

    def _on_dropped(self, connection: Unopened) -> None:
        self.dropped_total += 1
        now = self._loop.time()
        if now - connection.arrived >= GIVEN_UP_SECONDS:
            self.given_up_at = now
            self._unopened.add_to_crowd(connection.address, now)


def _isolated(work: Callable[[], object]) -> None:
    try:
        work()
    except Exception:
        # One broken connection must not stop the others.
        log.exception("internal error while serving a connection")


def _first_arrival(queue: _Queue) -> float:
    return queue[0][0]


def _waited(now: float, *queues: _Queue) -> float:
    return max([now - _first_arrival(queue) for queue in queues if queue], default=0.0)
