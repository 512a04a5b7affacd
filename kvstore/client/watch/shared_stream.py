"""The WebSocket that a client's watches share at one endpoint.

A background thread or task reads it and routes each line to its watch. A slow consumer delays the
others only briefly: its watch is then canceled, and resumes from its position once the consumer has
caught up.
"""

import http
import math
import threading
from typing import TYPE_CHECKING, Any, Final

from kvstore.client.transport.error_text import describe_error
from kvstore.client.transport.liveness import (
    CHECK_INTERVAL_SECONDS,
    CHECK_TIMEOUT_SECONDS,
    UnhealthyMemberError,
    check_member,
)
from kvstore.client.transport.websocket import NoWebsocketError, Websocket, ping_frame, text_frame
from kvstore.client.watch.multiplexer import Feed, Multiplexer
from kvstore.errors import KvError

if TYPE_CHECKING:
    from kvstore.client.transport.address import Address
    from kvstore.client.transport.base import Duplex, Failover, Rest

PROGRESS_SECONDS: Final = 15.0
"""Interval between progress requests."""
REJECTED_CHECK_SECONDS: Final = 60.0
"""Backoff after a rejected liveness check, to avoid repeatedly sending an outdated password."""
SLOW_CONSUMER_SECONDS: Final = 0.25
"""How long a full watch may block the others, counted from its consumer's last read."""


class SharedStream:
    """A thread-safe WebSocket that carries many watches and closes with the last one.

    Attributes:
        error: The reason the stream ended, or None while it is open.
    """

    def __init__(self, transport: Failover[Any], endpoint: Address, path: str, token: str) -> None:
        self._transport = transport
        self._endpoint = endpoint
        self._ip = ""
        self._path = path
        self.token = token
        # Never held across an await.
        self._lock = threading.Lock()
        self._multiplexer = Multiplexer()
        self._has_room = transport.signal()
        self._duplex: Duplex | None = None
        self._is_open = False
        self.error: ConnectionError | None = None

    # --- For watches ---

    def create(self, feed: Feed, request: bytes) -> bool:
        """Add a watch from its create request. Return False if the stream has ended."""
        with self._lock:
            if self.error is not None:
                return False
            self._multiplexer.create(feed, request)
            self._flush()
            return True

    def take(self, feed: Feed) -> bytes | None:
        """Return a watch's next line, or None if none has arrived.

        Raises:
            ConnectionError: The feed has ended.
        """
        with self._lock:
            was_full = feed.is_full
            line = feed.take(self._transport.clock())
            if line is None and (error := feed.error or self.error) is not None:
                # Copy the error, so that threads do not share one exception object.
                raise type(error)(*error.args)
        if was_full:
            self._has_room.set()
        return line

    def close(self, feed: Feed) -> None:
        """Cancel a watch."""
        with self._lock:
            self._multiplexer.close(feed)
            feed.lines.clear()
            self._flush()
            self._end_if_unused()
        self._has_room.set()

    def end(self, error: ConnectionError) -> None:
        """End the stream, so that its watches resume on another."""
        with self._lock:
            self._end(error)

    def forget(self) -> None:
        """Abandon the stream after a fork, because its reader thread is in the parent."""
        self._lock = threading.Lock()
        duplex, self._duplex = self._duplex, None
        self.error = ConnectionError("the process was forked")
        if duplex is not None:
            duplex.close()

    # --- Reader ---

    async def run(self, rest: Rest) -> None:
        """Read the stream until the last watch is closed or the connection is lost."""
        del rest
        if self.error is not None:
            # The last watch was closed before the reader started.
            return
        error = ConnectionError("the stream reader was stopped")
        stop_checking = self._transport.start(self._check)
        try:
            duplex = await self._transport.dial_duplex(self._endpoint, CHECK_TIMEOUT_SECONDS)
            self._ip = self._endpoint.ip
            try:
                await self._read_loop(duplex)
            finally:
                duplex.close()
        except (NoWebsocketError, UnhealthyMemberError) as cause:
            error = cause
        except OSError as failure:
            error = ConnectionError(describe_error(failure))
        finally:
            stop_checking()
            self.end(error)

    async def _check(self, rest: Rest) -> None:
        """End the stream once its member cannot complete a linearizable read."""
        pause = CHECK_INTERVAL_SECONDS
        while await rest(pause) and self.error is None:
            pause = CHECK_INTERVAL_SECONDS
            if self._endpoint.is_retired:
                self.end(ConnectionError("the endpoint is no longer listed"))
                return
            if self._ip and not self._endpoint.is_current(self._ip):
                # The check would reach another member than the stream does.
                self.end(ConnectionError(f"the endpoint has moved away from {self._ip}"))
                return
            with self._lock:
                key = self._multiplexer.readable_key
            if key is None:
                continue
            try:
                await check_member(self._transport, self._endpoint, key, CHECK_TIMEOUT_SECONDS)
            except UnhealthyMemberError as error:
                self.end(error)
            except KvError:
                pause = REJECTED_CHECK_SECONDS

    async def _read_loop(self, duplex: Duplex) -> None:
        clock = self._transport.clock
        host = self._endpoint.url.partition("://")[2].rstrip("/")
        websocket = Websocket(host, self._path, self.token)
        self._duplex = duplex
        duplex.post(websocket.opening)
        # Pings test this connection, which may be dead although the member is healthy. The timeout
        # counts from the ping, so that a pause of this process is not blamed on the member.
        ping_at, expires_at = clock() + CHECK_INTERVAL_SECONDS, math.inf
        progress_at = clock() + PROGRESS_SECONDS
        while self.error is None:
            data = await duplex.receive(max(min(ping_at, expires_at, progress_at) - clock(), 0))
            if data is not None:
                await self._receive(duplex, websocket, data)
                ping_at, expires_at = clock() + CHECK_INTERVAL_SECONDS, math.inf
            elif clock() >= expires_at:
                raise UnhealthyMemberError("the member did not respond to a ping")
            elif clock() >= ping_at:
                ping_at, expires_at = math.inf, clock() + CHECK_TIMEOUT_SECONDS
                if self._is_open:
                    duplex.post(ping_frame())
            if clock() >= progress_at:
                progress_at = clock() + PROGRESS_SECONDS
                self._ask_progress()

    async def _receive(self, duplex: Duplex, websocket: Websocket, data: bytes) -> None:
        if not data:
            raise ConnectionError("the server ended the stream")
        lines = websocket.receive(data)
        if websocket.is_open and not self._is_open:
            with self._lock:
                self._is_open = True
                self._flush()
        for reply in websocket.replies:
            duplex.post(reply)
        websocket.replies.clear()
        for line in lines:
            await self._deliver(line)

    async def _deliver(self, line: bytes) -> None:
        with self._lock:
            feed = self._multiplexer.receive(line)
            self._flush()
        if feed is None:
            return
        clock = self._transport.clock
        until = feed.taken_at + SLOW_CONSUMER_SECONDS
        while feed.is_full and not feed.is_closed:
            if (remaining := until - clock()) > 0:
                await self._has_room.wait(remaining)
                continue
            with self._lock:
                self._multiplexer.cut(feed)
                self._flush()

    def _ask_progress(self) -> None:
        with self._lock:
            # The last watch may have been garbage-collected without being closed.
            self._end_if_unused()
            if self._is_open:
                self._multiplexer.ask_progress()
                self._flush()

    # --- Called with the lock held ---

    def _flush(self) -> None:
        """Send the queued requests, if the WebSocket is open."""
        if self._is_open and self._duplex is not None:
            for message in self._multiplexer.outbox:
                self._duplex.post(text_frame(message))
            self._multiplexer.outbox.clear()

    def _end_if_unused(self) -> None:
        if not self._multiplexer.is_used:
            self._end(ConnectionError("the stream has no watches left"))

    def _end(self, error: ConnectionError) -> None:
        if self.error is None:
            self.error = error
            self._multiplexer.end(error)
            if self._duplex is not None:
                self._duplex.shutdown()


