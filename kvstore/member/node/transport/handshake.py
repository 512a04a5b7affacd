"""The HTTP/1.1 handshake that starts every peer connection (RFC 9110 §7.8, Upgrade).

A ``Handshake`` parses one message head with httptools. It then either responds and closes, or hands
the connection to the next protocol along with any bytes that followed the head.
"""

import asyncio
import json
from collections.abc import Callable, Mapping
from typing import Any

import httptools

from kvstore.member.node.transport.interfaces import Introduction
from kvstore.member.node.transport.misdirected import Http2Rejection

HEAD_BYTES_MAX = 16 * 1024
BODY_BYTES_MAX = 64 * 1024
REST_BYTES_MAX = 256 * 1024
"""The buffer limit for data that arrives after the head, before the next protocol takes over."""
RAFT_PROTOCOL = "kvstore-raft/1"
SNAPSHOT_PROTOCOL = "kvstore-snapshot/1"


def encode_head(*lines: str) -> bytes:
    """Encode the start line and the headers of a request or response."""
    return "\r\n".join(lines).encode("latin-1") + b"\r\n\r\n"


def introduction_headers(introduction: Introduction) -> tuple[str, ...]:
    """Encode an introduction as request or response headers."""
    blank = ("Kvstore-Blank: 1",) if introduction.blank else ()
    replace_me = ("Kvstore-Replace-Me: 1",) if introduction.replace_me else ()
    return (f"Kvstore-Log: {introduction.log_id:x}", *blank, *replace_me)


def removed_header(member: int) -> str:
    """Return the header that tells a rejected dialer that it was removed from the cluster."""
    return f"Kvstore-Removed: {member:x}"


