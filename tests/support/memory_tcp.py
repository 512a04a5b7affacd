"""In-memory TCP for the virtual loop, with fault injection.

Production code built on asyncio protocols runs on it unchanged. As with TCP, a connection either
delivers data in order, in chunks of any size, or breaks. A cut direction holds data back, as
retransmission would.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Sequence
from contextvars import Context, copy_context
from itertools import chain
from typing import TYPE_CHECKING, Any, NamedTuple

from kvstore.shared.http.addresses import host_and_port
from kvstore.shared.http.connection_limit import ConnectionLimit

if TYPE_CHECKING:
    from kvstore.shared.http.intake import Intake
    from tests.support.memory_network import FrameFaults
    from tests.support.virtual_loop import Process, VirtualLoop

DELAY_SECONDS = (0.0002, 0.002)
CONNECT_AGAIN_SECONDS = 0.2
"""The retry interval of a connection attempt that gets no response."""
TORN_SHARE = 0.1
"""The fraction of deliveries that are split into several reads."""
UNSENT_BYTES_MAX = 64 * 1024
"""With more bytes in flight, the protocol is asked to pause writing."""


class MemoryTransport(asyncio.Transport):
    """One end of a connection, owned by the process of the given context."""

    def __init__(self, wire: Wire, context: Context) -> None:
        super().__init__()
        self.context = context
        self.process = wire.loop.process_in(context)
        self.member = self.process.member if self.process is not None else 0
        """The member ID of its process, or 0."""
        self.peer: MemoryTransport
        self.unsent = 0
        self._wire = wire
        self._protocol: Any = None
        self._sent: deque[tuple[float, bytes]] = deque()
        """Each chunk and its arrival time. An empty chunk marks the end of the connection."""
        self._last_due = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._unread = bytearray()
        self._reading = True
        self._full = False
        self._closing = False
        self._ended = False

    def begin(self, protocol: Any) -> None:
        self._protocol = protocol
        protocol.connection_made(self)
        self._deliver()

    # --- asyncio.Transport ------------------------------------------------------------------------

    def set_protocol(self, protocol: Any) -> None:
        self._protocol = protocol

    def get_write_buffer_size(self) -> int:
        return self.unsent

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Keep the fixed limit."""

    def can_write_eof(self) -> bool:
        return False

    def is_closing(self) -> bool:
        return self._closing

    def pause_reading(self) -> None:
        self._reading = False

    def resume_reading(self) -> None:
        self._reading = True
        self._soon(self._deliver)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        assert not self._closing, "a write to a closed transport, which raises on uvloop"
        if data:
            self._send(bytes(data))
            if self.unsent > UNSENT_BYTES_MAX and not self._full:
                self._full = True
                self._protocol.pause_writing()

    def close(self) -> None:
        if not self._closing:
            self._closing = True
            self._send(b"")
            self._soon(self.lose)

    def abort(self) -> None:
        """Close the connection and discard the data in flight."""
        self._sent.clear()
        self.unsent = 0
        self._closing = False
        self.close()

    # --- delivery ---------------------------------------------------------------------------------

    def _soon(self, function: Callable[..., object], *args: Any) -> None:
        """Schedule a call in this end's process."""
        self._wire.loop.call_soon(function, *args, context=self.context)

    def _send(self, data: bytes) -> None:
        self.unsent += len(data)
        due = self._wire.loop.now + self._wire.delay(self.member, self.peer.member)
        self._last_due = max(self._last_due, due)
        self._sent.append((self._last_due, data))
        self.pump()

    def pump(self) -> None:
        """Schedule the delivery of the oldest chunk, unless the direction is cut."""
        if self._timer is None and self._sent and self._is_open():
            # Data in flight is not affected when a process dies or pauses.
            loop = self._wire.loop
            self._timer = loop.call_at(self._sent[0][0], self._arrive, context=loop.no_process)

    def _is_open(self) -> bool:
        return self._wire.is_open(self.member, self.peer.member)

    def _arrive(self) -> None:
        self._timer = None
        while self._sent and self._sent[0][0] <= self._wire.loop.now and self._is_open():
            data = self._sent.popleft()[1]
            self.unsent -= len(data)
            self.peer._soon(self.peer._receive, data)
        self.pump()
        if self._full and self.unsent <= UNSENT_BYTES_MAX:
            self._full = False
            self._soon(self._protocol.resume_writing)

    def _receive(self, data: bytes) -> None:
        """Receive bytes from the other end; empty bytes mean that it closed the connection."""
        self._unread += data
        if data:
            self._deliver()
        else:
            self.lose()

    def _deliver(self) -> None:
        while self._unread and self._reading and self._protocol and not self._closing:
            size = len(self._unread)
            if self._wire.rng.random() < TORN_SHARE:
                size = self._wire.rng.randint(1, size)
            chunk = bytes(self._unread[:size])
            del self._unread[:size]
            self._protocol.data_received(chunk)

    def lose(self) -> None:
        """Handle the loss of the connection."""
        self._closing = True
        if not self._ended:
            self._ended = True
            if self._protocol is not None:
                self._protocol.connection_lost(None)


class _RejectingProtocol(asyncio.Protocol):
    def connection_made(self, transport: Any) -> None:
        transport.abort()


