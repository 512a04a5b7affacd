"""The order in which an overloaded server takes in its clients' work.

An event loop handles every readable socket in one iteration. With thousands of clients that takes
seconds, during which timers and peers wait. So clients get one *pass* of a few milliseconds per
iteration. Work that does not fit waits here, in one queue per ``Priority``. Connections that do not
go through the intake, such as those of peers, are read in every iteration.

For example, 8,000 clients connect together. A few connections are opened per pass. When their calls
begin to wait, the rest are held back, so that admitted clients finish before their deadlines. That
helps only a busy server, so one with time to spare keeps opening connections.

The decision record on overload explains the design.
"""

import asyncio
import logging
from bisect import bisect
from collections import Counter, deque
from collections.abc import Callable
from enum import IntEnum
from functools import partial
from math import inf
from typing import Final, Protocol

from kvstore.shared.http.handshake_window import HandshakeWindow
from kvstore.shared.http.open_rate import OpenRate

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
SPARE_OPENS: Final = 4
"""The opens that each pass's worth of time earns in which no input had to wait."""
NEWEST_FIRST_SECONDS: Final = 1.0
"""After this wait, every other call, handshake or connection comes from the back of its queue.

In strict order, everyone would wait equally long, and could all miss their deadlines.
"""
DEPARTED_SECONDS: Final = 0.25
"""Work that has waited this long is dropped if its client has closed the connection.

Without a wait, a client may send a request and close its side immediately.
"""
GIVEN_UP_SECONDS: Final = 1.0
"""A client that has left a connection which stayed unopened for this long has likely timed out."""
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


_PASS_SHARES: Final = tuple(zip(Priority, (0.6, 0.3, 0.05, 0.025, 0.025), strict=True))
"""The part of a pass that is reserved for each kind. Later kinds inherit unused time."""

