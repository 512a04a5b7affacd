"""Unary gRPC calls. They use callbacks instead of tasks; most take one read and one write."""

import logging
from asyncio import TimerHandle
from collections.abc import Callable, Sequence
from typing import Final

from kvstore.errors import Code, ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.api.grpc.decode import decode
from kvstore.member.api.grpc.interfaces import Long, Unary
from kvstore.member.api.grpc.page_prefetch import Page
from kvstore.member.api.response import Leave, Outcome
from kvstore.member.rpc.context import CallContext
from kvstore.member.server.grpc import responses
from kvstore.member.server.grpc.call_stream import (
    CallStream,
    deadline_error,
    read_timeout_error,
    truncated_error,
)
from kvstore.member.server.grpc.connections import GrpcConnections
from kvstore.member.server.grpc.metadata import CallHead
from kvstore.member.server.grpc.responses import PREFIX, PREFIX_BYTES
from kvstore.shared.http.h2.connection import Connection
from kvstore.shared.http.h2.frames import ErrorCode
from kvstore.shared.http.h2.send_queue import Part
from kvstore.shared.http.write_coalescing import RESPONSES_HELD_MAX
from kvstore.types import Record

log = logging.getLogger("kvstore.api")

HELD_BYTES_MAX: Final = 16 * 1024
"""Flush at this many buffered bytes, so the client can read while we encode more responses."""
SMALL_RESPONSE_BYTES: Final = 64 * 1024
"""Responses up to this size are sent regardless of the client's unread backlog."""


