"""The interfaces between the HTTP server and its request handler."""

import asyncio
from collections.abc import Callable
from typing import NamedTuple, Protocol, runtime_checkable

from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.head_parser import Request
from kvstore.shared.http.peer import Peer


class Backlog(NamedTuple):
    """The bytes of one exchange that wait in memory for a slow reader.

    Attributes:
        moved_at: When they last made progress, on the loop's clock.
        cancel: Aborts the exchange, which frees them.
    """

    moved_at: float
    size_bytes: int
    cancel: Callable[[], None]


class Receiver(Protocol):
    """The callbacks that receive a request body and client events."""

    def on_body(self, data: bytes, *, is_last: bool) -> None:
        """Receive body data."""

    def on_client_lost(self) -> None:
        """Handle a disconnect or a malformed body. No response can be sent afterward."""

    def on_client_slow(self, *, is_slow: bool) -> None:
        """Pause or resume writing, depending on whether the client is reading."""


@runtime_checkable
class BodyErrorReceiver(Receiver, Protocol):
    """A receiver that responds to a malformed or late body itself."""

    def on_body_error(self, error: HttpError) -> None:
        """End the response soon. No more data follows."""


@runtime_checkable
class HalfCloseReceiver(Receiver, Protocol):
    """A receiver that can continue a tunnel after the client has stopped sending."""

    def on_client_eof(self) -> bool:
        """Return whether the connection stays open for the rest of the response."""


@runtime_checkable
class CancelReceiver(Receiver, Protocol):
    """A receiver that wants to know why the server gives up on a client."""

    def on_canceled(self, reason: str) -> None:
        """Note the reason. ``on_client_lost`` follows."""


def pass_cancel_reason(receiver: Receiver | None, reason: str) -> None:
    """Tell a receiver why its request is about to be canceled, if it wants to know."""
    if isinstance(receiver, CancelReceiver):
        receiver.on_canceled(reason)


class HeadReader(Protocol):
    """A parser and cache of HTTP/1 request heads."""

    @property
    def known(self) -> Callable[[bytes], Request | None]:
        """Returns the cached request for a head, or None."""

    def read(self, raw: bytes) -> Request:
        """Parse a complete head that is not cached, or raise ``HttpError``."""

    def repair(self, data: bytes) -> bytes:
        """Return input whose head was rejected in an acceptable form, or unchanged."""

    def on_rejected(self, error: HttpError, peer: Peer) -> None:
        """Record that a request is rejected."""


class Exchange(Protocol):
    """A request in flight and its response.

    In HTTP/1 this is a connection, and in HTTP/2 a stream.
    """

    is_stream: bool
    """Whether the request is exempt from the body and stall timeouts. Its handler sets this."""

    @property
    def waited_seconds(self) -> float:
        """How long the input that is being processed waited in an overloaded server."""

    @property
    def transport(self) -> asyncio.Transport | None:
        """The connection's transport, or None once it is closed. Do not write to it."""

    @property
    def is_open(self) -> bool:
        """Whether the response can still be written. uvloop raises an error otherwise."""

    @property
    def is_slow(self) -> bool:
        """Whether the client is not keeping up with the response."""

    @property
    def is_chunked(self) -> bool:
        """Whether the response body has HTTP/1 chunks."""

    @property
    def peer(self) -> Peer:
        """The client."""

    @property
    def trailers(self) -> bytes:
        """The request's trailer lines, during the last call of ``Receiver.on_body``."""

    @property
    def is_awaited(self) -> bool:
        """Whether the exchange is waiting for the client."""

    def send_continue(self) -> None:
        """Send 100 Continue if the client expects it."""

    def send_interim(self, head: bytes) -> None:
        """Send an interim response such as 103 Early Hints, unless the client speaks HTTP/1.0."""

    def pause_body(self) -> None:
        """Pause reading the body."""

    def resume_body(self) -> None:
        """Resume reading the body."""

    def replace_receiver(self, receiver: Receiver) -> None:
        """Pass the request's events to another receiver, from within ``on_body``."""

    def discard_body(self) -> None:
        """Ignore the rest of the body. An HTTP/1 connection then closes after the response."""

    def respond(self, head: bytes, body: bytes) -> None:
        """Write a complete response.

        Args:
            head: The status line and headers, without framing headers.
            body: The complete body.
        """

    def begin_response(self, head: bytes, length: int, first: bytes = b"") -> None:
        """Write the response head and the start of the body.

        Args:
            head: The status line and headers, without framing headers.
            length: The body length in bytes, ``CHUNKED`` or ``UNTIL_CLOSED`` if unknown, or
                ``NO_BODY``.
            first: The start of the body.
        """

    def begin_tunnel(self, head: bytes) -> None:
        """Write a response head that switches protocols.

        All further data from the client is treated as an endless body.
        """

    def write(self, data: bytes) -> None:
        """Write response body data."""

    def write_framed(self, data: bytes) -> None:
        """Like ``write``, for a caller that has encoded the chunks itself if ``is_chunked``."""

    def end_response(self, trailers: bytes = b"") -> None:
        """Complete the response, without waiting for the rest of the request body.

        Args:
            trailers: CRLF-terminated trailer lines. They are dropped if an HTTP/1 body is not
                chunked.
        """

    def abort(self) -> None:
        """Abort the exchange, so that a truncated response cannot look complete."""


class Handler(Protocol):
    """The application behind a server."""

    def on_request(self, exchange: Exchange, request: Request) -> Receiver | None:
        """Handle a request head. The response may be written now or later."""

    def error_response(self, error: HttpError) -> bytes:
        """Return a complete response, with ``Connection: close``, for an invalid request."""
