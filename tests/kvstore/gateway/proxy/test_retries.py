"""Retries after a refused connection, or after a race with the close of an idle one."""

import socket

import pytest

from kvstore.gateway.proxy.retries import REFUSALS_MAX, REPLAY_BYTES_MAX
from kvstore.gateway.proxy.retry_budget import FORGET_SECONDS, RETRY_BURST, RETRY_SHARE
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.services.instances import ServiceInstance
from kvstore.shared.http.client import IDLE_SECONDS_SAFE
from tests.kvstore.gateway.messages import (
    Message,
    RecordingInstance,
    call,
    call_http1,
    read_message,
)
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, echo_request, gateway
from tests.support.waiting import until


class ClosingInstance(FakeInstance):
    """An instance that closes each connection when a second request arrives on it."""

    def __init__(self, *, reads_body: bool = True) -> None:
        super().__init__(self._respond_once)
        self._reads_body = reads_body
        self.served: list[Message] = []

    async def _respond_once(self, head: bytes, reader: Reader, writer: Writer) -> None:
        self.served.append(await read_message(head, reader))
        writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        self.heads.append(head := await reader.readuntil(b"\r\n\r\n"))
        if self._reads_body:
            await read_message(head, reader)
        writer.close()


def _request(method: bytes, size: int, *, is_chunked: bool) -> Message:
    body = (b"0123456789" * size)[:size]
    if is_chunked:
        return Message(method + b" /", [], body, [(b"x-sum", b"1")])
    return Message(method + b" /", [(b"content-length", b"%d" % size)], body)