class UnaryStream(CallStream):
    """One unary call."""

    __slots__ = (
        "_call",
        "_has_begun",
        "_leave",
        "_message",
        "_release",
        "_then",
        "_timer",
        "response_bytes",
    )

    def __init__(
        self,
        shared: GrpcConnections,
        connection: Connection,
        stream_id: int,
        head: CallHead,
        call: Unary,
    ) -> None:
        super().__init__(shared, connection, stream_id, head)
        self._call = call
        self._has_begun = False
        self._leave: Leave | None = None
        self._timer: TimerHandle | None = None
        self._then: Callable[[], None] | None = None
        self._release: Callable[[], None] | None = None
        self._message = b""
        self.response_bytes = 0

    # --- CallDetails ------------------------------------------------------------------------------

    @property
    def caller(self) -> CallContext:
        """Who made the call."""
        return self._head.caller

    def decode(self, request_type: type[Record]) -> object:
        """Decode the request again."""
        return decode(request_type, self._message)

    def count(self, code: Code) -> None:
        """Record the end of the call. Called exactly once."""
        self._head.counts.end(code, self._shared.now() - self.opened_at, self)
        self._message = b""

    # --- Request ----------------------------------------------------------------------------------

    def on_data(self, data: bytes, start: int, end: int, is_last: bool) -> None:
        """Handle a chunk of the request, which is usually all of it."""
        if self._assembly is None and is_last and end - start >= PREFIX_BYTES:
            flag, length = PREFIX.unpack_from(data, start)
            if (
                flag == 0
                and length == end - start - PREFIX_BYTES
                and length <= self._shared.message_bytes_max
            ):
                self._begin(data[start + PREFIX_BYTES : end])
                return
        if self.is_responded:
            return
        try:
            assembly = self.gather(data, start, end, keeps_grant=not self._call.is_blocking)
            if len(assembly.messages) > 1 or (assembly.messages and assembly.part_bytes):
                raise _message_count_error("several")
            if not is_last:
                self.connection.refill(self)
            elif assembly.part_bytes:
                raise truncated_error()
            elif not assembly.messages:
                raise _message_count_error("none")
            else:
                message = assembly.messages[0]
                size = len(message.body)
                # A message in a single frame was already charged as that frame.
                if self._shared.scheduler.has_room(size, is_compressed=message.is_compressed):
                    self._open()
                else:
                    self.connection.defer(self)
        except KvError as error:
            self.fail(error)

    def on_dequeued(self) -> None:
        """Process the deferred message."""
        if not self.is_responded:
            try:
                self._open()
            except KvError as error:
                self.fail(error)

    def _open(self) -> None:
        assembly = self._assembly
        assert assembly is not None, "a message has arrived"
        self._begin(self.open_message(assembly.messages.popleft()))

    def _begin(self, message: bytes) -> None:
        self._has_begun = True
        self._message = message
        self._assembly = None
        head = self._head
        caller = head.caller
        seconds = caller.timeout_seconds
        if seconds is not None:
            waited = self.connection.now + self.connection.waited_seconds - self.opened_at
            if waited or seconds == 0:
                caller = head.caller_after(waited)
            if caller.timeout_seconds == 0:
                self.fail(deadline_error())
                return
        call = self._call
        if call.is_blocking:
            if self._shared.is_stopping:
                self.fail(ErrorKind.STOPPED.error())
                return
            if not self.take_slot():
                return
        try:
            leave = call.begin(message, caller, self)
        except Exception:
            log.exception("internal error while handling an RPC")
            self(self._shared.internal_error())
            return
        if leave is not None and not self.is_responded:
            self._leave = leave
        if call.is_blocking and not self.is_responded:
            self._shared.long_running[self] = None
            self._head.counts.in_flight += 1
            if caller.timeout_seconds is not None:
                self._timer = self._shared.call_later(caller.timeout_seconds, self._expire)

    # --- Response ---------------------------------------------------------------------------------

    def __call__(self, outcome: Outcome) -> None:
        """Send the call's outcome, unless the client has disconnected."""
        if self.is_over or self.is_responded:
            return
        call = self._call
        self._leave = None
        if call.is_blocking:
            self._stop_waiting()
        if isinstance(outcome, KvError):
            self.fail(outcome)
            return
        try:
            message = call.encode(outcome)
        except Exception:
            log.exception("internal error while encoding a response")
            self.fail(self._shared.internal_error())
            return
        if isinstance(message, Long):
            self._then = message.then
            response = outcome.response if isinstance(outcome, Page) else outcome
            self._release = self._shared.sending(self._head.caller, response)
            self._shared.encode_long(self.connection, self, message)
        else:
            self._respond(message)

    def _respond(self, message: bytes) -> None:
        self.is_responded = True
        connection = self.connection
        outbox = connection.outbox
        shared = self._shared
        self.response_bytes = length = len(message)
        if outbox.take_room(self, length + PREFIX_BYTES):
            self._head.counts.end(Code.OK, shared.now() - self.opened_at, self)
            outbox.frames.append(responses.whole(self.id, message))
            connection.close(self)
        else:
            self._queue([message] if message else [], length)
        if not connection.is_awake:
            shared.wake(connection)
        elif len(outbox.frames) >= RESPONSES_HELD_MAX or outbox.unwritten_bytes >= HELD_BYTES_MAX:
            shared.write(connection)

    def send(self, chunks: Sequence[Part]) -> None:
        """Send a response that was encoded in slices, unless the client has disconnected."""
        if not self.is_awaited:
            return
        self.is_responded = True
        self.response_bytes = sum(map(len, chunks))
        self._queue(chunks, self.response_bytes)
        self._shared.wake(self.connection)

    @property
    def is_awaited(self) -> bool:
        """Whether the client is still waiting for the response."""
        return not (self.is_over or self.is_responded)

    def _queue(self, chunks: Sequence[Part], length: int) -> None:
        """Queue a message until the window opens, unless too much is queued already."""
        outbox = self.connection.outbox
        size = length + PREFIX_BYTES
        if (
            outbox.pending_bytes > self._shared.limits.unsent_bytes_max
            and size > SMALL_RESPONSE_BYTES
        ):
            self._drop_response()
            return
        self.count(Code.OK)
        outbox.frames.append(responses.head(self.id))
        outbox.send(self, [PREFIX.pack(0, length), *chunks], size, self._shared.now())
        outbox.finish(self, responses.end(self.id))

    def _drop_response(self) -> None:
        self._shared.counters.untaken += 1
        # The earlier responses may just have been dropped too.
        unread_bytes = max(
            self.connection.outbox.pending_bytes, self._shared.limits.unsent_bytes_max
        )
        error = _unread_error(unread_bytes, may_write=self._call.may_write)
        self._shared.limit_log.reached("unread", error.message, self.caller.address)
        self.fail(error)

    def on_sent(self) -> None:
        """Schedule the follow-up work once everything has been sent."""
        super().on_sent()
        self._end_sending()
        if self._then is not None:
            self._shared.call_soon(self._then)

    def _end_sending(self) -> None:
        release, self._release = self._release, None
        if release is not None:
            release()

    # --- Cancellation and timeouts ----------------------------------------------------------------

    def on_abort(self) -> None:
        """Cancel the call after the client disconnects or resets the stream."""
        self._assembly = None
        self._end_sending()
        if not self.is_responded:
            self.count(Code.CANCELED)
        self._cancel()

    def on_tick(self, now: float) -> None:
        """Time out a slow request, or a response that the client is not reading."""
        limits = self._shared.limits
        if not self._has_begun and not self.is_responded:
            seconds = self._head.seconds
            waited = now - self.opened_at
            if seconds is not None and waited >= seconds:
                self.fail(deadline_error())
            elif waited >= limits.body_seconds:
                self.fail(read_timeout_error("the request"))
        elif self._release is not None and not self.is_responded:
            # The response waits to be encoded, which is pointless if the client reads nothing.
            moved_at = max(self.connection.outbox.moved_at, self.opened_at)
            if now >= moved_at + limits.stall_seconds:
                self._drop_response()
        elif self.connection.outbox.has_stalled(self, now, limits.stall_seconds):
            self._shared.counters.untaken += 1
            # gRPC reports CANCEL as Canceled, which etcd's Go client retries even for writes.
            code = ErrorCode.INTERNAL_ERROR if self._call.may_write else ErrorCode.CANCEL
            self.connection.reset(self, code)

    def stop(self) -> None:
        """End a blocking call because the server is shutting down."""
        self._cancel()
        self.fail(ErrorKind.STOPPED.error())

    def _expire(self) -> None:
        self._cancel()
        self.fail(deadline_error())

    def _cancel(self) -> None:
        leave, self._leave = self._leave, None
        self._stop_waiting()
        self.is_responded = True
        if leave is not None:
            leave()

    def _stop_waiting(self) -> None:
        if self in self._shared.long_running:
            del self._shared.long_running[self]
            self._head.counts.in_flight -= 1
        self.connection.slots.release(self)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def _message_count_error(count: str) -> KvError:
    message = f"grpc: expected one request message for a unary call, got {count}"
    return KvError(Code.UNIMPLEMENTED, message)


def _unread_error(size: int, *, may_write: bool) -> KvError:
    if may_write:
        # ResourceExhausted would tell the client that nothing was written.
        return UnknownOutcomeError(
            Code.UNAVAILABLE,
            f"kvstore: the request was executed, but its response was dropped because {size} bytes "
            "of earlier responses are unread; check the result before retrying",
        )
    message = f"kvstore: {size} bytes of earlier responses are unread; read them and retry"
    return KvError(Code.RESOURCE_EXHAUSTED, message)
