"""Bulk creation of keys, leases and watchers.

Keys and leases are created over HTTP/JSON with one request in flight per connection, and both
systems receive identical bytes. Watchers are multiplexed over one gRPC connection, which requires
grpcio from the development environment.
"""

import asyncio
import base64
import contextlib
import threading
import time
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import httptools

from bench.figures import BenchError
from bench.systems import TXN_OPS
from kvstore.member.api.grpc.decode import decode
from kvstore.member.api.grpc.encode import encode
from kvstore.types import WatchCreateRequest, WatchRequest, WatchResponse

KEY_BYTES: Final = 32
VALUE_BYTES: Final = 128
HOT_KEYS: Final = 10_000
"""Number of keys that wrk writes. Filled keys are spread evenly between them."""
FILL_CONNECTIONS: Final = 4
LEASE_CONNECTIONS: Final = 64
LEASE_TTL_SECONDS: Final = 7_200
"""Longer than any run, so that no lease expires."""
STEADY_CONNECTIONS: Final = 64
CALL_SECONDS_MAX: Final = 30.0
WATCHERS_PER_STREAM: Final = 10_000
WATCH_SECONDS_MAX: Final = 120.0
_VALUE: Final = base64.b64encode(b"v" * VALUE_BYTES)


class PutTiming(NamedTuple):
    """The timing of one put in a steady load."""

    due_at: float
    """Scheduled send time, in monotonic seconds."""
    took_seconds: float
    """Time from ``due_at`` to the response, including any wait for a free connection."""


class _Connection(asyncio.Protocol):
    """An HTTP connection with at most one request in flight."""

    def __init__(self, head: bytes) -> None:
        self._head = head
        self._transport: asyncio.Transport | None = None
        self._parser: Any = None
        self._response: asyncio.Future[tuple[int, bytes]] | None = None
        self._body = bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def connection_lost(self, exc: Exception | None) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_exception(BenchError(f"the connection was lost: {exc}"))

    def data_received(self, data: bytes) -> None:
        self._parser.feed_data(data)

    def on_body(self, data: bytes) -> None:
        self._body += data

    def on_message_complete(self) -> None:
        waiting = self._response
        if waiting is not None and not waiting.done():
            waiting.set_result((self._parser.get_status_code(), bytes(self._body)))

    async def call(self, body: bytes) -> None:
        """Send one request and wait for the response.

        Raises:
            BenchError: The request failed or timed out.
        """
        assert self._transport is not None, "not connected"
        self._parser = httptools.HttpResponseParser(self)
        self._body.clear()
        self._response = asyncio.get_running_loop().create_future()
        self._transport.write(b"%sContent-Length: %d\r\n\r\n%s" % (self._head, len(body), body))
        try:
            async with asyncio.timeout(CALL_SECONDS_MAX):
                status, response = await self._response
        except TimeoutError:
            raise BenchError(f"no response within {CALL_SECONDS_MAX:.0f} s") from None
        if status != 200:
            raise BenchError(f"request failed: {status} {response[:200].decode(errors='replace')}")

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()