type Open = Callable[[float], bool]
"""Opens a connection that has waited for some seconds, or returns False if its client has left."""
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
        self._queues: tuple[_Queue, ...] = tuple(deque() for _ in Priority)
        self._held: dict[str, _Queue] = {}
        """Unopened connections that wait because their address owed too many handshakes.

        They still belong to the queue of opens. No address has an empty entry.
        """
        self._inputs: dict[Reader, _Input] = {}
        self._credit = CHECK_EVERY
        """The reads left until the next check. It is not positive while any input waits."""
        self._pass_end: float | None = None
        """When this iteration's pass ends. If set, the next pass is scheduled."""
        self._open_rate = OpenRate(loop.time())
        self._handshakes = HandshakeWindow()
        self._is_sleeping = False
        """Whether a timer is set for the next open."""
        self._has_time_to_spare = False
        """Whether no input has had to wait since the timer was set."""
        self._spare_opens = 0
        """The opens that the last such pause earned. They are exempt from the shared limits."""
        self._takes_newest = [False for _ in Priority]
        self.postponed_total = [0 for _ in Priority]
        self.is_http_renewal: Callable[[bytes], bool] = lambda _: False
        self.dropped_total = 0
        self.given_up_at = -inf
        self.addresses: Counter[str] = Counter()

    def waiting(self, priority: Priority) -> int:
        """Return the number of connections in a queue."""
        held = sum(map(len, self._held.values())) if priority is Priority.OPEN else 0
        return len(self._queues[priority]) + held

    def has_input(self, reader: Reader) -> bool:
        """Return whether a connection's input waits, so that its client must not time out."""
        return reader in self._inputs

    def is_renewal_request(self, method: bytes, target: bytes) -> bool:
        """Return whether a request of any HTTP version renews a lease."""
        return self.is_http_renewal(b"%b %b " % (method, target))

    def delay_seconds(self, now: float) -> float:
        """Return how long the oldest unread input or unopened connection has waited."""
        renewals, calls, _, handshakes, opens = self._queues
        return _waited(now, renewals, calls, handshakes, opens, *self._held.values())

    def renewal_delay_seconds(self) -> float:
        """Return how long the oldest unread renewal has waited."""
        return _waited(self._loop.time(), self._queues[Priority.RENEWAL])

    def forget_served(self) -> None:
        """Reset ``addresses`` to the work that still waits, which may yet cause an overload."""
        queues = (*self._queues, *self._held.values())
        self.addresses = Counter(address for queue in queues for _, _, address in queue)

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
        self._has_time_to_spare, self._spare_opens = False, 0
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
        self._handshakes.remove(reader.address, reader)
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
        is_next = not self._queues[Priority.OPEN] and address not in self._held
        if is_next and self._may_open(now) and not self._handshakes.is_full_for(address, now):
            self._on_open()
            open_connection(0.0)
        else:
            work = partial(self._open, address, open_connection, now)
            self._enqueue(Priority.OPEN, now, work, address)

    def on_handshake(self, reader: Reader, has_ended: Callable[[], bool]) -> None:
        """Record that a new connection's client owes a response, until ``has_ended``."""
        self._handshakes.add(reader.address, reader, has_ended, self._loop.time())

    def _may_open(self, now: float) -> bool:
        if self._spare_opens:
            return True
        return self._open_rate.may_open and not self._handshakes.is_full(now)

    def _on_open(self) -> None:
        if self._spare_opens:
            self._spare_opens -= 1
        else:
            self._open_rate.on_open()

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
        self.postponed_total[priority] += 1
        if len(self.addresses) < ADDRESSES_MAX or address in self.addresses:
            self.addresses[address] += 1

    # --- Passes -----------------------------------------------------------------------------------

    def _begin_pass(self) -> float:
        """Start the clients' time in this iteration, and return when it began."""
        now = self._loop.time()
        renewals, calls, _, handshakes, _ = self._queues
        waited = _waited(now, renewals, calls, handshakes) if self._inputs else 0.0
        self._open_rate.begin_pass(now, is_overloaded=waited >= OVERLOAD_SECONDS)
        began = self._clock()
        self._pass_end = began + PASS_SECONDS
        self._loop.call_soon(self._next_pass)
        return began

    def _next_pass(self) -> None:
        self._pass_end = None
        renewals, calls, closes, handshakes, opens = self._queues
        if renewals or calls or closes or handshakes or self._ready(Priority.OPEN):
            self._serve_all()
        elif (opens or self._held) and not self._is_sleeping:
            self._is_sleeping = self._has_time_to_spare = True
            self._loop.call_later(PASS_SECONDS, self._wake)

    def _wake(self) -> None:
        self._is_sleeping = False
        if self._has_time_to_spare:
            self._spare_opens = SPARE_OPENS
        if self._pass_end is None:
            self._begin_pass()

    def _serve_all(self) -> None:
        """Run a pass. Each queue gets to do one job, however late it is."""
        until = self._begin_pass()
        now = self._loop.time()
        renewals, catch_up_end = self._queues[Priority.RENEWAL], until + CATCH_UP_SECONDS
        while _waited(now, renewals) >= LATE_RENEWAL_SECONDS and until < catch_up_end:
            self._serve(Priority.RENEWAL, [renewals], now)
            until = self._clock()
        for priority, share in _PASS_SHARES:
            until += share * PASS_SECONDS
            while queues := self._ready(priority):
                self._serve(priority, queues, now)
                if self._clock() >= until:
                    break

    def _ready(self, priority: Priority) -> list[_Queue]:
        """Return the queues from which a job of some kind may be taken now."""
        queues = [self._queues[priority]] if self._queues[priority] else []
        if priority is not Priority.OPEN or not (queues or self._held):
            return queues
        now = self._loop.time()
        if not self._may_open(now):
            return []
        is_full_for = self._handshakes.is_full_for
        return queues + [held for host, held in self._held.items() if not is_full_for(host, now)]

    def _serve(self, priority: Priority, queues: list[_Queue], now: float) -> None:
        oldest = min(queues, key=_first_arrival)
        takes_newest = self._takes_newest[priority] = (
            priority in (Priority.CALL, Priority.HANDSHAKE, Priority.OPEN)
            and now - _first_arrival(oldest) >= NEWEST_FIRST_SECONDS
            and not self._takes_newest[priority]
        )
        _, work, _ = max(queues, key=_last_arrival).pop() if takes_newest else oldest.popleft()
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

    def _open(self, address: str, open_connection: Open, arrived: float) -> None:
        now = self._loop.time()
        if self._handshakes.is_full_for(address, now):
            held = self._held.setdefault(address, deque())
            work = partial(self._open, address, open_connection, arrived)
            held.insert(bisect(held, arrived, key=lambda job: job[0]), (arrived, work, address))
            return
        if not self._held.get(address):
            self._held.pop(address, None)
        if open_connection(now - arrived):
            self._on_open()
        else:
            self.dropped_total += 1
            if now - arrived >= GIVEN_UP_SECONDS:
                self.given_up_at = now


def _first_arrival(queue: _Queue) -> float:
    return queue[0][0]


def _last_arrival(queue: _Queue) -> float:
    return queue[-1][0]


def _waited(now: float, *queues: _Queue) -> float:
    return max([now - _first_arrival(queue) for queue in queues if queue], default=0.0)
