"""A route with ``buffer`` reads the whole request body before it picks an instance."""

import asyncio
import errno
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

import pytest

from kvstore.gateway.proxy import buffering
from kvstore.gateway.proxy.buffering import BODY_BYTES_MAX, READ_BYTES, SMALL_BYTES_MAX
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.services.instances import ServiceInstance
from tests.kvstore.gateway.messages import Message, RecordingInstance, call, read_message
from tests.kvstore.gateway.support import FakeInstance, Gateway, Reader, Writer, gateway
from tests.support.waiting import until

HEAD = b"POST / HTTP/1.1\r\nHost: web\r\nContent-Length: %d\r\n\r\n"
LARGE = SMALL_BYTES_MAX + 1


def _set_route(front: Gateway, fields: str = "") -> None:
    route = read_route("web", f"service: web\nbuffer: true\n{fields}".encode())
    front.proxy.table = front.proxy.table.with_routes({"web": route})


@asynccontextmanager
async def _buffering(
    instance: FakeInstance, fields: str = "", protocol: str = "http"
) -> AsyncIterator[Gateway]:
    """Run a gateway with a buffering route, and check that it frees all space."""
    async with gateway(await instance.start(), protocol=protocol) as front, asyncio.timeout(30):
        _set_route(front, fields)
        yield front
        space = front.dispatcher.buffer_space
        await until(lambda: not (space.memory_bytes or space.disk_bytes))


@asynccontextmanager
async def _unfinished(front: Gateway, size: int) -> AsyncIterator[tuple[Reader, Writer]]:
    """Send an upload except for its last byte, and wait until the gateway has stored that."""
    space = front.dispatcher.buffer_space
    reader, writer = await front.open()
    with closing(writer):
        writer.write(HEAD % (size + 1) + bytes(size))
        await until(lambda: space.memory_bytes + space.disk_bytes == size)
        yield reader, writer


def _upload(size: int) -> Message:
    """Return a chunked request."""
    return Message(b"POST /", [], random.Random(size).randbytes(size))


@pytest.mark.parametrize("size", [1, SMALL_BYTES_MAX, LARGE, READ_BYTES, 32 * READ_BYTES + 1])
async def test_chunked_body_arrives_whole_and_with_a_length(size: int) -> None:
    instance, request = RecordingInstance(), _upload(size)
    async with _buffering(instance) as front:
        for _ in range(2):
            assert (await call(front, "http", request)).start == b"200"
    for received in instance.requests:
        assert received.body == request.body
        assert received.values(b"content-length") == [b"%d" % size]


async def test_empty_chunked_body_gets_a_length_that_the_next_one_does_not_inherit() -> None:
    instance = RecordingInstance()
    head = b"POST / HTTP/1.1\r\nHost: web\r\nTransfer-Encoding: chunked\r\n\r\n"
    async with _buffering(instance) as front:
        reader, writer = await front.open()
        with closing(writer):
            for chunks in (b"0\r\n\r\n", b"1\r\nx\r\n0\r\n\r\n"):
                writer.write(head + chunks)
                response = await read_message(await reader.readuntil(b"\r\n\r\n"), reader)
                assert response.start == b"200"
    assert [each.values(b"content-length") for each in instance.requests] == [[b"0"], [b"1"]]
    assert not any(each.values(b"transfer-encoding") for each in instance.requests)


