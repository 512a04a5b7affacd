"""gRPC through the gateway, with grpcio as both client and server."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest import mock

import grpc
import grpc.aio
import pytest
from msgspec.structs import replace

from kvstore.gateway.grpc_status import has_expired
from kvstore.gateway.proxy import dispatcher, relay, request_queue, retries
from kvstore.routes.parsing.route_parser import read_route
from tests.kvstore.gateway.support import FakeInstance, Gateway, echo_request, gateway
from tests.support.grpc_instance import MIB, GrpcInstance
from tests.support.waiting import until


@asynccontextmanager
async def grpc_gateway() -> AsyncIterator[tuple[GrpcInstance, grpc.aio.Channel, Gateway]]:
    fake = GrpcInstance()
    await fake.start()
    async with gateway(fake) as front:
        options = [
            ("grpc.default_authority", "web"),
            ("grpc.max_receive_message_length", 64 * MIB),
        ]
        async with grpc.aio.insecure_channel(f"127.0.0.1:{front.port}", options) as channel:
            yield fake, channel, front


@pytest.mark.parametrize(("method", "seconds"), [("Pause", 600), ("Hang", 0.01)])
async def test_stream_does_not_use_up_max_requests(
    method: str, seconds: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(request_queue, "WAIT_SECONDS", 600)
    monkeypatch.setattr(retries, "LONG_LIVED_SECONDS", seconds)
    async with grpc_gateway() as (_, channel, front), asyncio.timeout(20):
        [instance] = front.proxy.table.services.instances("web")
        limited = replace(instance, metadata={"max_requests": "1"})
        front.proxy.table = front.proxy.table.with_instances({b"services/web/0": limited})
        stream = channel.unary_stream(f"/a.B/{method}")(b"")
        await until(lambda: front.dispatcher.balancer.of(limited).in_flight)
        assert await channel.unary_unary("/a.B/Echo")(b"hello") == b"hello"
        stream.cancel()


async def test_all_call_types_are_relayed() -> None:
    async with grpc_gateway() as (fake, channel, _), asyncio.timeout(20):
        call = channel.unary_unary("/a.B/Echo")(b"hello", metadata=(("x-mine", "3"),))
        assert await call == b"hello"
        assert dict(await call.initial_metadata())["x-first"] == "1"
        assert dict(await call.trailing_metadata()) == {"x-last": "2", "some-bin": b"\0\xff"}
        assert fake.calls.metadata["x-mine"] == "3"
        assert "traceparent" in fake.calls.metadata
        long = bytes(2 * MIB)
        assert await channel.unary_unary("/a.B/Echo")(long) == long
        counted = [each async for each in channel.unary_stream("/a.B/Count")(b"1000")]
        assert counted == [b"%d" % number for number in range(1000)]
        assert await channel.stream_unary("/a.B/Sum")(iter([b"abc"] * 1000)) == b"3000"
        chat = channel.stream_stream("/a.B/Chat")()
        for word in (b"one", b"two"):
            await chat.write(word)
            assert await chat.read() == word.upper()
        await chat.done_writing()
        assert await chat.read() is grpc.aio.EOF


async def test_slow_client_applies_backpressure_to_the_instance() -> None:
    async with grpc_gateway() as (fake, channel, _), asyncio.timeout(20):
        call = channel.unary_stream("/a.B/Pour")(b"")
        assert len(await call.read()) == MIB
        before = -1
        while before != fake.calls.poured:
            before = fake.calls.poured
            await asyncio.sleep(0.1)
        # The kernel buffers of four sockets, plus gRPC's buffers on both sides.
        assert before < 64
        call.cancel()


async def test_errors_deadlines_and_cancellations_are_relayed_and_counted() -> None:
    async with grpc_gateway() as (fake, channel, front), asyncio.timeout(20):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await channel.unary_unary("/a.B/Fail")(b"")
        assert caught.value.code() is grpc.StatusCode.NOT_FOUND
        assert caught.value.details() == "no such thing: ä %"
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await channel.unary_unary("/a.B/Hang")(b"", timeout=0.2)
        assert caught.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        await fake.calls.cancelled.wait()
        fake.calls.cancelled.clear()
        call = channel.unary_unary("/a.B/Hang")(b"")
        await asyncio.wait([asyncio.ensure_future(call.wait_for_connection())], timeout=0.2)
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call
        assert await channel.unary_unary("/a.B/Echo")(b"") == b""
        ended = {
            kind[3:]: sum(each.counts)
            for kind, each in front.dispatcher._records.counts.requests.items()
        }
        assert ended[200, "NOT_FOUND"] == ended[200, "OK"] == 1


@pytest.mark.parametrize(
    ("deadline", "code"),
    [(None, "UNAVAILABLE"), (7200, "UNAVAILABLE"), (600, "DEADLINE_EXCEEDED")],
)
async def test_route_timeout_is_unavailable_until_the_client_deadline(
    deadline: int | None, code: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dispatcher, "TICK_SECONDS", 0.01)
    async with grpc_gateway() as (_, channel, front), asyncio.timeout(20):
        route = read_route("web", b"host: web\nservice: web\ntimeouts: {total: 5m}")
        front.proxy.table = front.proxy.table.with_routes({"web": route})
        call = channel.unary_unary("/a.B/Hang")(b"", timeout=deadline)
        await until(lambda: front.dispatcher._in_flight)
        later = front.dispatcher.clock() + 3600
        monkeypatch.setattr(front.dispatcher, "clock", lambda: later)
        assert (await call.code()).name == code
        assert [kind[3:] for kind in front.dispatcher._records.counts.requests] == [(504, code)]


async def test_route_timeout_after_the_headers_counts_as_a_failure(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(dispatcher, "TICK_SECONDS", 0.01)
    async with grpc_gateway() as (_, channel, front), asyncio.timeout(20):
        route = read_route("web", b"host: web\nservice: web\ntimeouts: {total: 5m}")
        front.proxy.table = front.proxy.table.with_routes({"web": route})
        chat = channel.stream_stream("/a.B/Chat")()
        await chat.write(b"one")
        assert await chat.read() == b"ONE"
        later = front.dispatcher.clock() + 3600
        monkeypatch.setattr(front.dispatcher, "clock", lambda: later)
        monkeypatch.setattr(front.dispatcher.traffic, "count", count := mock.Mock())
        assert await chat.code() is grpc.StatusCode.UNAVAILABLE
        count.assert_called_once_with("web", "0", True, False)


@pytest.mark.parametrize(
    ("timeout", "expected"),
    [(b"1H", False), (b"1M", True), (b"61S", False), (b"59999m", True), (b"1", False)],
)
def test_grpc_timeout_units(timeout: bytes, expected: bool) -> None:
    assert has_expired(timeout, 60) is expected


async def test_silent_stream_ends_when_the_gateway_drains(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(relay, "GRPC_SILENCE_SECONDS", 0.0)
    async with grpc_gateway() as (_, channel, front), asyncio.timeout(20):
        chat = channel.stream_stream("/a.B/Chat")()
        await chat.write(b"one")
        assert await chat.read() == b"ONE"
        front.dispatcher.draining_since = front.dispatcher.now()
        with pytest.raises(grpc.aio.AioRpcError, match=r"\(left\)") as caught:
            await chat.read()
        assert caught.value.code() is grpc.StatusCode.UNAVAILABLE


async def test_drain_does_not_cut_a_silent_response_to_a_complete_request() -> None:
    async with grpc_gateway() as (fake, channel, front), asyncio.timeout(20):
        call = channel.unary_stream("/a.B/Pause")(b"")
        assert await call.read() == b"before"
        front.dispatcher.draining_since = now = front.dispatcher.now()
        [request] = front.dispatcher._in_flight
        assert not request.is_overdue(now + 10 * relay.GRPC_SILENCE_SECONDS)
        fake.calls.resumed.set()
        assert await call.read() == b"after"
        assert await call.code() is grpc.StatusCode.OK


async def test_gateway_errors_become_grpc_statuses() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front, asyncio.timeout(20):
        for host, code, message in (
            ("other", grpc.StatusCode.UNIMPLEMENTED, "No route or service matches"),
            ("web", grpc.StatusCode.UNAVAILABLE, "does not speak HTTP/2"),
        ):
            options = [("grpc.default_authority", host)]
            async with grpc.aio.insecure_channel(f"127.0.0.1:{front.port}", options) as channel:
                with pytest.raises(grpc.aio.AioRpcError) as caught:
                    await channel.unary_unary("/a.B/Echo")(b"")
                assert caught.value.code() is code
                assert message in str(caught.value.details())
