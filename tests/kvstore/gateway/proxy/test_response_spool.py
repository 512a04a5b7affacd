"""A route with ``buffer`` stores the part of a response that a slow client has not taken."""

import asyncio
import errno
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from kvstore.gateway.proxy import buffering
from kvstore.gateway.proxy.buffering import BufferFile, BufferSpace
from kvstore.gateway.proxy.response_spool import BLOCK_BYTES, SPOOL_BYTES_MIN, ResponseSpool
from kvstore.routes.parsing.route_parser import read_route
from tests.kvstore.gateway.messages import Message, RecordingInstance, read_message
from tests.kvstore.gateway.support import Gateway, Reader, gateway
from tests.support.waiting import until

SIZE = 12_000_000
"""More than the sockets' buffers hold."""


def _large() -> Message:
    return Message(b"200", [(b"content-length", b"%d" % SIZE)], random.Random(1).randbytes(SIZE))


def _fail(*_: Any) -> bytes:
    raise OSError(errno.EIO, "broken")


def _is_instance_free(front: Gateway) -> bool:
    [instance] = front.proxy.table.services.instances("web")
    return not front.dispatcher.balancer.of(instance).in_flight


@asynccontextmanager
async def _unread(
    response: Message, buffer: bytes = b"true"
) -> AsyncIterator[tuple[Gateway, bytes, Reader]]:
    """Read only a response's head until the client is slow, and check that space is freed."""
    instance = await RecordingInstance("http", response).start()
    async with gateway(instance) as front, asyncio.timeout(60):
        route = read_route("web", b"service: web\nbuffer: " + buffer)
        front.proxy.table = front.proxy.table.with_routes({"web": route})
        reader, writer = await front.open()
        with closing(writer):
            writer.write(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n")
            head = await reader.readuntil(b"\r\n\r\n")
            client: Any = next(iter(front.server.connections))
            await until(lambda: client.is_slow)
            yield front, head, reader
        await until(
            lambda: not (front.dispatcher._in_flight or front.dispatcher.spool_space.disk_bytes)
        )


async def test_instance_finishes_before_a_slow_client() -> None:
    response = _large()
    async with _unread(response) as (front, head, reader):
        await until(lambda: _is_instance_free(front))
        assert await read_message(head, reader) == response


async def test_trailers_follow_the_spooled_body() -> None:
    async with _unread(Message(b"200", [], bytes(SIZE), [(b"x-sum", b"1")])) as (front, _, reader):
        await until(lambda: _is_instance_free(front))
        received = bytearray()
        while not received.endswith(b"\r\n0\r\nx-sum: 1\r\n\r\n"):
            assert not reader.at_eof()
            received += await reader.read(SIZE)
        assert received.count(0) == SIZE


async def test_client_that_leaves_frees_its_space() -> None:
    async with _unread(_large()) as (front, _, _):
        await until(lambda: front.dispatcher.spool_space.disk_bytes > SPOOL_BYTES_MIN)


@pytest.mark.parametrize(
    ("buffer", "header"),
    [
        (b"false", (b"content-type", b"text/csv")),
        (b"true", (b"content-type", b"text/event-stream")),
        (b"true", (b"x-accel-buffering", b"no")),
    ],
)
async def test_streams_and_other_routes_keep_backpressure(
    buffer: bytes, header: tuple[bytes, bytes]
) -> None:
    async with _unread(Message(b"200", [header], bytes(SIZE)), buffer) as (front, _, _):
        assert not front.dispatcher.spool_space.disk_bytes


@pytest.mark.parametrize(
    ("owner", "name", "value", "warning"),
    [
        (buffering, "DISK_BYTES_MAX", 0, "keeps its instance busy"),
        (buffering, "CALLER_BYTES_MAX", 2 * SPOOL_BYTES_MIN, "keeps its instance busy"),
        (buffering._TemporaryFile, "write", _fail, "cannot buffer a response"),
    ],
)
async def test_full_spool_falls_back_to_backpressure(
    owner: object,
    name: str,
    value: object,
    warning: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(owner, name, value)
    response = _large()
    async with _unread(response) as (front, head, reader):
        await until(lambda: warning in caplog.text)
        assert not _is_instance_free(front)
        assert await read_message(head, reader) == response


async def test_unreadable_file_aborts_the_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(buffering._TemporaryFile, "read", _fail)
    async with _unread(_large()) as (front, head, reader):
        await until(
            lambda: (
                front.dispatcher.spool_space.disk_bytes > SPOOL_BYTES_MIN
                or not front.dispatcher._in_flight
            )
        )
        assert not (await read_message(head, reader)).is_complete


def test_downloads_leave_room_for_other_callers() -> None:
    def spools(caller: str) -> int:
        unused: Any = None
        return sum(ResponseSpool(space, caller, unused, unused).open() for _ in range(600))

    with closing(BufferSpace()) as space:
        assert [spools(caller) for caller in "abc"] == [512, 512, 0]


async def test_download_takes_no_space_from_uploads() -> None:
    async with _unread(_large()) as (front, _, _):
        await until(lambda: front.dispatcher.spool_space.disk_bytes)
        for caller in ("127.0.0.1", "other"):
            upload = BufferFile(front.dispatcher.buffer_space, caller)
            assert upload.reserve(buffering.BODY_BYTES_MAX)


@pytest.mark.parametrize(("is_last", "trailers"), [(False, b""), (True, b""), (True, b"a: 1\r\n")])
async def test_finished_response_does_not_resume_a_connection_that_another_may_have_paused(
    is_last: bool, trailers: bytes
) -> None:
    source, sent = mock.Mock(), bytearray()
    with (
        closing(BufferSpace()) as space,
        closing(ResponseSpool(space, "a", source, mock.Mock(is_slow=False))) as spool,
    ):
        spool.add(b"data", is_last=is_last, trailers=trailers)
        await spool.drain(sent.extend)
    assert (bytes(sent), source.resume.called) == (b"data", not is_last)


@pytest.mark.parametrize("seed", range(5))
async def test_data_leaves_in_order_without_waiting_for_more(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(buffering, "CALLER_BYTES_MAX", 2 * SPOOL_BYTES_MIN)
    rng, added, sent = random.Random(seed), bytearray(), bytearray()
    client: Any = SimpleNamespace(is_slow=True)
    has_sent = asyncio.Event()

    def send(data: bytes) -> None:
        sent.extend(data)
        client.is_slow = True
        has_sent.set()

    async def take() -> None:
        has_sent.clear()
        client.is_slow = False
        spool.wake()
        await asyncio.wait_for(has_sent.wait(), 30)

    with (
        closing(BufferSpace()) as space,
        closing(ResponseSpool(space, "a", mock.Mock(), client)) as spool,
    ):
        task = asyncio.create_task(spool.drain(send))
        for _ in range(40):
            data = rng.randbytes(rng.choice((1, 5000, BLOCK_BYTES, BLOCK_BYTES + 7)))
            added += data
            spool.add(data, is_last=False, trailers=b"")
            await asyncio.wrap_future(space.thread.submit(int))
            if rng.random() < 0.4:
                await take()
        while len(sent) < len(added):
            await take()
        task.cancel()
    assert sent == added
