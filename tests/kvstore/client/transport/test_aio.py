"""The asyncio connection parses responses however they are split, and tasks share logins."""

import asyncio
import contextlib
import errno
import gc
import itertools
import socket
import weakref
from typing import cast
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.client import UnreachableError
from kvstore.client.transport import aio
from kvstore.client.transport.aio import AsyncConnection, AsyncTransport
from kvstore.client.transport.token import Login
from kvstore.errors import Code, ErrorKind

LINES = [b"one\n", b"\n", b"two, and more\n", b"the end"]


def chunked(body: bytes, size: int) -> bytes:
    chunks = [body[at : at + size] for at in range(0, len(body), size)]
    return b"".join(b"%x\r\n%s\r\n" % (len(each), each) for each in chunks) + b"0\r\n\r\n"


def responses(body: bytes, size: int) -> list[bytes]:
    return [
        b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body),
        b"HTTP/1.1 200 OK\r\ntransfer-encoding: Chunked\r\n\r\n" + chunked(body, size),
        b"HTTP/1.0 200\r\n\r\n" + body,
    ]


async def connection_with(data: bytes, cuts: list[int]) -> AsyncConnection:
    reader = asyncio.StreamReader()
    places = sorted({0, *(cut % (len(data) + 1) for cut in cuts), len(data)})
    for start, end in itertools.pairwise(places):
        reader.feed_data(data[start:end])
        await asyncio.sleep(0)
    reader.feed_eof()
    return AsyncConnection(reader, cast("asyncio.StreamWriter", None), "a")


@given(st.integers(0, 2), st.integers(1, 40), st.lists(st.integers(0, 200)))
def test_response_can_be_read_whole_or_by_line(kind, size, cuts):
    async def read():
        body = b"".join(LINES)
        data = responses(body, size)[kind]
        wire = await connection_with(data, cuts)
        assert await wire.status() == 200
        assert wire.kept is (kind < 2)
        assert await wire.read() == body
        wire = await connection_with(data, cuts)
        await wire.status()
        assert [await wire.line(1000) for _ in LINES] == LINES
        assert await wire.line(1000) == b""

    asyncio.run(read())


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nshort",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n9\r\nshort",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nno number\r\n",
        b"HTTP/1.1 200 OK\r\n" + b"a: b\r\n" * 101,
        b"HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\n",
        b"220 mail ready\r\n",
        b"SSH-2.0\r\n\r\n",
        b"a" * 100_000,
    ],
)
async def test_malformed_or_truncated_response_is_a_connection_error(data):
    wire = await connection_with(data, [])

    async def read():
        await wire.status()
        await wire.read()

    with pytest.raises(ConnectionError):
        await read()


