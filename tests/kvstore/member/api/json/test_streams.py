"""JSON watch and keep-alive streams: ordering, termination and malformed bodies."""

import asyncio
import json

import pytest

from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.event_cache import SharedEvents
from kvstore.member.api.json.encode import encode, encode_event
from kvstore.member.api.json.streams import (
    EVENTS_PER_SLICE,
    StreamLimits,
    Streams,
    encode_line,
)
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.types import Event, EventType, KeyValue, LeaseKeepAliveRequest, WatchResponse
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.member.api.fake_service import FakeService


class FakeExchange:
    """A fake client whose sending and reading the test controls."""

    def __init__(self, *chunks, ends=True):
        self.chunks: asyncio.Queue[bytes] = asyncio.Queue()
        for chunk in chunks:
            self.chunks.put_nowait(chunk)
        if ends:
            self.chunks.put_nowait(b"")
        self.messages = []
        self.parts = []
        self.announced = 0
        self.room = asyncio.Event()
        self.room.set()
        self.breaks_off = False

    async def receive(self):
        if self.breaks_off and self.chunks.empty():
            raise ConnectionResetError
        return await self.chunks.get()

    async def send(self, messages):
        self.messages += messages
        await self.room.wait()

    def begin_parts(self, size_bytes):
        self.announced = size_bytes

    async def send_part(self, part, *, last):
        self.parts.append(part)
        if last:
            assert sum(map(len, self.parts)) == self.announced
            self.messages.append(b"".join(self.parts))
            self.parts.clear()
        await self.room.wait()

    def results(self):
        assert all(message.endswith(b"}\n") for message in self.messages)
        return [json.loads(message)["result"] for message in self.messages]


def streams(service):
    limits = StreamLimits(request_bytes_max=1000, watch_bytes_max=500)
    return Streams(service, limits, lambda: CountedBudget(100))


async def settle():
    for _ in range(30):
        await asyncio.sleep(0)


async def open_watch(service, *chunks, ends=True):
    exchange = FakeExchange(*chunks, ends=ends)
    task = asyncio.create_task(streams(service).watch(exchange, ANONYMOUS_CALLER))
    await settle()
    return exchange, task, service.watches[-1]


async def close(task):
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_a_watch_outlives_its_body_and_ends_with_the_connection():
    service = FakeService()
    exchange, task, watch = await open_watch(service, b'{"create_request":{"key":"YQ=="}}')
    assert [result.get("created") for result in exchange.results()] == [True]
    watch.event(b"a", b"1", 5)
    await settle()
    assert exchange.results()[1]["events"][0]["kv"]["mod_revision"] == "5"
    assert not task.done()
    await close(task)
    assert watch.closed


async def test_requests_are_read_while_responses_are_written():
    service = FakeService()
    exchange, task, watch = await open_watch(service, b'{"create_requ', ends=False)
    assert exchange.messages == []
    exchange.chunks.put_nowait(b'est":{"watch_id":3}} {"cancel_request":{"watch_id":"3"}}')
    await settle()
    assert [request.cancel_request is None for request in watch.requests] == [True, False]
    assert exchange.results()[0]["watch_id"] == "3"
    exchange.chunks.put_nowait(b'{"progressRequest":{}}')
    await settle()
    assert watch.requests[2].progress_request is not None
    await close(task)


async def test_malformed_object_stops_reading_but_not_the_watch():
    service = FakeService()
    body = b'{"create_request":{}}{"cancel_request":5}{"cancel_request":{}}'
    exchange, task, watch = await open_watch(service, body)
    assert len(watch.requests) == 1
    watch.event(b"a", b"1", 5)
    await settle()
    assert len(exchange.results()) == 2
    await close(task)


async def test_rejected_request_ends_stream_after_pending_responses():
    service = FakeService()
    exchange, task, watch = await open_watch(service, b'{"create_request":{}}', ends=False)

    def reject(request):
        raise ErrorKind.TOO_MANY_REQUESTS.error()

    watch.request = reject
    watch.event(b"a", b"1", 5)
    exchange.chunks.put_nowait(b'{"cancel_request":{}}{"cancel_request":{}}')
    with pytest.raises(KvError, match="too many requests"):
        await asyncio.wait_for(task, 1.0)
    assert len(exchange.results()) == 2
    assert watch.closed


async def test_truncated_body_does_not_end_the_watch():
    service = FakeService()
    exchange = FakeExchange(b'{"create_request":{}}', ends=False)
    exchange.breaks_off = True
    task = asyncio.create_task(streams(service).watch(exchange, ANONYMOUS_CALLER))
    await settle()
    assert len(exchange.results()) == 1
    await close(task)


async def test_nothing_is_taken_for_a_client_that_does_not_read():
    service = FakeService()
    exchange, task, watch = await open_watch(service, b'{"create_request":{}}')
    exchange.room.clear()
    watch.at_once = 1
    for revision in range(10):
        watch.event(b"a", b"1", revision + 5)
    await settle()
    assert len(watch.waiting) == 9
    exchange.room.set()
    await settle()
    assert len(exchange.results()) == 11
    await close(task)


