"""An instance that reports success before it has read an upload still gets all of it."""

import asyncio
from contextlib import closing

import pytest

from tests.kvstore.gateway.messages import Message, call, read_message
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, gateway
from tests.support.waiting import until

pytestmark = [pytest.mark.e2e, pytest.mark.both_loops]

BODY = bytes(range(256)) * 24 * 1024
UPLOAD = Message(b"POST /", [(b"content-length", b"%d" % len(BODY))], BODY)
ACCEPTED = b"HTTP/1.1 202 Accepted\r\n"


@pytest.mark.parametrize(
    "rest",
    [
        b"Content-Length: 0\r\n\r\n",
        b"Content-Length: 2\r\nConnection: close\r\n\r\nok",
        b"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX-Sum: 1\r\n\r\n",
    ],
)
async def test_whole_upload_arrives(rest: bytes) -> None:
    received: list[Message] = []

    async def accept(head: bytes, reader: Reader, writer: Writer) -> None:
        writer.write(ACCEPTED + rest)
        received.append(await read_message(head, reader))

    async with gateway(await FakeInstance(accept).start()) as front:
        response = await call(front, "http", UPLOAD)
        await until(lambda: received)
    assert (response.start, response.is_complete) == (b"202", True)
    assert received[0].body == BODY


@pytest.mark.parametrize(("lines", "status"), [(b"", b"502"), (b"Connection: close\r\n", b"202")])
async def test_cut_upload_is_an_error_unless_the_instance_announced_it(
    lines: bytes, status: bytes
) -> None:
    async def accept(head: bytes, reader: Reader, writer: Writer) -> None:
        del head
        await reader.readexactly(4)
        writer.write(ACCEPTED + lines + b"Content-Length: 0\r\n\r\n")
        writer.close()

    async with gateway(await FakeInstance(accept).start()) as front, asyncio.timeout(20):
        reader, writer = await front.open()
        with closing(writer):
            writer.write(b"POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 8\r\n\r\nhalf")
            assert (await reader.readline()).split()[1] == status
        assert not front.dispatcher.balancer.faults()
