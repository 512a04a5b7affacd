"""Client transports that connect to an in-memory server."""

import asyncio
import contextlib
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from concurrent.futures import CancelledError, Future
from typing import TYPE_CHECKING, Any, Final

from kvstore.client.transport.aio import AsyncEndpoint, AsyncTransport
from kvstore.client.transport.base import Connection, DedicatedConnection, Rest
from kvstore.client.transport.pool import Endpoint
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.sync_bridge import run
from kvstore.client.transport.token import Login
from kvstore.errors import KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.caller_headers import attributed
from kvstore.member.api.response import HttpResponse, error_response
from kvstore.member.rpc.context import CallContext

if TYPE_CHECKING:
    from kvstore.testing.node import MemoryMember

URL: Final = "http://memory"
Wait = Callable[[Future[Any]], Awaitable[Any]]
"""Waits for a future from the server's thread."""


class MemoryExchange:
    """The server side of one request. It runs on the server's event loop."""

    def __init__(
        self, server: MemoryMember, path: str, body: bytes, headers: dict[str, str]
    ) -> None:
        self._server = server
        self._body = body
        self._head: asyncio.Future[int] = server.loop.create_future()
        self._chunks: asyncio.Queue[bytes] = asyncio.Queue()
        self._task = server.loop.create_task(self._handle(path, headers))

    async def _handle(self, path: str, headers: dict[str, str]) -> None:
        await self._server.accepting.wait()
        try:
            names = "Message", "Commit", "Emergency"
            attribution = (headers.get(f"X-Kvstore-{name}", "") for name in names)
            is_checked = "X-Kvstore-Check" in headers
            caller = CallContext(headers.get("Authorization"), is_checked=is_checked)
            caller = attributed(caller, *attribution)
            if path in self._server.streams:
                await self._server.streams[path](self, caller)
                response = HttpResponse(b"")
            else:
                response = await self._call_unary(path, caller)
        except KvError as error:
            response = error_response(error)
        # An empty chunk marks the end, so skip the empty body of a sliced response.
        chunks = [response.body, *(response.slices or ())]
        self._respond(response.status, [*filter(None, chunks), b""])

    async def _call_unary(self, path: str, caller: CallContext) -> HttpResponse:
        call = self._server.calls[path]
        return call.finish(await response_to(call.begin, self._body, caller))

    def _respond(self, status: int, chunks: list[bytes]) -> None:
        if not self._head.done():
            self._head.set_result(status)
        for chunk in chunks:
            self._chunks.put_nowait(chunk)

    async def receive(self) -> bytes:
        """Return the request body the first time, and empty bytes afterward."""
        body, self._body = self._body, b""
        return body

    async def send(self, messages: list[bytes]) -> None:
        """Send lines to the client."""
        self._respond(200, messages)

    def begin_parts(self, size_bytes: int) -> None:
        """Ignore the size, because this transport has no framing."""

    async def send_part(self, part: bytes, *, last: bool) -> None:
        """Send part of a line to the client."""
        del last
        self._respond(200, [part])

    async def status(self) -> int:
        """Wait for the status code."""
        return await asyncio.shield(self._head)

    async def next_chunk(self) -> bytes:
        """Return the next chunk of the response, or empty bytes at its end."""
        return await self._chunks.get()

    def end(self) -> None:
        """Cancel the request, because the client disconnected."""
        self._task.cancel()
        self._respond(200, [b""])


