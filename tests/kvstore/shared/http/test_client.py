"""Requests that the HTTP/1 client holds until the end of a loop iteration."""

import asyncio
import contextlib

import pytest

from kvstore.shared.http.client import Pool
from kvstore.shared.http.head_parser import HeadCache, ResponseHead
from kvstore.shared.http.write_coalescing import Batching

HEAD = b"PUT / HTTP/1.1\r\n"


class NoResponse:
    def on_response(self, response: ResponseHead, first: bytes, *, is_whole: bool) -> None:
        pytest.fail("the server sends nothing")

    def on_response_body(self, data: bytes, *, is_last: bool, trailers: bytes = b"") -> None:
        pytest.fail("the server sends nothing")

    def on_lost(
        self, reason: object, *, response_started: bool, unread: bytes | None = None
    ) -> None:
        pytest.fail("an abandoned request has no receiver")

    def on_server_slow(self, *, is_slow: bool) -> None:
        pytest.fail("the request is small")


@pytest.mark.parametrize("is_whole", [True, False])
async def test_requests_of_one_iteration_arrive_in_order_and_before_their_half_close(
    is_whole: bool,
) -> None:
    received: asyncio.Queue[bytes] = asyncio.Queue()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            received.put_nowait(await reader.read())

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server, asyncio.timeout(30):
        batching = Batching(asyncio.get_running_loop().call_soon)
        pool = Pool("127.0.0.1", server.sockets[0].getsockname()[1], HeadCache(), batching)
        connections = [await pool.connect(30) for _ in range(3)]
        for each in connections:
            each.send(NoResponse(), b"PUT", HEAD, 2, b"ab" if is_whole else b"a", is_whole=is_whole)
            if not is_whole:
                each.write(b"b", is_last=True)
        for closed in [each.abandon() for each in connections]:
            await closed.wait()
            assert await received.get() == HEAD + b"Content-Length: 2\r\n\r\nab"