@pytest.mark.parametrize("is_chunked", [False, True])
@pytest.mark.parametrize(
    ("method", "size", "is_repeated"),
    [
        (b"PUT", 2, True),
        (b"PUT", REPLAY_BYTES_MAX, True),
        (b"PUT", REPLAY_BYTES_MAX + 1, False),
        (b"POST", 2, False),
        (b"PATCH", 0, False),
    ],
)
async def test_only_short_idempotent_requests_are_repeated(
    method: bytes, size: int, is_repeated: bool, is_chunked: bool, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("kvstore.shared.http.client.IDLE_SECONDS_SAFE", 3600)
    request = _request(method, size, is_chunked=is_chunked)
    instance = await ClosingInstance().start()
    async with gateway(instance) as front:
        await call(front, "http", Message(b"GET /"))
        response = await call(front, "http", request)
    assert response.start == (b"204" if is_repeated else b"502")
    assert len(instance.heads) == 2 + is_repeated
    repeated = [(each.body, each.trailers) for each in instance.served[1:]]
    assert repeated == [(request.body, request.trailers)] * is_repeated


@pytest.mark.parametrize(
    ("method", "size", "is_chunked"),
    [(b"PUT", REPLAY_BYTES_MAX + 1, False), (b"PUT", 2, True), (b"POST", 2, False)],
)
async def test_request_that_may_not_be_repeatable_avoids_an_old_connection(
    method: bytes, size: int, is_chunked: bool
):
    instance = await ClosingInstance().start()
    async with gateway(instance) as front:
        await call(front, "http", Message(b"GET /"))
        later = front.dispatcher.now() + IDLE_SECONDS_SAFE + 1
        front.dispatcher.now = lambda: later
        response = await call(front, "http", _request(method, size, is_chunked=is_chunked))
    assert (response.start, len(instance.heads)) == (b"204", 2)


async def test_post_avoids_a_connection_that_gunicorn_is_about_to_close():
    instance = await ClosingInstance().start()
    async with gateway(instance) as front:
        await call(front, "http", Message(b"GET /"))
        later = front.dispatcher.now() + 1.5
        front.dispatcher.now = lambda: later
        response = await call(front, "http", _request(b"POST", 2, is_chunked=False))
    assert (response.start, instance.connections) == (b"204", 2)


@pytest.mark.parametrize(
    ("status", "start", "connections"),
    [(b"404", b"POST /", 1), (b"500", b"GET /", 2), (b"503", b"GET /", 1), (b"503", b"POST /", 2)],
)
async def test_connection_that_may_close_after_a_server_error_is_avoided(
    status: bytes, start: bytes, connections: int, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("kvstore.shared.http.client.IDLE_SECONDS_SAFE", 15)
    instance = RecordingInstance(response=Message(status, [(b"content-length", b"0")]))
    async with gateway(await instance.start()) as front:
        for _ in range(2):
            assert (await call(front, "http", Message(start))).start == status
    assert instance.connections == connections


async def test_each_service_has_its_own_retry_budget():
    async def hang_up(head: bytes, reader: Reader, writer: Writer) -> None:
        del head, reader
        writer.close()

    broken = [await FakeInstance(hang_up).start() for _ in range(2)]
    working = await FakeInstance(echo_request).start()
    async with gateway(*broken) as front:
        other = ServiceInstance("other", "1", f"127.0.0.1:{working.port}")
        front.proxy.table = front.proxy.table.with_instances({b"services/other/1": other})
        requests = 3 * int(RETRY_BURST)
        for _ in range(requests):
            await call(front, "http", Message(b"GET /"))
            for _ in range(4):
                await call_http1(front.port, Message(b"GET /", [(b"host", b"other")]))
        await working.stop()
        retries = sum(len(each.heads) for each in broken) - requests
        assert RETRY_BURST < retries <= RETRY_BURST + RETRY_SHARE * requests
        assert len(working.heads) == 4 * requests
        assert [front.dispatcher.may_retry("other") for _ in range(11)] == [True] * 10 + [False]
        front.dispatcher.retry_budgets.forget_old(front.dispatcher.now() + FORGET_SECONDS)
        assert not front.dispatcher.retry_budgets.used


async def test_request_is_repeated_while_its_body_is_still_arriving():
    instance = await ClosingInstance(reads_body=False).start()
    async with gateway(instance) as front:
        await call(front, "http", Message(b"GET /"))
        reader, writer = await front.open()
        writer.write(b"PUT / HTTP/1.1\r\nHost: web\r\nContent-Length: 8\r\n\r\nhalf")
        await until(lambda: len(instance.heads) == 3)
        writer.write(b"rest")
        assert (await reader.readline()).startswith(b"HTTP/1.1 204")
        writer.close()
    assert instance.served[1].body == b"halfrest"


async def test_closed_idle_connections_do_not_exhaust_the_retry_budget():
    async with gateway(await ClosingInstance().start()) as front:
        for _ in range(2 * int(RETRY_BURST)):
            response = await call(front, "http", _request(b"PUT", 2, is_chunked=False))
            assert response.start == b"204"


class Stopped:
    """An instance that refuses connections. Its port stays reserved."""

    def __init__(self) -> None:
        self._socket = socket.socket()
        self._socket.bind(("127.0.0.1", 0))
        self.port: int = self._socket.getsockname()[1]

    async def stop(self) -> None:
        self._socket.close()


def _stopped(count: int) -> list[Stopped]:
    return [Stopped() for _ in range(count)]


async def test_refused_connections_use_neither_retries_nor_the_budget():
    async with gateway(*_stopped(12), await FakeInstance(echo_request).start()) as front:
        for _ in range(3 * int(RETRY_BURST)):
            response = await call(front, "http", _request(b"POST", 2, is_chunked=False))
            assert (response.start, response.body[-2:]) == (b"200", b"01")


@pytest.mark.parametrize(("times", "attempts"), [(0, 1), (1, REFUSALS_MAX + 2)])
async def test_attempts_after_refused_connections_are_limited(times: int, attempts: int):
    async with gateway(*_stopped(REFUSALS_MAX + 5)) as front:
        route = read_route("r", b"service: web\nretry: {times: %d}" % times)
        front.proxy.table = front.proxy.table.with_routes({"r": route})
        assert (await call(front, "http", Message(b"GET /"))).start == b"502"
        assert len(front.dispatcher.balancer.faults()) == attempts