class Handshake(asyncio.Protocol):
    """One side of a peer connection until its HTTP head is complete.

    Args:
        client: Whether this side dialed, and therefore parses a response.
        on_head: Called once when the head, and the body of an error response, is complete.
        on_lost: Called with the reason if the connection ends or sends invalid HTTP before then.
        explain: Returns the error message for a client that speaks HTTP/2.
    """

    def __init__(
        self,
        *,
        client: bool,
        on_head: Callable[[Handshake], None],
        on_lost: Callable[[Handshake, str], None],
        explain: Callable[[], str] | None = None,
    ) -> None:
        self._explain = explain
        self._http2: Http2Rejection | None = None
        self._on_head = on_head
        self._on_lost = on_lost
        self._received_bytes = 0
        self._url = b""
        self._body = bytearray()
        self._parser: Any = (
            httptools.HttpResponseParser(self) if client else httptools.HttpRequestParser(self)
        )
        self._client = client
        self._settled = False
        self._ended = False
        self._paused = False
        self.transport: Any = None
        self.method = ""
        """The request method, once the head is complete."""
        self.status = 0
        """The response status, once the head is complete."""
        self.headers: dict[str, str] = {}
        self.rest = b""
        self.upgraded = False
        self.is_cut_off = False
        """Whether the connection ended before the head, without a TLS error."""

    @property
    def certificate(self) -> Mapping[str, Any] | None:
        """The other side's verified TLS certificate, if it has one."""
        certificate: Mapping[str, Any] | None = self.transport.get_extra_info("peercert")
        return certificate

    @property
    def path(self) -> str:
        """The request target."""
        return self._url.decode("latin-1")

    @property
    def introduction(self) -> Introduction:
        """The peer's introduction. A malformed log ID counts as unknown."""
        try:
            log_id = int(self.headers.get("kvstore-log", "0"), 16)
        except ValueError:
            log_id = 0
        return Introduction(
            blank=self.headers.get("kvstore-blank") == "1",
            log_id=log_id,
            replace_me=self.headers.get("kvstore-replace-me") == "1",
        )

    @property
    def process_id(self) -> str:
        """The random ID of the peer's process."""
        return self.headers.get("kvstore-process", "")

    def reports_removal(self, member: int) -> bool:
        """Return whether the response reports that ``member`` was removed from the cluster."""
        return self.headers.get("kvstore-removed") == f"{member:x}"

    @property
    def body(self) -> str:
        """The body of an error response."""
        return self._body.decode("utf-8", "replace")

    def connection_made(self, transport: Any) -> None:
        """Store the transport, or abort it if the handshake was already abandoned."""
        self.transport = transport
        if self._settled:
            transport.abort()

    def data_received(self, data: bytes) -> None:
        """Feed the parser."""
        if self._settled:
            self._keep(data)
            return
        if self._explain is not None and not self._received_bytes and data.startswith(b"PRI "):
            self._http2 = Http2Rejection(self._explain())
        self._received_bytes += len(data)
        try:
            if self._http2 is None:
                self._parser.feed_data(data)
            else:
                self.write(self._http2.feed(data))
        except httptools.HttpParserUpgrade as upgrade:
            # The upgrade may follow a request that was already handled.
            if not self._settled:
                self.upgraded = True
                self.rest = data[upgrade.args[0] :]
                self._settle()
        except httptools.HttpParserError as error:
            self.abort(f"not HTTP: {error}")
        else:
            if self._received_bytes > HEAD_BYTES_MAX + BODY_BYTES_MAX:
                self.abort("the head is too large")

    def _keep(self, data: bytes) -> None:
        """Buffer data for the next protocol, or drop it if the connection was not upgraded."""
        if not self.upgraded:
            return
        self.rest += data
        if len(self.rest) > REST_BYTES_MAX and not self.transport.is_closing():
            self._paused = True
            self.transport.pause_reading()

    def on_url(self, url: bytes) -> None:
        """Collect the target (httptools)."""
        self._url += url

    def on_header(self, name: bytes, value: bytes) -> None:
        """Collect a header (httptools)."""
        self.headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_body(self, body: bytes) -> None:
        """Collect the body of an error response (httptools)."""
        if not self._client:
            # Only a misdirected client sends a body, and it reads the explanation after sending it
            # all. The handshake's timeout limits the discarded input.
            self._received_bytes -= len(body)
            return
        self._body += body[: BODY_BYTES_MAX - len(self._body)]

    def on_message_complete(self) -> None:
        """Finish a plain message (httptools). An upgrade raises an exception instead."""
        if not self._settled and not self._parser.should_upgrade():
            self._settle()

    def _settle(self) -> None:
        if self._client:
            self.status = self._parser.get_status_code()
        else:
            self.method = self._parser.get_method().decode("latin-1")
        self._stop_parsing()
        self._on_head(self)

    def _stop_parsing(self) -> None:
        """Stop parsing, and release the parser.

        The parser references this object, and the cycle would keep every peer connection and its
        transport in memory.
        """
        self._settled = True
        self._parser = None

    def abort(self, reason: str) -> None:
        """Abort the handshake, for example after a timeout."""
        if not self._settled:
            self.drop()
            self._on_lost(self, reason)

    def drop(self) -> None:
        """Close the connection without calling ``on_lost``."""
        self._stop_parsing()
        if self.transport is not None:
            self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail the handshake if it is still in progress."""
        self._ended = True
        self.is_cut_off = not self._settled and (exc is None or isinstance(exc, ConnectionError))
        self.abort(str(exc) if exc else "the connection was closed")

    def take_over(self, protocol: asyncio.Protocol) -> None:
        """Hand the connection and any buffered data to the next protocol."""
        self.transport.set_protocol(protocol)
        protocol.connection_made(self.transport)
        if self._paused and not self.transport.is_closing():
            # Resume before delivering data, because the protocol may pause reading itself.
            self.transport.resume_reading()
        if self.rest:
            rest, self.rest = self.rest, b""
            protocol.data_received(rest)
        if self._ended:
            # The connection closed after the head. Without this, the protocol would treat it as
            # idle.
            asyncio.get_running_loop().call_soon(protocol.connection_lost, None)

    def respond(self, status: str, body: bytes = b"", headers: tuple[str, ...] = ()) -> None:
        """Send a response and close the connection."""
        own = (
            "Content-Type: application/json",
            f"Content-Length: {len(body)}",
            "Connection: close",
        )
        self.write(encode_head(f"HTTP/1.1 {status}", *own, *headers) + body)
        self.transport.close()

    def reject(self, reason: str, headers: tuple[str, ...] = ()) -> None:
        """Reject an upgrade and close the connection."""
        self.respond("412 Precondition Failed", json.dumps({"error": reason}).encode(), headers)

    def switch(self, protocol_name: str, headers: tuple[str, ...] = ()) -> None:
        """Send a 101 response that switches to the given protocol."""
        own = ("Connection: Upgrade", f"Upgrade: {protocol_name}")
        self.write(encode_head("HTTP/1.1 101 Switching Protocols", *own, *headers))

    def write(self, data: bytes) -> None:
        """Send data unless the connection is closed."""
        # The peer may have disconnected by now, and writing to a closed transport raises on uvloop.
        if not self.transport.is_closing():
            self.transport.write(data)
