"""The interfaces between gRPC connections and gRPC handlers.

``kvstore/member/server/grpc`` implements HTTP/2 and gRPC framing, and the handlers implement the
messages. They exchange whole encoded messages, without the five-byte gRPC prefix.
"""

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, NamedTuple, Protocol

from kvstore.errors import KvError
from kvstore.member.api.response import Leave, Outcome, Reply
from kvstore.member.rpc.context import CallContext
from kvstore.shared.http.h2.send_queue import Part
from kvstore.util.time_slicing import Budget, Sliced


class Long(NamedTuple):
    """A large response: the generator that encodes it in time slices, and its budget.

    ``work`` returns the message as non-empty chunks. Call ``then`` after the call has finished.
    """

    work: Sliced[Sequence[Part]]
    budget: Budget
    then: Callable[[], None] | None = None


class Unary(NamedTuple):
    """The handler of a unary RPC.

    ``begin`` never raises. It calls its reply exactly once, possibly before returning, with a
    ``KvError`` or a value for ``encode``. A long-running call returns a cancellation callback.

    Attributes:
        begin: Starts the call, given the encoded request, the caller and the reply callback.
        encode: Encodes a successful outcome. A large one is returned as a ``Long``, so that the
            connection can encode it when it is ready to send.
        is_blocking: Whether the call may block indefinitely. Such calls are ended at shutdown.
        may_write: Whether the call can change state. If so, errors must not prompt a retry.
    """

    begin: Callable[[bytes, CallContext, Reply], Leave | None]
    encode: Callable[[Outcome], bytes | Long]
    is_blocking: bool = False
    may_write: bool = False


class MessageStream(Protocol):
    """The transport of a streaming RPC.

    Headers are sent with the first message or with the trailers. Buffering is bounded by the
    client's flow-control window, which reopens as messages are received here.
    """

    @property
    def is_open(self) -> bool:
        """Whether messages can still be written."""

    async def receive(self, shortcut: Callable[[bytes], bool] | None = None) -> bytes | None:
        """Return the next message, which may be empty, or None after the client half-closes.

        Args:
            shortcut: Is offered small messages that arrive during the wait, if there is room to
                respond. It returns True to consume one, which saves waking the task.

        Raises:
            KvError: The message is malformed or too large.
            ConnectionError: The client disconnected.
        """

    async def send(self, messages: list[bytes]) -> None:
        """Write small messages, and wait until there is room for more.

        Raises:
            ConnectionError: The client disconnected.
        """

    async def drain(self) -> None:
        """Wait until there is room for more messages.

        Raises:
            ConnectionError: The client disconnected.
        """

    async def claim(self, bytes_max: int, bytes_min: int = 1) -> int:
        """Wait until the client can accept more data, and return how many bytes to produce.

        The space stays reserved until ``write`` or ``waive``.

        Args:
            bytes_max: Maximum bytes that the handler produces at a time.
            bytes_min: Minimum bytes that it can produce, even if that exceeds the preferred size.

        Raises:
            KvError: A malformed message arrived in the meantime.
            ConnectionError: The client disconnected.
        """

    def waive(self) -> None:
        """Release the reservation without writing."""

    def write(self, messages: list[bytes]) -> None:
        """Write messages into the reserved space, and release the rest of it.

        Raises:
            ConnectionError: The client disconnected.
        """

    def write_long(self, chunks: list[bytes]) -> None:
        """Like ``write``, but for one message given as non-empty chunks.

        Raises:
            ConnectionError: The client disconnected.
        """

    def end(self, error: KvError) -> None:
        """Cancel the handler, and end the call with an error after the messages written so far."""

    def mark_idle(self) -> None:
        """Mark the stream idle: until the next request, it may be evicted for another call."""


Streaming = Callable[[MessageStream, CallContext], Coroutine[Any, Any, None]]
"""Serves one stream until it ends, and raises KvError to end it with an error."""

Call = Unary | Streaming

CallsByPath = dict[str, Call]
"""Keyed by path, such as ``/etcdserverpb.KV/Put``."""


class Served(Protocol):
    """The handler table of a gRPC server."""

    calls: CallsByPath

    def drain(self) -> None:
        """Make health checks report that the server is shutting down."""