class MemoryConnection:
    """A client connection to an in-memory server."""

    kept = True
    awaited_path = ""

    def __init__(self, server: MemoryMember, wait: Wait) -> None:
        self._server = server
        self._wait = wait
        self._seconds: float | None = None
        self._is_stream = False
        self._exchange: MemoryExchange | None = None
        self._buffer = b""

    def allow(self, seconds: float | None) -> None:
        """Set the timeout for each subsequent operation; None disables it."""
        self._seconds = seconds

    async def _result[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        # Only streams time out, on the clock that tests advance. Unary requests always finish.
        seconds = self._seconds if self._is_stream else None

        async def limited() -> T:
            try:
                async with asyncio.timeout(seconds):
                    return await work()
            except TimeoutError as error:
                raise TimeoutError("timed out") from error
            except asyncio.CancelledError as error:
                if self._server.has_ended:
                    raise ConnectionResetError("the in-memory server has stopped") from error
                raise

        result: T = await self._wait(self._server.submit(limited()))
        return result

    async def send(self, path: str, body: bytes, headers: dict[str, str]) -> None:
        """Send a POST request."""

        async def begin() -> MemoryExchange:
            return MemoryExchange(self._server, path, body, headers)

        self._exchange = await self._result(begin)
        self._is_stream = path in self._server.streams

    async def status(self) -> int:
        """Wait for the status code."""
        return await self._result(self._current_exchange().status)

    async def read(self) -> bytes:
        """Read the rest of the response body."""
        chunks = [self._buffer]
        while chunk := await self._result(self._current_exchange().next_chunk):
            chunks.append(chunk)
        return b"".join(chunks)

    async def line(self, size_max: int) -> bytes:
        """Read the next line of the body. It lacks a newline only at the end of the body."""
        del size_max
        while b"\n" not in self._buffer:
            chunk = await self._result(self._current_exchange().next_chunk)
            if not chunk:
                break
            self._buffer += chunk
        line, end, self._buffer = self._buffer.partition(b"\n")
        return line + end

    def tls_alert(self) -> Exception | None:
        """Return None: there is no TLS."""
        return None

    def close(self) -> None:
        """Close the connection."""
        if self._exchange is not None and not self._server.has_ended:
            self._server.loop.call_soon_threadsafe(self._exchange.end)

    def _current_exchange(self) -> MemoryExchange:
        assert self._exchange is not None, "send() must be called first"
        return self._exchange


async def _block(result: Future[Any]) -> Any:
    return result.result()


async def _suspend(result: Future[Any]) -> Any:
    return await asyncio.wrap_future(result)


class Sleeper:
    """An interruptible sleep on the server's clock, for one background thread."""

    def __init__(self, server: MemoryMember) -> None:
        self._server = server
        self._ended = False
        self._sleep: Future[None] | None = None

    async def rest(self, seconds: float) -> bool:
        """Sleep, and return False if the thread should stop."""
        with contextlib.suppress(CancelledError, ConnectionError):
            self._sleep = self._server.submit(asyncio.sleep(seconds))
            if self._ended:
                self._sleep.cancel()
            self._sleep.result()
            return not self._ended
        return False

    def end(self) -> None:
        """Interrupt the current sleep and all later ones."""
        self._ended = True
        if self._sleep is not None:
            self._sleep.cancel()


class MemoryTransport(Transport):
    """A synchronous transport to an in-memory server."""

    shares_watches = False  # Connections are free here.

    def __init__(self, server: MemoryMember, timeout_seconds: float, login: Login | None) -> None:
        super().__init__([URL], timeout_seconds, login, clock=server.loop.time)
        self.call_clock = time.monotonic
        self._server = server

    @contextlib.asynccontextmanager
    async def borrow(
        self, endpoint: Endpoint, seconds: float, path: str = ""
    ) -> AsyncIterator[Connection]:
        """Open a connection for one request."""
        del path
        yield await self.dial(endpoint, seconds)

    async def dial(
        self, endpoint: Endpoint, seconds: float, handshake_seconds: float = 0.0
    ) -> DedicatedConnection:
        """Open a dedicated connection."""
        del endpoint, seconds, handshake_seconds
        return MemoryConnection(self._server, _block)

    async def pause(self, seconds: float) -> None:
        """Sleep on the server's clock."""
        try:
            self._server.run(asyncio.sleep(seconds))
        except ConnectionError, CancelledError:
            # The server has stopped, and so has its clock.
            await super().pause(seconds)

    def start(self, work: Callable[[Rest], Coroutine[Any, Any, None]]) -> Callable[[], None]:
        """Run ``work`` in a daemon thread, and return a function that stops it."""
        sleeper = Sleeper(self._server)
        threading.Thread(target=lambda: run(work(sleeper.rest)), daemon=True).start()
        return sleeper.end


class AsyncMemoryTransport(AsyncTransport):
    """An asyncio transport to an in-memory server."""

    shares_watches = False  # Connections are free here.

    def __init__(self, server: MemoryMember, timeout_seconds: float, login: Login | None) -> None:
        super().__init__([URL], timeout_seconds, login, clock=server.loop.time)
        self.call_clock = time.monotonic
        self._server = server

    @contextlib.asynccontextmanager
    async def borrow(
        self, endpoint: AsyncEndpoint, seconds: float, path: str = ""
    ) -> AsyncIterator[Connection]:
        """Open a connection for one request."""
        del path
        yield await self.dial(endpoint, seconds)

    async def dial(
        self, endpoint: AsyncEndpoint, seconds: float, handshake_seconds: float = 0.0
    ) -> DedicatedConnection:
        """Open a dedicated connection."""
        del endpoint, seconds, handshake_seconds
        return MemoryConnection(self._server, _suspend)

    async def pause(self, seconds: float) -> None:
        """Sleep on the server's clock."""
        try:
            await asyncio.wrap_future(self._server.submit(asyncio.sleep(seconds)))
        except ConnectionError:
            await super().pause(seconds)
