"""Bulk creation of keys over HTTP/JSON, with identical requests for kvstore and etcd."""

import asyncio
import base64
from collections.abc import Iterable, Iterator
from typing import Any, Final
from urllib.parse import urlsplit

import httptools

from bench.figures import BenchError

TXN_OPS: Final = 100
VALUE_BYTES: Final = 128
HOT_KEYS: Final = 10_000
"""Number of prefixes among which the keys are spread evenly."""
FILL_CONNECTIONS: Final = 4
CALL_SECONDS_MAX: Final = 30.0
_VALUE: Final = base64.b64encode(b"v" * VALUE_BYTES)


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
    """Return a 32-byte key. Consecutive numbers cycle through the prefixes."""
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