@pytest.mark.parametrize(
    ("value", "is_buffered"), [(b"v", True), (bytes(2048), False)], ids=["short", "long"]
)
async def test_large_response_is_one_message(value, is_buffered):
    service = FakeService()
    exchange, task, watch = await open_watch(service, b'{"create_request":{}}')
    items = [KeyValue(b"%d" % n, 5, 5, 1, value) for n in range(3 * EVENTS_PER_SLICE)]
    big = WatchResponse(service.header(), events=[Event(EventType.PUT, item) for item in items])
    watch.push(big, WatchResponse(service.header(), watch_id=4, canceled=True))
    for _ in range(10):
        await settle()
    assert exchange.messages[1] == b'{"result":' + encode(big) + b"}\n"
    assert exchange.results()[2]["canceled"] is True
    assert (exchange.announced == 0) == is_buffered
    await close(task)


async def test_too_many_streams_is_an_error_before_anything_is_sent():
    service = FakeService()
    service.fails_with = ErrorKind.TOO_MANY_REQUESTS.error()
    exchange = FakeExchange(b"{}")
    with pytest.raises(KvError, match="too many requests"):
        await streams(service).watch(exchange, ANONYMOUS_CALLER)
    assert exchange.messages == []


def test_event_cache_is_bounded_in_bytes():
    shared = SharedEvents(lambda _: bytes(100), bytes_max=250)
    events = [Event(EventType.PUT, KeyValue(b"k", 1, number, 1)) for number in range(10)]
    for event in events:
        assert shared.encode(event) is shared.encode(event)
        assert len(shared._encoded) <= 2


def test_event_cache_is_transparent_and_bounded(monkeypatch):
    monkeypatch.setattr("kvstore.member.api.event_cache.EVENTS_MAX", 3)
    shared = SharedEvents(encode_event)
    header = FakeService().header()
    for number in range(10):
        item = KeyValue(b"k%d" % number, 1, 2, 3, b"v" * 10 * number)
        events = [Event(EventType.PUT, item), Event(EventType.PUT, item, item)]
        events.append(Event(EventType.DELETE, KeyValue(b"k", 0, 7)))
        for watch_id in (0, 5, -1):
            response = WatchResponse(header, watch_id, events=events)
            assert encode_line(response, shared) == b'{"result":' + encode(response) + b"}\n"
        assert len(shared._encoded) <= 3
    # A freed record's id can be reused, so the cache must keep the record alive.
    for number in range(100):
        response = WatchResponse(
            header, events=[Event(EventType.PUT, KeyValue(b"x", 1, number + 1, 1, b"v"))]
        )
        assert b'"mod_revision":"%d"' % (number + 1) in encode_line(response, shared)


def test_control_responses_keep_all_their_fields():
    response = WatchResponse(None, 5, canceled=True, compact_revision=49)
    assert encode_line(response, SharedEvents(encode_event)) == (
        b'{"result":{"watch_id":"5","canceled":true,"compact_revision":"49"}}\n'
    )
    events = [Event(EventType.PUT, KeyValue(b"a", 1, 1, 1, b"v"))]
    response = WatchResponse(None, 5, fragment=True, events=events)
    chunk = encode_line(response, SharedEvents(encode_event))
    assert json.loads(chunk)["result"]["fragment"] is True


async def keep_alive(service, *chunks):
    exchange = FakeExchange(*chunks)
    await streams(service).keep_alive(exchange, ANONYMOUS_CALLER)
    return exchange


async def test_keep_alive_responds_in_order_and_ends_with_the_body():
    service = FakeService()
    exchange = await keep_alive(service, b'{"ID":"5"}{"I', b'D":6}\n')
    assert [(result["ID"], result["TTL"]) for result in exchange.results()] == [
        ("5", "10"),
        ("6", "10"),
    ]
    assert [request for _, request in service.calls] == [
        LeaseKeepAliveRequest(5),
        LeaseKeepAliveRequest(6),
    ]


async def test_keep_alive_without_requests_sends_nothing():
    assert (await keep_alive(FakeService())).messages == []
    assert (await keep_alive(FakeService(), b"null")).messages == []


async def test_keep_alive_waits_for_its_reply_and_ends_on_error():
    service = FakeService()
    service.held = []
    exchange = FakeExchange(b'{"ID":"5"}{"ID":"6"}')
    task = asyncio.create_task(streams(service).keep_alive(exchange, ANONYMOUS_CALLER))
    await settle()
    assert len(service.calls) == 1
    service.held.pop()()
    await settle()
    assert len(exchange.messages) == 1
    service.held.clear()
    service.held = None
    task.cancel()
    await asyncio.wait([task])
    service.fails_with = ErrorKind.NO_LEADER.error()
    with pytest.raises(KvError, match="no leader"):
        await keep_alive(service, b'{"ID":"5"}')