class SharedConnection:
    """An adapter that presents one watch on a shared stream as a ``Connection``."""

    def __init__(self, transport: Failover[Any], endpoint: Address, key: bytes = b"") -> None:
        self._transport = transport
        self._endpoint = endpoint
        self._wakeup = transport.signal()
        self._feed = Feed(self._wakeup.set, transport.clock(), key)
        self._stream: SharedStream | None = None
        self._seconds: float | None = None
        self._first = b""

    def allow(self, seconds: float | None) -> None:
        """Set the timeout of each following operation; None disables it."""
        self._seconds = seconds

    async def send(self, path: str, body: bytes, headers: dict[str, str]) -> None:
        """Add a watch from its create request."""
        token = headers.get("Authorization", "")
        with self._transport.sharing:
            existing = self._transport.streams.get(self._endpoint)
            stream = existing if isinstance(existing, SharedStream) else None
            if stream is not None and stream.token != token:
                # Move the other watches to the new token, or each token would leak a stream.
                stream.end(ConnectionError("the token was refreshed"))
            if stream is None or not stream.create(self._feed, body):
                stream = SharedStream(self._transport, self._endpoint, path, token)
                stream.create(self._feed, body)
                self._transport.start(stream.run)
                self._transport.streams[self._endpoint] = stream
            self._stream = stream
        if self._feed.error is not None:
            # The watch was closed concurrently, before it had a stream.
            stream.close(self._feed)

    async def status(self) -> int:
        """Wait for the first line.

        Raises:
            NoWebsocketError: The endpoint does not support WebSockets.
        """
        self._first = await self.line(0)
        return http.HTTPStatus.OK

    async def read(self) -> bytes:
        """Fail: a watch is read line by line, and its status is always 200."""
        raise AssertionError("a watch stream cannot be read to its end")

    async def line(self, size_max: int) -> bytes:
        """Return the next line, including its newline."""
        del size_max
        if self._first:
            line, self._first = self._first, b""
            return line
        assert self._stream is not None, "send() must be called first"
        clock = self._transport.clock
        until = None if self._seconds is None else clock() + self._seconds
        while (received := self._stream.take(self._feed)) is None:
            remaining = None if until is None else until - clock()
            if remaining is not None and remaining <= 0:
                raise TimeoutError("timed out")
            await self._wakeup.wait(remaining)
        return received + b"\n"

    def tls_alert(self) -> Exception | None:
        """Return None: the stream's errors already include any TLS alert."""
        return None

    def close(self) -> None:
        """Cancel the watch. This method is thread-safe."""
        self._feed.end(ConnectionError("closed"))
        if self._stream is not None:
            self._stream.close(self._feed)