class _Listener(NamedTuple):
    """Accepts connections at an address."""

    wire: Wire
    address: tuple[str, int]
    context: Context
    accept: Callable[[], Any]
    intake: Intake | None

    def admit(self, end: MemoryTransport) -> None:
        """Give a connection its protocol, in its turn if there is an intake."""

        def open_connection(_waited_seconds: float) -> bool:
            if end.is_closing():
                return False
            end.begin(self.accept())
            return True

        if self.intake is None:
            open_connection(0.0)
        else:
            self.intake.open("", open_connection)

    def close(self) -> None:
        self.wire.listeners.pop(self.address, None)

    async def wait_closed(self) -> None:
        """Return immediately, because ``close`` leaves nothing to wait for."""


class Wire:
    """The network between all processes. Members are identified by ID.

    ``connections`` holds every connection ever made, with the client end first.
    """

    def __init__(self, loop: VirtualLoop) -> None:
        self.loop = loop
        self.rng = random.Random(1)
        self.connections: list[tuple[MemoryTransport, MemoryTransport]] = []
        self.listeners: dict[tuple[str, int], _Listener] = {}
        self._cut: set[tuple[int, int]] = set()
        self._alone: set[int] = set()
        self.frame_faults: dict[tuple[int, int], FrameFaults] = {}
        """Keyed by sender and receiver; a missing entry means no faults."""
        self.chunks_to_corrupt = 0
        """The number of upcoming snapshot chunks that arrive with a flipped bit."""
        self.break_transfer_after_bytes: int | None = None
        """The next snapshot transfer breaks once all transfers together have sent this much."""
        self.transferred_bytes = 0
        self._slow: dict[tuple[int, int], float] = {}

    async def listen(
        self,
        urls: Sequence[str],
        new_protocol: Callable[[], Any],
        connection_limit: ConnectionLimit,
        tls: object,
        *,
        intake: Intake | None = None,
    ) -> list[_Listener]:
        """Replace ``kvstore.shared.http.listener.open_listeners``."""

        def accept() -> Any:
            return new_protocol() if connection_limit.take() else _RejectingProtocol()

        return [self.open_listener(accept, *host_and_port(url), intake) for url in urls]

    def open_listener(
        self, accept: Callable[[], Any], host: str, port: int, intake: Intake | None = None
    ) -> _Listener:
        address = host, port
        if address in self.listeners:
            raise OSError(98, "Address already in use")
        self.listeners[address] = _Listener(self, address, copy_context(), accept, intake)
        return self.listeners[address]

    async def connect(
        self, new_protocol: Callable[[], Any], host: str, port: int
    ) -> tuple[MemoryTransport, Any]:
        """Connect to the process that listens at an address."""
        await asyncio.sleep(DELAY_SECONDS[0])
        while True:
            listener = self.listeners.get((host, port))
            if listener is None:
                raise ConnectionRefusedError(111, "Connection refused")
            ends = MemoryTransport(self, copy_context()), MemoryTransport(self, listener.context)
            one, other = ends[0].member, ends[1].member
            if self.is_open(one, other) and self.is_open(other, one):
                break
            await asyncio.sleep(CONNECT_AGAIN_SECONDS)
        ends[0].peer, ends[1].peer = ends[::-1]
        self.connections.append(ends)
        # As in asyncio, the protocol is created first and notified of its connection one iteration
        # later.
        ends[1]._soon(listener.admit, ends[1])
        protocol = new_protocol()
        ends[0].begin(protocol)
        return ends[0], protocol

    def disconnect(self, process: Process) -> None:
        """Break the connections of a process that has ended."""
        for listener in list(self.listeners.values()):
            if self.loop.process_in(listener.context) is process:
                listener.close()
        for end in chain.from_iterable(self.connections):
            if end.process is process:
                end.abort()

    # --- test controls ----------------------------------------------------------------------------

    def is_open(self, sender: int, receiver: int) -> bool:
        """Return whether a direction is open."""
        alone = sender in self._alone or receiver in self._alone
        return not alone and (sender, receiver) not in self._cut

    def delay(self, sender: int, receiver: int) -> float:
        """Return the latency of data sent now."""
        return self.rng.uniform(*DELAY_SECONDS) + self._slow.get((sender, receiver), 0.0)

    def cut(self, sender: int, receiver: int) -> None:
        """Block one direction, leaving the reverse direction open."""
        self._cut.add((sender, receiver))

    def restore(self, sender: int, receiver: int) -> None:
        """Unblock one direction."""
        self._cut.discard((sender, receiver))
        self._pump()

    def _pump(self) -> None:
        for end in chain.from_iterable(self.connections):
            end.pump()

    def isolate(self, member: int) -> None:
        """Cut a member off from all others, in both directions."""
        self._alone.add(member)

    def heal(self) -> None:
        """Unblock all directions."""
        self._cut.clear()
        self._alone.clear()
        self._slow.clear()
        self.frame_faults.clear()
        self._pump()

    def slow(self, sender: int, receiver: int, seconds: float) -> None:
        """Add latency in one direction."""
        self._slow[sender, receiver] = seconds

    def reset(self, one: int, other: int) -> None:
        """Reset the connections between two members, dropping the data in flight."""
        for end in chain.from_iterable(self.connections):
            if {end.member, end.peer.member} == {one, other}:
                end.abort()


async def ask(url: str, request: bytes) -> bytes:
    """Send a raw request and return the whole response."""
    reader = asyncio.StreamReader()
    transport, _ = await asyncio.get_running_loop().create_connection(
        lambda: asyncio.StreamReaderProtocol(reader), *host_and_port(url)
    )
    transport.write(request)
    response = await reader.read()
    transport.close()
    return response
