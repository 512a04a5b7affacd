"""Streaming gRPC calls. Each runs in its own task."""

import asyncio
import logging
from asyncio import TimerHandle
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.grpc.interfaces import Streaming
from kvstore.member.server.grpc import responses
from kvstore.member.server.grpc.call_stream import (
    CallStream,
    deadline_error,
    read_timeout_error,
    truncated_error,
)
from kvstore.member.server.grpc.connections import GrpcConnections
from kvstore.member.server.grpc.framing import MessageBuffer
from kvstore.member.server.grpc.metadata import CallHead
from kvstore.member.server.grpc.responses import PREFIX, PREFIX_BYTES
from kvstore.shared.http.h2.connection import Connection
from kvstore.shared.http.h2.frames import ErrorCode
from kvstore.shared.http.h2.send_queue import AHEAD_BYTES, Chunk
from kvstore.shared.http.h2.stream_slots import eviction_error
from kvstore.util.cycles import copy_of

log = logging.getLogger("kvstore.api")

ROOM_BYTES: Final = AHEAD_BYTES
"""A stream may send more while at most this many of its bytes are queued."""
SHORTCUT_BYTES_MAX: Final = 64
"""A frame of up to this size may bypass the handler's task."""


class StreamingCall(CallStream):
    """One streaming call, which is also its handler's ``MessageStream``."""

    __slots__ = (
        "_call",
        "_claimed_bytes",
        "_error",
        "_held_bytes",
        "_input_error",
        "_part_since",
        "_reader",
        "_shortcut",
        "_task",
        "_timer",
        "_writer",
    )
    is_eager = True

    def __init__(
        self,
        shared: GrpcConnections,
        connection: Connection,
        stream_id: int,
        head: CallHead,
        call: Streaming,
    ) -> None:
        super().__init__(shared, connection, stream_id, head)
        self._call = call
        self._error: KvError | None = None
        """Why the server ended the call."""
        self._input_error: KvError | None = None
        """An error in the client's data."""
        self._claimed_bytes = 0
        self._held_bytes = 0
        """Received bytes that are currently charged to the connection."""
        self._part_since: float | None = None
        """When the incomplete incoming message began, in seconds."""
        self._reader: asyncio.Future[None] | None = None
        self._shortcut: Callable[[bytes], bool] | None = None
        """Receives small messages while the task waits in ``receive``."""
        self._writer: asyncio.Future[None] | None = None
        self._task: asyncio.Task[None] | None = None
        self._timer: TimerHandle | None = None

    # --- MessageStream ----------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        """See ``MessageStream``."""
        return not (self.is_over or self.is_responded or self._error)

    async def receive(self, shortcut: Callable[[bytes], bool] | None = None) -> bytes | None:
        """Return the next message, or None after the client half-closes. See ``MessageStream``.

        Raises:
            KvError: The message is malformed or too large.
            ConnectionError: The client disconnected.
        """
        while True:
            assembly = self._assembly
            if assembly is not None and assembly.messages:
                message = assembly.messages[0]
                room = self._shared.scheduler.has_room(
                    len(message.body), is_compressed=message.is_compressed
                )
                if not room and not await self._await_slice(assembly):
                    continue
                assembly.messages.popleft()
                self.unconsumed_bytes -= PREFIX_BYTES + len(message.body)
                self.connection.refill(self)
                self._account()
                self._shared.wake(self.connection)
                self._head.counts.received += 1
                return self.open_message(message)
            if self._input_error is not None:
                raise copy_of(self._input_error)
            self._check_open()
            if self.is_client_done:
                return None
            self._reader = self._shared.new_future()
            self._shortcut = shortcut
            try:
                await self._reader
            finally:
                self._reader = self._shortcut = None

    async def _await_slice(self, assembly: MessageBuffer) -> bool:
        """Wait for a time slice to read a message, and return whether it is still buffered."""
        granted = self._shared.new_future()
        self._shared.scheduler.call_soon(partial(self._grant_slice, granted))
        await granted
        return self._assembly is assembly

    def _grant_slice(self, granted: asyncio.Future[None]) -> None:
        if not granted.done():
            # The read happens in a later iteration and may be slow, so end this slice.
            self._shared.scheduler.end()
            granted.set_result(None)

    async def send(self, messages: list[bytes]) -> None:
        """Write small messages, and wait until there is room for more.

        Raises:
            ConnectionError: The client disconnected.
        """
        self.write(messages)
        await self.drain()

    async def drain(self) -> None:
        """Wait until there is room for more messages.

        Raises:
            ConnectionError: The client disconnected.
        """
        while self.pending_bytes > ROOM_BYTES:
            await self._until_room()
            self._check_open()

    async def claim(self, bytes_max: int, bytes_min: int = 1) -> int:
        """Wait until the client can accept more data, and return how many bytes to produce.

        Args:
            bytes_max: Maximum bytes that the handler produces at a time.
            bytes_min: Minimum bytes that it can produce.

        Raises:
            KvError: A malformed message arrived in the meantime.
            ConnectionError: The client disconnected.
        """
        self.waive()
        outbox = self.connection.outbox
        while True:
            self._check_open()
            size = outbox.claim(self, bytes_max, bytes_min)
            if size:
                self._claimed_bytes = size
                return size
            if self._input_error is not None:
                raise copy_of(self._input_error)
            # This stream may have been woken while its own window is full, so wake the next.
            outbox.call_next()
            await self._until_room()

    def waive(self) -> None:
        """Release the reserved space."""
        size, self._claimed_bytes = self._claimed_bytes, 0
        if size:
            self.connection.outbox.waive(size)

    def write(self, messages: list[bytes]) -> None:
        """Write messages.

        Raises:
            ConnectionError: The client disconnected.
        """
        parts: list[bytes] = []
        for message in messages:
            parts += (PREFIX.pack(0, len(message)), message)
        joined = b"".join(parts)
        self._write(len(messages), [joined] if joined else [], len(joined))

    def write_long(self, chunks: list[bytes]) -> None:
        """Write one message, given as chunks.

        Raises:
            ConnectionError: The client disconnected.
        """
        length = sum(map(len, chunks))
        self._write(1, [PREFIX.pack(0, length), *chunks], length + PREFIX_BYTES)

    def _write(self, messages: int, chunks: Sequence[Chunk], size: int) -> None:
        self._check_open()
        self._head.counts.sent += messages
        outbox = self.connection.outbox
        if not self.has_response:
            self.has_response = True
            outbox.frames.append(responses.head(self.id))
        if size:
            outbox.send(self, chunks, size, self._shared.now())
        self.waive()
        self._shared.wake(self.connection)

    def mark_idle(self) -> None:
        """Mark the stream idle, unless more input has already arrived."""
        assembly = self._assembly
        if assembly is None or not (assembly.messages or assembly.part_bytes):
            self.connection.slots.mark_idle(self)

    async def _until_room(self) -> None:
        self._writer = self._shared.new_future()
        try:
            await self._writer
        finally:
            self._writer = None

    def _check_open(self) -> None:
        if self.is_over or self.is_responded:
            raise ConnectionResetError("the client disconnected")

    # --- Lifecycle --------------------------------------------------------------------------------

    def count(self, code: Code) -> None:
        """Record the end of the call. Called exactly once."""
        self._head.counts.in_flight -= 1
        super().count(code)

    def on_open(self) -> None:
        """Start the handler's task, unless the call must be rejected."""
        self._head.counts.in_flight += 1
        shared = self._shared
        caller = self._head.caller
        if shared.is_stopping:
            self.fail(ErrorKind.STOPPED.error())
            return
        if self.connection.waited_seconds:
            caller = self._head.caller_after(self.connection.waited_seconds)
        if caller.timeout_seconds == 0:
            self.fail(deadline_error())
            return
        if not self.take_slot():
            return
        if caller.timeout_seconds is not None:
            self._timer = shared.call_later(caller.timeout_seconds, self._expire)
        shared.long_running[self] = None
        shared.count_streams(1)
        self._task = shared.new_task(self._call(self, caller))
        self._task.add_done_callback(self._on_done)

    def on_data(self, data: bytes, start: int, end: int, is_last: bool) -> None:
        """Buffer a chunk of the request, and wake the reader."""
        if self._input_error is not None or self.is_responded:
            return
        self.connection.slots.mark_active(self)
        if self._shortcut is not None:
            if not is_last and self._takes_shortcut(self._shortcut, data, start, end):
                return
            # Later messages must not overtake this data.
            self._shortcut = None
        assembly = self._assembly
        whole = len(assembly.messages) if assembly is not None else 0
        try:
            assembly = self.gather(data, start, end)
            if is_last and assembly.part_bytes:
                raise truncated_error()
        except KvError as error:
            self._reject_input(error)
            return
        if not assembly.part_bytes:
            self._part_since = None
        elif self._part_since is None or len(assembly.messages) > whole:
            self._part_since = self.connection.now
        self._account()
        self.connection.refill(self)
        _wake(self._reader)

    def _takes_shortcut(
        self, shortcut: Callable[[bytes], bool], data: bytes, start: int, end: int
    ) -> bool:
        """Offer a frame that is exactly one small message, and return whether it was taken."""
        size = end - start - PREFIX_BYTES
        if not (
            0 <= size <= SHORTCUT_BYTES_MAX
            and PREFIX.unpack_from(data, start) == (0, size)
            and self._part_since is None
            and self.pending_bytes <= ROOM_BYTES
            and self._error is None
            and shortcut(data[start + PREFIX_BYTES : end])
        ):
            return False
        self._head.counts.received += 1
        self.connection.refill(self)
        return True

    def on_grant(self, size_bytes: int) -> None:
        """Open the window for a large message, which is accounted for separately."""
        super().on_grant(size_bytes)
        self._account()

    def _account(self) -> None:
        """Report the change in buffered bytes to the connection."""
        held = self.unconsumed_bytes
        assembly = self._assembly
        if assembly is not None and self._granted_at is not None:
            held -= assembly.part_bytes
        change = held - self._held_bytes
        if change:
            self._held_bytes = held
            self.connection.hold(change)

    def _reject_input(self, error: KvError) -> None:
        """Stop accepting input. The handler receives the earlier messages, then the error."""
        self._input_error = error
        self._part_since = self._granted_at = None
        self.connection.received(self)
        assembly = self._assembly
        if assembly is not None:
            assembly.drop_part()
            self.unconsumed_bytes = assembly.whole_bytes
        self._account()
        _wake(self._reader)
        _wake(self._writer)

    def _discard_input(self) -> None:
        self._assembly = None
        self._part_since = None
        self.unconsumed_bytes = 0
        self._account()

    def on_room(self) -> None:
        """Wake the writer if there is room to send more."""
        if self.pending_bytes <= ROOM_BYTES:
            _wake(self._writer)

    def on_sent(self) -> None:
        """Release the stream's slot once everything has been sent."""
        self.connection.slots.release(self)
        super().on_sent()

    def on_abort(self) -> None:
        """Cancel the handler after the client disconnects or resets the stream."""
        self.connection.slots.release(self)
        if not self.is_responded:
            self.count(Code.CANCELED)
        self._discard_input()
        if self._task is not None:
            self._task.cancel()

    def on_tick(self, now: float) -> None:
        """Time out an incomplete message, or a final response that the client is not reading.

        An open stream has no time limit, even if its client stops reading.
        """
        limits = self._shared.limits
        if self.is_responded:
            if self.connection.outbox.has_stalled(self, now, limits.stall_seconds):
                self._shared.counters.untaken += 1
                self.connection.reset(self, ErrorCode.CANCEL)
            return
        since = self._part_since if self._granted_at is None else self._granted_at
        if since is not None and now >= since + limits.body_seconds:
            # A stalled message blocks the connection's other large messages or, if small, uses up
            # its buffer allowance.
            self._reject_input(read_timeout_error("the request"))

    def stop(self) -> None:
        """End the call because the server is shutting down."""
        self.end(ErrorKind.STOPPED.error())

    def evict(self) -> None:
        """End this idle call to free its slot for another."""
        self.end(eviction_error())

    def _expire(self) -> None:
        if self.pending:
            # Queued data would delay the trailers past the deadline.
            self.connection.reset(self, ErrorCode.CANCEL)
            self._shared.wake(self.connection)
        else:
            self.end(deadline_error())

    def end(self, error: KvError) -> None:
        """Cancel the handler, and end the call with an error."""
        self._error = error
        if self._task is not None:
            self._task.cancel()

    def _on_done(self, task: asyncio.Task[None]) -> None:
        shared = self._shared
        shared.count_streams(-1)
        shared.long_running.pop(self, None)
        self._task = None
        self.waive()
        self.connection.outbox.remove_waiter(self)
        self._discard_input()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        failure = None if task.cancelled() else task.exception()
        if failure is not None and not isinstance(failure, KvError | ConnectionError):
            log.error("internal error while handling a stream", exc_info=failure)
            failure = shared.internal_error()
        if self.is_over or self.is_responded:
            return
        error = self._error
        if error is None and isinstance(failure, KvError):
            error = failure
        elif error is None and (task.cancelled() or failure is not None):
            error = KvError(Code.CANCELED, "kvstore: the stream was canceled")
        self._finish(error)

    def _finish(self, error: KvError | None) -> None:
        if error is not None and not self.has_response:
            self.fail(error)
            return
        self.is_responded = True
        outbox = self.connection.outbox
        if not self.has_response:
            outbox.frames.append(responses.head(self.id))
        ending = responses.end(self.id) if error is None else responses.error_end(self.id, error)
        outbox.finish(self, ending)
        self.count(Code.OK if error is None else error.code)
        if error is not None:
            self._head.counts.note_error(error)
            self._shared.limit_log.note(error, self._head.caller.address)
        self._shared.wake(self.connection)


def _wake(future: asyncio.Future[None] | None) -> None:
    if future is not None and not future.done():
        future.set_result(None)
