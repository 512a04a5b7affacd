"""The base class of unary and streaming calls, which receives messages and sends errors."""

from typing import Final

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.server.grpc import responses
from kvstore.member.server.grpc.connections import GrpcConnections
from kvstore.member.server.grpc.framing import Message, MessageBuffer, decompress
from kvstore.member.server.grpc.metadata import CallHead, HeadError
from kvstore.shared.http.h2.connection import Connection, Stream
from kvstore.shared.http.h2.frames import WINDOW_BYTES_DEFAULT

STREAMS_FLAG: Final = "--max-concurrent-streams"


def read_timeout_error(what: str) -> KvError:
    """Create the error for a client that took too long to send something."""
    return KvError(Code.DEADLINE_EXCEEDED, f"kvstore: timed out reading {what}")


def truncated_error() -> KvError:
    """Create the error for a request that ends in the middle of a message."""
    return KvError(Code.INTERNAL, "grpc: the request ends in the middle of a message")


class CallStream(Stream):
    """An HTTP/2 stream that carries a gRPC call."""

    __slots__ = ("_assembly", "_granted_at", "_head", "_shared")

    def __init__(
        self, shared: GrpcConnections, connection: Connection, stream_id: int, head: CallHead
    ) -> None:
        super().__init__(connection, stream_id, head.content_length)
        self._shared = shared
        self._head = head
        self._assembly: MessageBuffer | None = None
        self._granted_at: float | None = None
        """When the window was enlarged for an oversized message, in seconds."""

    @property
    def is_renewal(self) -> bool:
        """See ``Stream``."""
        return self._head.is_renewal

    def count(self, code: Code) -> None:
        """Record the end of the call. Called exactly once."""
        self._head.counts.end(code, self._shared.now() - self.opened_at)

    def gather(
        self, data: bytes, start: int, end: int, *, keeps_grant: bool = False
    ) -> MessageBuffer:
        """Buffer DATA, and request a larger window if the message needs one.

        With ``keeps_grant``, the message counts against the connection's limit on large messages
        until the call ends. A client whose calls are queued is then asked to stop sending.

        Raises:
            KvError: The message is malformed or too large.
        """
        assembly = self._assembly
        if assembly is None:
            assembly = self._assembly = MessageBuffer(self._shared.limits.raw_body_bytes_max)
        self.unconsumed_bytes += end - start
        if assembly.feed(data, start, end):
            self._granted_at = None
            if not keeps_grant:
                self.connection.received(self)
        if assembly.wanted_bytes > WINDOW_BYTES_DEFAULT and not self.has_requested_grant:
            self.connection.ask(self, assembly.wanted_bytes)
        return assembly

    def on_grant(self, size_bytes: int) -> None:
        """Open the window for a large message."""
        assembly = self._assembly
        self.granted_bytes = size_bytes - (assembly.part_bytes if assembly else 0)
        self._granted_at = self._shared.now()
        self.connection.refill(self)

    def open_message(self, message: Message) -> bytes:
        """Return a message's body, decompressing it if necessary.

        Raises:
            KvError: Decompression failed, or the result is too large.
        """
        if not message.is_compressed:
            return message.body
        bytes_max = self._shared.limits.raw_body_bytes_max
        return decompress(message, bytes_max, is_gzip=self._head.is_gzip)

    def take_slot(self) -> bool:
        """Take a slot for a long-lived call, or fail the call and return False."""
        slots = self.connection.slots
        if slots.is_full:
            text = f"{slots.calls_max} long-lived calls on a connection; see {STREAMS_FLAG}"
            self._shared.limit_log.reached(STREAMS_FLAG, text, self._head.caller.address)
        if slots.take(self):
            return True
        self.fail(slots.limit_error())
        return False

    def fail(self, error: KvError, status: int = 200, more: bytes = b"") -> None:
        """Send a Trailers-Only error. Nothing may have been sent yet."""
        self.is_responded = True
        ending = responses.error_only(self.id, error, status, more)
        self.connection.outbox.finish(self, ending)
        self.count(error.code)
        self._head.counts.note_error(error)
        self._shared.limit_log.note(error, self._head.caller.address)
        self._shared.wake(self.connection)


class RejectedCall(CallStream):
    """A call that is rejected on its headers alone."""

    __slots__ = ("_rejection",)
    is_eager = True

    def __init__(
        self,
        shared: GrpcConnections,
        connection: Connection,
        stream_id: int,
        head: CallHead,
        rejection: HeadError,
    ) -> None:
        super().__init__(shared, connection, stream_id, head)
        self._rejection = rejection

    def on_open(self) -> None:
        """Send the error."""
        rejection = self._rejection
        self.fail(rejection.error, rejection.status, rejection.more)


def deadline_error() -> KvError:
    """Create the error for an expired deadline."""
    return ErrorKind.DEADLINE_EXCEEDED.error()