@pytest.mark.parametrize("memory_bytes", [0, 100])
@pytest.mark.parametrize("server", ["http", "h2c"])
@pytest.mark.parametrize("client", ["http", "h2c"])
async def test_trailers_follow_a_body_from_memory_or_a_file(
    client: str, server: str, memory_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(buffering, "MEMORY_BYTES_MAX", memory_bytes)
    instance = RecordingInstance(server)
    async with _buffering(instance, protocol=server) as front:
        request = Message(b"POST /", [], b"body", [(b"x-sum", b"1")])
        assert (await call(front, client, request)).start == b"200"
    assert (instance.requests[0].body, instance.requests[0].trailers) == (b"body", request.trailers)


@pytest.mark.parametrize("size", [5, LARGE])
async def test_instance_is_picked_after_the_upload(size: int) -> None:
    old, new = RecordingInstance(), await RecordingInstance().start()
    async with _buffering(old) as front, _unfinished(front, size) as (reader, writer):
        instance = ServiceInstance("web", "1", f"127.0.0.1:{new.port}")
        changes = {b"services/web/0": None, b"services/web/1": instance}
        front.proxy.table = front.proxy.table.with_instances(changes)
        writer.write(b"!")
        assert b"200" in await reader.readline()
    await new.stop()
    assert (old.connections, new.requests[0].body) == (0, bytes(size) + b"!")


async def test_allow_that_is_added_during_the_upload_applies() -> None:
    instance = RecordingInstance()
    async with _buffering(instance) as front, _unfinished(front, LARGE) as (reader, writer):
        _set_route(front, "allow: {groups: staff}")
        writer.write(b"!")
        assert b"401" in await reader.readline()
    assert not instance.connections


async def test_client_that_leaves_reaches_no_instance() -> None:
    instance = RecordingInstance()
    async with _buffering(instance) as front, _unfinished(front, LARGE):
        pass
    assert not instance.connections


async def test_request_counts_once_toward_the_rate_limit() -> None:
    async with _buffering(RecordingInstance(), "rate_limit: {requests: 2, per: 1h}") as front:
        statuses = [(await call(front, "http", _upload(5))).start for _ in range(3)]
    assert statuses == [b"200", b"200", b"429"]


async def test_client_gets_one_100_continue() -> None:
    request = Message(b"POST /", [(b"expect", b"100-continue")], b"body")
    async with _buffering(RecordingInstance()) as front:
        response = await call(front, "http", request)
    assert ([each.start for each in response.interim], response.start) == ([b"100"], b"200")


async def test_early_success_gets_the_whole_file() -> None:
    received: list[Message] = []

    async def accept(head: bytes, reader: Reader, writer: Writer) -> None:
        writer.write(b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n")
        received.append(await read_message(head, reader))

    request = _upload(8 * READ_BYTES)
    async with _buffering(FakeInstance(accept)) as front:
        assert (await call(front, "http", request)).start == b"202"
        await until(lambda: received)
    assert received[0].body == request.body


@pytest.mark.parametrize(("fields", "size"), [("", BODY_BYTES_MAX + 1), ("body_limit: 1KiB", 1025)])
async def test_declared_length_above_a_limit_is_rejected_early(fields: str, size: int) -> None:
    async with _buffering(RecordingInstance(), fields) as front:
        assert (await front.send(HEAD % size)).startswith(b"HTTP/1.1 413")


async def test_chunked_body_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(buffering, "BODY_BYTES_MAX", LARGE)
    async with _buffering(RecordingInstance()) as front:
        assert (await call(front, "http", _upload(LARGE))).start == b"200"
        assert (await call(front, "http", _upload(LARGE + 1))).start == b"413"


async def test_total_limit_rejects_only_bodies_that_need_a_file(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(buffering, "DISK_BYTES_MAX", 2 * LARGE)
    async with _buffering(RecordingInstance()) as front, _unfinished(front, LARGE):
        assert (await call(front, "http", _upload(LARGE))).start == b"200"
        response = await call(front, "http", _upload(LARGE + 1))
        assert (response.start, response.values(b"retry-after")) == (b"503", [b"1"])
        assert (await call(front, "http", _upload(5))).start == b"200"


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
async def test_full_disk_gets_a_clear_error(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    full = Path("/dev/full")
    monkeypatch.setattr("tempfile.TemporaryFile", lambda buffering, **_: full.open("wb", buffering))
    instance = RecordingInstance()
    async with _buffering(instance) as front:
        response = await call(front, "http", _upload(LARGE))
    assert (response.start, instance.connections) == (b"507", 0)
    assert b"No space left on device. Free space in" in response.body
    assert "cannot buffer a request body" in caplog.text


async def test_unreadable_file_fails_the_request(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: Any) -> bytes:
        raise OSError(errno.EIO, "broken")

    monkeypatch.setattr(buffering._TemporaryFile, "read", fail)
    async with _buffering(RecordingInstance()) as front:
        assert (await call(front, "http", _upload(LARGE))).start == b"507"