def key_of(number: int) -> bytes:
    """Return a 32-byte key. Consecutive numbers cycle through wrk's 10,000 keys as prefixes."""
    return b"key-%05d/%022d" % (number % HOT_KEYS, number // HOT_KEYS)


def transactions(numbers: Iterable[int]) -> Iterator[bytes]:
    """Yield transaction bodies that put these keys, 100 per transaction."""
    puts: list[bytes] = []
    for number in numbers:
        key = base64.b64encode(key_of(number))
        puts.append(b'{"request_put":{"key":"%s","value":"%s"}}' % (key, _VALUE))
        if len(puts) == TXN_OPS:
            yield b'{"success":[%s]}' % b",".join(puts)
            puts.clear()
    if puts:
        yield b'{"success":[%s]}' % b",".join(puts)


def fill(url: str, numbers: Iterable[int], connections: int = FILL_CONNECTIONS) -> int:
    """Put these keys and return the number of transactions.

    Raises:
        BenchError: A transaction failed.
    """
    return send_all(url, "/v3/kv/txn", transactions(numbers), connections)


def grant_leases(url: str, count: int) -> None:
    """Grant ``count`` two-hour leases with no keys attached.

    Raises:
        BenchError: A grant failed.
    """
    bodies = (b'{"TTL":%d,"ID":%d}' % (LEASE_TTL_SECONDS, number + 1) for number in range(count))
    send_all(url, "/v3/lease/grant", bodies, LEASE_CONNECTIONS)


def send_all(url: str, path: str, bodies: Iterable[bytes], connections: int) -> int:
    """Post each body once and return the number of requests.

    Raises:
        BenchError: A request failed or timed out.
    """
    return asyncio.run(_send_all(url, path, iter(bodies), connections))


async def _send_all(url: str, path: str, bodies: Iterator[bytes], connections: int) -> int:
    callers = await _connect(url, path, connections)
    sent = 0

    async def work(caller: _Connection) -> None:
        nonlocal sent
        for body in bodies:
            await caller.call(body)
            sent += 1

    try:
        async with asyncio.TaskGroup() as group:
            for caller in callers:
                group.create_task(work(caller))
    except* BenchError as errors:
        raise errors.exceptions[0] from None
    finally:
        for caller in callers:
            caller.close()
    return sent


def steady_puts(url: str, rate: int, seconds: float) -> list[PutTiming]:
    """Send ``rate`` puts per second on a fixed schedule, regardless of responses (open loop).

    Raises:
        BenchError: A put failed or timed out.
    """
    return asyncio.run(_steady_puts(url, rate, seconds))


async def _steady_puts(url: str, rate: int, seconds: float) -> list[PutTiming]:
    callers = await _connect(url, "/v3/kv/put", STEADY_CONNECTIONS)
    free: asyncio.Queue[_Connection] = asyncio.Queue()
    for caller in callers:
        free.put_nowait(caller)
    timings: list[PutTiming] = []

    async def put(number: int, due_at: float) -> None:
        key = base64.b64encode(key_of(number % HOT_KEYS))
        caller = await free.get()
        await caller.call(b'{"key":"%s","value":"%s"}' % (key, _VALUE))
        timings.append(PutTiming(due_at, time.monotonic() - due_at))
        free.put_nowait(caller)

    start = time.monotonic()
    try:
        async with asyncio.TaskGroup() as group:
            for number in range(int(rate * seconds)):
                due_at = start + number / rate
                await asyncio.sleep(max(due_at - time.monotonic(), 0))
                group.create_task(put(number, due_at))
    except* BenchError as errors:
        raise errors.exceptions[0] from None
    finally:
        for caller in callers:
            caller.close()
    return timings


async def _connect(url: str, path: str, connections: int) -> list[_Connection]:
    address = urlsplit(url)
    head = (
        f"POST {path} HTTP/1.1\r\nHost: {address.netloc}\r\nContent-Type: application/json\r\n"
    ).encode()
    loop = asyncio.get_running_loop()
    callers = []
    for _ in range(connections):
        try:
            _, caller = await loop.create_connection(
                lambda: _Connection(head), address.hostname or "", address.port or 80
            )
        except OSError as error:
            raise BenchError(f"cannot connect to {url}: {error}") from error
        callers.append(caller)
    return callers


@contextlib.contextmanager
def watchers(url: str, count: int) -> Iterator[None]:
    """Keep ``count`` idle watchers open, half on single keys and half on ranges.

    They share one connection, with 10,000 watchers per stream.

    Raises:
        BenchError: grpcio is not installed, or not all watchers were created.
    """
    if count == 0:
        yield
        return
    try:
        import grpc
    except ImportError:
        raise BenchError(
            "creating watchers requires grpcio; run this in the development environment"
        ) from None
    created = threading.Semaphore(0)
    stop = threading.Event()
    with grpc.insecure_channel(urlsplit(url).netloc) as channel:
        open_stream = channel.stream_stream("/etcdserverpb.Watch/Watch")
        threads = [
            threading.Thread(target=_hold, args=(open_stream, numbers, created, stop), daemon=True)
            for numbers in _parts(count)
        ]
        for thread in threads:
            thread.start()
        try:
            deadline = time.monotonic() + WATCH_SECONDS_MAX
            for _ in range(count):
                if not created.acquire(timeout=max(deadline - time.monotonic(), 0)):
                    raise BenchError(f"{url} did not create {count:,} watchers in time")
            yield
        finally:
            stop.set()
    for thread in threads:
        thread.join(CALL_SECONDS_MAX)


def _parts(count: int) -> list[range]:
    starts = range(0, count, WATCHERS_PER_STREAM)
    return [range(start, min(start + WATCHERS_PER_STREAM, count)) for start in starts]


def _hold(
    open_stream: Any, numbers: range, created: threading.Semaphore, stop: threading.Event
) -> None:
    """Create one stream's watchers, count the confirmations, and keep the stream open."""

    def requests() -> Iterator[bytes]:
        for number in numbers:
            key = b"watched/%09d" % number
            range_end = key + b"~" if number % 2 else b""
            create = WatchCreateRequest(key=key, range_end=range_end)
            yield encode(WatchRequest(create_request=create))
        stop.wait()

    # Closing the channel ends the stream with an expected error.
    with contextlib.suppress(Exception):
        for data in open_stream(requests()):
            response = decode(WatchResponse, data)
            if response.created and not response.canceled:
                created.release()