async def test_cancellation_inside_a_chunk_loses_no_data():
    """A timeout on a watch's next change cancels the read in this way."""
    reader = asyncio.StreamReader()
    wire = AsyncConnection(reader, cast("asyncio.StreamWriter", None), "a")
    reader.feed_data(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n4\r\none\n")
    await wire.status()
    for more in (b"", b"\r\n", b"4\r\ntwo"):
        reader.feed_data(more)
        wire.allow(0)
        with contextlib.suppress(TimeoutError):
            assert await wire.line(100) == b"one\n"
    reader.feed_data(b"\n\r\n")
    assert await wire.line(100) == b"two\n"


async def test_abandoned_request_is_not_sent_completely():
    """Otherwise a write that was reported as failed could still be applied."""
    near, far = socket.socketpair()
    with far:
        wire = AsyncConnection(*await asyncio.open_connection(sock=near), "a")
        wire.allow(0)
        body = b"x" * 10_000_000
        with pytest.raises(TimeoutError):
            await wire.send("/v3/kv/put", body, {})
        wire.close()
        await wire.wait_closed()
        received = await asyncio.to_thread(lambda: len(far.makefile("rb").read()))
    assert received < len(body)


@pytest.fixture
def transport():
    return AsyncTransport(["http://a:1"], 5, Login("ann", "pw"))


async def test_failed_login_is_retried_by_the_next_task(transport):
    asked = []

    async def authenticate():
        asked.append(1)
        await asyncio.sleep(0)
        if len(asked) == 1:
            raise UnreachableError(Code.UNAVAILABLE, "the time of the first is up")
        return "t1"

    found = await asyncio.gather(
        *(transport.log_in(authenticate, None, 5) for _ in range(3)), return_exceptions=True
    )
    assert isinstance(found[0], UnreachableError)
    assert found[1:] == ["t1", "t1"]
    assert len(asked) == 2


@pytest.mark.timeout(30)
async def test_task_that_arrives_as_a_login_fails_logs_in_itself(transport):
    late = []

    async def succeed():
        return "t1"

    async def fail():
        # This task starts before the callbacks of the failed login run.
        late.append(asyncio.create_task(transport.log_in(succeed, None, 5)))
        raise UnreachableError(Code.UNAVAILABLE, "no member responds")

    with pytest.raises(UnreachableError):
        await transport.log_in(fail, None, 5)
    assert await late[0] == "t1"


async def test_wrong_password_is_sent_once_for_all_tasks(transport):
    asked = []

    async def authenticate():
        asked.append(1)
        await asyncio.sleep(0)
        raise ErrorKind.AUTH_FAILED.error()

    found = await asyncio.gather(
        *(transport.log_in(authenticate, None, 5) for _ in range(3)), return_exceptions=True
    )
    assert found == [ErrorKind.AUTH_FAILED.error()] * 3
    assert len(asked) == 1


async def test_waiting_for_another_tasks_login_respects_the_timeout(transport):
    proceed = asyncio.Event()

    async def authenticate():
        await proceed.wait()
        return "t1"

    first = asyncio.create_task(transport.log_in(authenticate, None, 5))
    await asyncio.sleep(0)
    with pytest.raises(UnreachableError, match="timed out logging in as 'ann'"):
        await transport.log_in(authenticate, None, 0)
    proceed.set()
    assert await first == "t1"


@pytest.mark.parametrize("safe", [True, False], ids=["read", "write"])
async def test_connect_timeout_is_retried_within_the_timeout_of_the_call(monkeypatch, safe):
    attempts, bodies, open_connection = itertools.count(), [], asyncio.open_connection

    async def hang_twice(*address, **options):
        if next(attempts) < 2:
            await asyncio.Event().wait()
        return await open_connection(*address, **options)

    async def respond(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError):
            await reader.readuntil(b"\r\n\r\n")
            bodies.append(await reader.readexactly(2))
            writer.write(b"HTTP/1.0 200\r\n\r\nok")

    monkeypatch.setattr(aio, "CONNECT_SECONDS", 0.1)
    monkeypatch.setattr(asyncio, "open_connection", hang_twice)
    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        transport = AsyncTransport([f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"], 60)
        assert await transport.request("/call", b"{}", safe=safe) == b"ok"
    assert bodies == [b"{}"]


@pytest.mark.parametrize("method", ["receive", "final_head", "wait_closed"])
async def test_reset_connection_is_freed_without_the_garbage_collector(method: str) -> None:
    async def reset_and_use() -> weakref.ref[asyncio.StreamReader]:
        reader = asyncio.StreamReader()
        protocol = asyncio.StreamReaderProtocol(reader)
        transport = Mock(asyncio.Transport, is_closing=lambda: False)
        writer = asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())
        connection = AsyncConnection(reader, writer, "a")
        protocol.connection_lost(ConnectionResetError(errno.ECONNRESET, "reset"))
        arguments = {"receive": (1.0,), "final_head": (b"GET",), "wait_closed": ()}[method]
        code = None
        try:
            await getattr(connection, method)(*arguments)
        except ConnectionResetError as error:
            code = error.errno
        assert code == (None if method == "wait_closed" else errno.ECONNRESET)
        transport.is_closing = lambda: True
        return weakref.ref(reader)

    gc.disable()
    try:
        assert (await reset_and_use())() is None
    finally:
        gc.enable()
